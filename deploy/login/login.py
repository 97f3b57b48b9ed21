#!/usr/bin/env python3
"""A login service for users inside WeChat (docs/apps/wechat.md). It turns WeChat's codes into session tokens.

    web page       GET /login -> WeChat -> GET /callback -> a form that posts the token to the campaign's page
    mini program   wx.login -> POST /wx-login -> {"token": ...}
    nodes          GET /jwks

The openid always comes from WeChat's server, never from the caller. A browser's token goes only to `--page-url`.
Replace `Allowances` with your own risk and task systems.
"""

import argparse
import contextlib
import hashlib
import html
import json
import secrets
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urljoin, urlsplit
from urllib.request import urlopen

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from jwt.algorithms import OKPAlgorithm

TOKEN_SECONDS = 30 * 60  # Short, because a lowered allowance counts only once the user's older tokens have expired.
FORM_MARK = "form"  # Ends the state of a page that takes its token by a form.
STATE_SECONDS = 5 * 60  # WeChat's codes last as long.
STATE_COOKIE = "login_state"
WECHAT_SECONDS_MAX = 5
IDLE_SECONDS_MAX = 10
BODY_BYTES_MAX = 4096
ALLOWANCE_MAX = 2**32 - 1
BAD_CODE_ERRORS = (40029, 40163, 42003)  # Invalid, used, expired.
RISKY_USER_ERROR = 40226

TRY_AGAIN = "登录未完成，请重试。 The login did not finish: try again."
BUSY = "暂时无法登录，请稍后再试。 You cannot log in just now: try again in a moment."
BLOCKED = "此账号无法参加活动。 This account cannot take part."
SNAPSHOT = "请点击“使用完整服务”。 This is WeChat's preview: choose the full service."

# A browser keeps every address in its history, also those of redirects. It does not keep what a form posts.
HAND_OVER = """<!doctype html>
<meta name="viewport" content="width=device-width, initial-scale=1">
<form method="post" action="{action}">
  <input type="hidden" name="token" value="{token}"><noscript><button>继续 Continue</button></noscript>
</form>
<script>document.forms[0].submit()</script>
"""


class Rejection(Exception):
    """A request that gets no token, with a sentence for the user."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class BadCode(Rejection):
    """A code that WeChat does not accept."""


def outage(cause: str) -> Rejection:
    """Log a failure for the operator, and return what the user is told."""
    print(f"login: {cause}", file=sys.stderr)
    return Rejection(HTTPStatus.SERVICE_UNAVAILABLE, BUSY)


@dataclass(frozen=True)
class Allowances:
    """The total of packets that each user may open in the event."""

    database: Path

    @contextlib.contextmanager
    def connect(self, mode: str) -> Iterator[sqlite3.Connection]:
        uri = f"{self.database.resolve().as_uri()}?mode={mode}"
        with contextlib.closing(sqlite3.connect(uri, uri=True, isolation_level=None)) as db:
            yield db

    def create(self) -> None:
        with self.connect("rwc") as db:
            db.execute("CREATE TABLE IF NOT EXISTS allowances (openid TEXT PRIMARY KEY, packets INTEGER NOT NULL)")

    def put(self, openid: str, packets: int) -> None:
        with self.connect("rw") as db:
            db.execute("INSERT OR REPLACE INTO allowances VALUES (?, ?)", (openid, packets))

    def get(self, openid: str) -> int | None:
        """Return a user's allowance; None leaves it to the event's default."""
        try:
            with self.connect("rw") as db:
                row = db.execute("SELECT packets FROM allowances WHERE openid = ?", (openid,)).fetchone()
        except sqlite3.Error as error:
            # Falling back to the default would let barred users win.
            raise outage(f"cannot read {self.database}: {error}") from error
        return int(row[0]) if row else None


@dataclass(frozen=True)
class WeChat:
    """One service account or mini program. A person has a different openid in each."""

    app_id: str
    secret: str = field(repr=False)
    open_url: str
    api_url: str

    def authorize_url(self, callback: str, state: str) -> str:
        # WeChat accepts the parameters only in this order. The scope snsapi_base shows no dialog.
        query = {
            "appid": self.app_id,
            "redirect_uri": callback,
            "response_type": "code",
            "scope": "snsapi_base",
            "state": state,
        }
        return f"{self.open_url}/connect/oauth2/authorize?{urlencode(query)}#wechat_redirect"

    def openid(self, path: str, **code: str) -> str:
        """Redeem a code. WeChat reports errors in the body, with status 200."""
        query = urlencode({"appid": self.app_id, "secret": self.secret, **code, "grant_type": "authorization_code"})
        try:
            with urlopen(f"{self.api_url}{path}?{query}", timeout=WECHAT_SECONDS_MAX) as response:
                answer = json.loads(response.read(BODY_BYTES_MAX))
        except (OSError, HTTPException, ValueError) as error:
            cause = str(error).replace(query, "...")
            raise outage(f"no usable answer from {self.api_url}{path}: {cause}") from None
        match answer:
            case {"errcode": errcode} if errcode in BAD_CODE_ERRORS:
                raise BadCode(HTTPStatus.UNAUTHORIZED, TRY_AGAIN)
            case {"errcode": errcode} if errcode == RISKY_USER_ERROR:
                raise Rejection(HTTPStatus.FORBIDDEN, BLOCKED)
            case {"errcode": errcode} if errcode != 0:
                raise outage(f"WeChat answered {path} with error {errcode}: {answer.get('errmsg')}")
            case {"is_snapshotuser": 1}:
                # The openid is that of a virtual account, not the person's.
                raise Rejection(HTTPStatus.FORBIDDEN, SNAPSHOT)
            case {"openid": str(openid)} if openid:
                return openid
        raise outage(f"WeChat answered {path} without an openid")


class Signer:
    """The key that signs session tokens."""

    def __init__(self, key_file: Path, issuer: str, audience: str) -> None:
        key = None
        with contextlib.suppress(ValueError, TypeError):
            key = load_pem_private_key(key_file.read_bytes(), password=None)
        if not isinstance(key, Ed25519PrivateKey):
            raise ValueError(f"{key_file} holds no private Ed25519 key: run `openssl genpkey -algorithm ed25519`")
        self.key = key
        self.key_id = hashlib.sha256(key.public_key().public_bytes_raw()).hexdigest()[:16]
        self.issuer = issuer
        self.audience = audience

    def key_set(self) -> object:
        return {"keys": [{**OKPAlgorithm.to_jwk(self.key.public_key(), as_dict=True), "kid": self.key_id}]}

    def sign(self, openid: str, allowance: int | None) -> str:
        now = int(time.time())
        claims = {"iss": self.issuer, "aud": self.audience, "sub": openid, "iat": now, "exp": now + TOKEN_SECONDS}
        if allowance is not None:
            claims["allowance"] = allowance
        token: str = jwt.encode(claims, self.key, algorithm="EdDSA", headers={"kid": self.key_id})
        return token


class Server(ThreadingHTTPServer):
    request_queue_size = 1024
    url: str
    page_url: str | None
    wechat: WeChat
    allowances: Allowances
    signer: Signer

    def token(self, openid: str) -> str:
        return self.signer.sign(openid, self.allowances.get(openid))


class Handler(BaseHTTPRequestHandler):
    server: Server
    timeout = IDLE_SECONDS_MAX

    def do_GET(self) -> None:
        web = {"/login": self.login, "/callback": self.callback} if self.server.page_url else {}
        self.route({"/jwks": self.jwks, **web})

    def do_POST(self) -> None:
        self.route({"/wx-login": self.wx_login})

    def route(self, routes: dict[str, Callable[[], None]]) -> None:
        path, _, _ = self.path.partition("?")
        try:
            if path not in routes:
                raise Rejection(HTTPStatus.NOT_FOUND, "There is nothing at this path.")
            routes[path]()
        except Rejection as rejection:
            self.respond(rejection.status, {"content-type": "text/plain; charset=utf-8"}, str(rejection))

    def jwks(self) -> None:
        self.respond_json(self.server.signer.key_set())

    def login(self) -> None:
        """Send the browser to WeChat. The cookie keeps a forwarded callback from logging its reader in."""
        takes_form = ("token_by", "form") in parse_qsl(urlsplit(self.path).query)
        # WeChat allows only letters and digits.
        state = secrets.token_hex() + (FORM_MARK if takes_form else "")
        cookie = f"{STATE_COOKIE}={state}; Max-Age={STATE_SECONDS}; HttpOnly; SameSite=Lax"
        if self.server.url.startswith("https:"):
            cookie += "; Secure"
        location = self.server.wechat.authorize_url(f"{self.server.url}/callback", state)
        self.respond(HTTPStatus.FOUND, {"location": location, "set-cookie": cookie})

    def callback(self) -> None:
        """Send the browser back to the page, with a token if the callback is its own."""
        query = dict(parse_qsl(urlsplit(self.path).query))
        # Python's cookie parser gives up at the first odd cookie of another application on this domain.
        cookies = [cookie.strip() for cookie in self.headers.get("cookie", "").split(";")]
        is_own = "state" in query and f"{STATE_COOKIE}={query['state']}" in cookies
        if is_own and "code" in query:
            with contextlib.suppress(BadCode):
                openid = self.server.wechat.openid("/sns/oauth2/access_token", code=query["code"])
                self.hand_over(self.server.token(openid), by_form=query["state"].endswith(FORM_MARK))
                return
        # A forwarded or reloaded callback returns without a token, and the page starts a new login.
        self.respond(HTTPStatus.FOUND, {"location": str(self.server.page_url)})

    def hand_over(self, token: str, *, by_form: bool) -> None:
        """Bring the token to the page. A form keeps it out of the browser's history, but not every page takes one."""
        page = str(self.server.page_url)
        if by_form:
            form = HAND_OVER.format(action=html.escape(urljoin(page, "enter")), token=html.escape(token))
            self.respond(HTTPStatus.OK, {"content-type": "text/html; charset=utf-8"}, form)
        else:
            self.respond(HTTPStatus.FOUND, {"location": f"{page}#token={token}"})

    def wx_login(self) -> None:
        match self.read_json():
            case {"code": str(code)} if code and code.isascii():
                openid = self.server.wechat.openid("/sns/jscode2session", js_code=code)
                self.respond_json({"token": self.server.token(openid)})
            case _:
                raise Rejection(HTTPStatus.BAD_REQUEST, 'Send the code of wx.login as {"code": "..."}.')

    def read_json(self) -> object:
        """Return the body; None unless it is a short JSON text."""
        with contextlib.suppress(ValueError, RecursionError):
            length = int(self.headers.get("content-length", ""))
            if 0 < length <= BODY_BYTES_MAX:
                return json.loads(self.rfile.read(length))
        return None

    def respond_json(self, body: object) -> None:
        self.respond(HTTPStatus.OK, {"content-type": "application/json"}, json.dumps(body))

    def respond(self, status: HTTPStatus, headers: dict[str, str], text: str = "") -> None:
        body = text.encode()
        self.send_response_only(status)  # `send_response` would log the code.
        for name, value in {**headers, "content-length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def end_headers(self) -> None:
        """Keep every answer out of caches, also the errors that `http.server` sends by itself."""
        self.send_header("cache-control", "no-store")
        super().end_headers()


def serve(options: argparse.Namespace) -> None:
    """Log users in until interrupted."""
    secret = options.secret_file.read_text().strip()
    if not secret:
        raise ValueError(f"{options.secret_file} is empty: write the AppSecret into it")
    open_url = options.wechat_url or "https://open.weixin.qq.com"
    api_url = options.wechat_url or "https://api.weixin.qq.com"
    with Server((options.host, options.port), Handler) as server:
        server.url = options.url.rstrip("/")
        server.page_url = options.page_url
        server.wechat = WeChat(options.app_id, secret, open_url, api_url)
        server.signer = Signer(options.key_file, options.url, options.audience)
        server.allowances = Allowances(options.database)
        server.allowances.create()
        print(f"the login service listens at http://{options.host}:{server.server_port}", file=sys.stderr)
        with contextlib.suppress(KeyboardInterrupt):
            server.serve_forever()


def allow(options: argparse.Namespace) -> None:
    """Set the total of packets that a user may open. It counts from the user's next login."""
    if not 0 <= options.packets <= ALLOWANCE_MAX:
        raise ValueError(f"an allowance is a number from 0 to {ALLOWANCE_MAX}")
    if not options.database.exists():
        raise ValueError(f"{options.database} does not exist: name the service's file with --database")
    Allowances(options.database).put(options.openid, options.packets)


def web_url(text: str) -> str:
    """Accept an address to which secrets may travel."""
    url = urlsplit(text)
    is_local = url.scheme == "http" and url.hostname in ("127.0.0.1", "::1", "localhost")
    is_encrypted = url.scheme == "https" and url.hostname
    if not (is_local or is_encrypted) or "#" in text or not text.isascii():
        raise argparse.ArgumentTypeError("write an https URL (or http on loopback) in ASCII, without `#`")
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description="A sample login service for hongbao's users inside WeChat.")
    commands = parser.add_subparsers(required=True)
    for run in (serve, allow):
        command = commands.add_parser(run.__name__, help=run.__doc__)
        command.set_defaults(run=run)
        command.add_argument("--database", type=Path, default="login.db", help="SQLite file (default: %(default)s)")

    option = commands.choices["serve"].add_argument
    option("--url", type=web_url, required=True, help="public address of this service, and issuer of its tokens")
    option("--page-url", type=web_url, help="address of the campaign's page; leave it out for a mini program")
    option("--app-id", required=True, help="AppID of the service account or mini program")
    option("--secret-file", type=Path, required=True, help="file with its AppSecret")
    option("--key-file", type=Path, required=True, help="private Ed25519 key in PEM, which signs the tokens")
    option("--audience", required=True, help="audience of the tokens: CLUSTER/EVENT, or CLUSTER for all events")
    option("--host", default="127.0.0.1", help="address to listen at (default: %(default)s)")
    option("--port", type=int, default=8800, help="port to listen at (default: %(default)s)")
    option("--wechat-url", type=web_url, help="server that stands in for WeChat, for trials")
    commands.choices["allow"].add_argument("openid")
    commands.choices["allow"].add_argument("packets", type=int)

    options = parser.parse_args()
    try:
        options.run(options)
    except (OSError, ValueError, sqlite3.Error) as error:
        sys.exit(f"login: {error}")


if __name__ == "__main__":
    main()
