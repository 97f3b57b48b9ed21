"""A stand-in for WeChat's servers, with one app and one user.

It follows WeChat's descriptions of web authorization (网页授权), auth.code2Session, getStableAccessToken and the
JS-SDK's ticket: the authorization link has its parameters in a fixed order, a code works once and for one interface,
only the current access token gets a ticket, and errors come with status 200.

`POST /switches` with a JSON object changes the fields of `Switches` while it runs.
"""

import argparse
import html
import json
import re
import secrets
import threading
import time
from collections import Counter
from dataclasses import dataclass, replace
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

WEB = "/sns/oauth2/access_token"
MINI_PROGRAM = "/sns/jscode2session"
TOKEN = "/cgi-bin/stable_token"
TICKET = "/cgi-bin/ticket/getticket"
AUTHORIZE = re.compile(
    r"/connect/oauth2/authorize\?appid=\w+&redirect_uri=[\w%.~-]+&response_type=code"
    r"&scope=snsapi_(base|userinfo)&state=[a-zA-Z0-9]{1,128}"
)
JSAPI_TICKET = "local-jsapi-ticket"  # tests/page/wechat.js checks signatures with it.
LIFETIME_SECONDS = 7200

# The first request carries the browser's cookies, and its answer is dropped.
REPEATED_CALLBACK = """<!doctype html>
<a href="{callback}"></a>
<script>
  const callback = document.links[0].href;
  fetch(callback, {{ mode: 'no-cors', credentials: 'include' }}).finally(() => location.replace(callback));
</script>
"""

Answer = dict[str, object]


@dataclass(frozen=True)
class Switches:
    over_quota: int = 0  # The number of coming logins that get error 45011.
    repeat_callbacks: bool = False  # The browser requests each callback twice, as WeChat on Android may.
    unlisted: bool = False  # The caller's address is not on the IP whitelist.
    delay_seconds: float = 0


def first_error(*checks: tuple[bool, int, str]) -> Answer | None:
    return next(({"errcode": errcode, "errmsg": errmsg} for is_wrong, errcode, errmsg in checks if is_wrong), None)


class LocalWeChat(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, port: int, app_id: str, secret: str, openid: str) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.app_id = app_id
        self.secret = secret
        self.openid = openid
        self.switches = Switches()
        self.lock = threading.Lock()
        self.interfaces: dict[str, str] = {}  # By code.
        self.used: set[str] = set()
        self.planned: list[str] = []  # Bodies that replace the next answers.
        self.calls: Counter[str] = Counter()  # By path.
        self.access_token = secrets.token_hex()
        self.ticket = JSAPI_TICKET

    def new_code(self, interface: str) -> str:
        code = secrets.token_hex(16)
        self.interfaces[code] = interface
        return code

    def answer(self, path: str, query: dict[str, str], posted: dict[str, str] | None) -> str:
        self.calls[path] += 1
        time.sleep(self.switches.delay_seconds)
        with self.lock:
            if self.planned:
                return self.planned.pop(0)
            if path == TOKEN:
                return json.dumps(self.issue_token(posted))
            return json.dumps(self.issue_ticket(query) if path == TICKET else self.redeem(path, query))

    def check_account(self, fields: dict[str, str], grant_type: str) -> Answer | None:
        return first_error(
            (fields.get("appid") != self.app_id, 40013, "invalid appid"),
            (fields.get("secret") != self.secret, 40125, "invalid appsecret"),
            (fields.get("grant_type") != grant_type, 40002, "invalid grant_type"),
        )

    def redeem(self, interface: str, query: dict[str, str]) -> Answer:
        if self.switches.over_quota:
            self.switches = replace(self.switches, over_quota=self.switches.over_quota - 1)
            return {"errcode": 45011, "errmsg": "api minute-quota reach limit"}
        code = query.get("code" if interface == WEB else "js_code", "")
        error = self.check_account(query, "authorization_code") or first_error(
            (self.interfaces.get(code) != interface, 40029, "invalid code"),
            (code in self.used, 40163, "code been used"),
        )
        if error:
            return error
        self.used.add(code)
        if interface == MINI_PROGRAM:
            return {"openid": self.openid, "session_key": "SESSION_KEY", "errcode": 0}
        tokens = {"access_token": "ACCESS", "expires_in": LIFETIME_SECONDS, "refresh_token": "REFRESH"}
        return {**tokens, "openid": self.openid, "scope": "snsapi_base"}

    def issue_token(self, posted: dict[str, str] | None) -> Answer:
        if posted is None:
            return {"errcode": 43002, "errmsg": "require POST method"}
        unlisted = first_error((self.switches.unlisted, 40164, "invalid ip 127.0.0.1, not in whitelist"))
        error = self.check_account(posted, "client_credential") or unlisted
        if error:
            return error
        if posted.get("force_refresh"):
            self.access_token = secrets.token_hex()
        return {"access_token": self.access_token, "expires_in": LIFETIME_SECONDS}

    def issue_ticket(self, query: dict[str, str]) -> Answer:
        error = first_error(
            (query.get("access_token") != self.access_token, 40001, "invalid credential"),
            (query.get("type") != "jsapi", 40097, "invalid args"),
        )
        return error or {"errcode": 0, "errmsg": "ok", "ticket": self.ticket, "expires_in": LIFETIME_SECONDS}


class Handler(BaseHTTPRequestHandler):
    server: LocalWeChat

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query))
        if url.path in (WEB, MINI_PROGRAM, TOKEN, TICKET):
            self.respond(self.server.answer(url.path, query, None))
        elif AUTHORIZE.fullmatch(self.path) and query["appid"] == self.server.app_id:
            self.call_back(query["redirect_uri"], query["state"])
        else:
            self.send_error(HTTPStatus.BAD_REQUEST)

    def do_POST(self) -> None:
        posted = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if self.path == TOKEN:
            self.respond(self.server.answer(TOKEN, {}, posted))
        elif self.path == "/switches":
            self.server.switches = replace(self.server.switches, **posted)
            self.respond("{}")
        else:
            self.send_error(HTTPStatus.BAD_REQUEST)

    def call_back(self, address: str, state: str) -> None:
        granted = urlencode({"code": self.server.new_code(WEB), "state": state})
        callback = address + ("&" if "?" in address else "?") + granted
        if self.server.switches.repeat_callbacks:
            self.respond(REPEATED_CALLBACK.format(callback=html.escape(callback)), "text/html")
        else:
            self.send_response_only(HTTPStatus.FOUND)
            self.send_header("location", callback)
            self.end_headers()

    def respond(self, body: str, content_type: str = "application/json") -> None:
        self.send_response_only(HTTPStatus.OK)
        self.send_header("content-type", content_type)
        self.end_headers()
        self.wfile.write(body.encode())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--port", type=int, default=8801)
    for name in ("--app-id", "--secret", "--openid"):
        parser.add_argument(name, required=True)
    parser.add_argument("--over-quota", type=int, default=0, metavar="N", help="refuse the first N logins with 45011")
    parser.add_argument("--repeat-callbacks", action="store_true", help="have browsers request each callback twice")
    options = parser.parse_args()
    wechat = LocalWeChat(options.port, options.app_id, options.secret, options.openid)
    wechat.switches = Switches(over_quota=options.over_quota, repeat_callbacks=options.repeat_callbacks)
    wechat.serve_forever()


if __name__ == "__main__":
    main()
