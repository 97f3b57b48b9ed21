#!/usr/bin/env python3
"""A login service for users inside WeChat (docs/apps/wechat.md). It turns WeChat's codes into session tokens.

    web page       GET /login -> WeChat -> GET /callback -> a form that posts the token to the campaign's page
    JS-SDK         GET /wx-config?url=... -> the signed fields of wx.config
    mini program   wx.login -> POST /wx-login -> {"token": ...}
    nodes          GET /jwks

The openid always comes from WeChat's server, never from the caller. A browser's token goes only to `--page-url`.
Replace `Allowances` with your own risk and task systems.
"""

import argparse
import contextlib
import functools
import hashlib
import json
import secrets
import sqlite3
import sys
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass, field
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import jwt
from browser import Page, Trip, failure_page, hand_over_page
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from jwt.algorithms import OKPAlgorithm
from rejection import FailedLogin, Outage, Rejection, outage
from wechat import ConfigSigner, WeChat

TOKEN_SECONDS = 30 * 60  # Short, because a lowered allowance counts only once the user's older tokens have expired.
FORM_MARK = "form"  # Ends the state of a page that takes its token by a form.
STATE_SECONDS = 5 * 60  # WeChat's codes last as long.
STATE_COOKIE = "login_state"
REPEAT_SECONDS = 30  # Time in which a browser may repeat its callback.
REPEATS_KEPT_MAX = 50_000  # Twice the logins that WeChat allows in that time.
IDLE_SECONDS_MAX = 10
BODY_BYTES_MAX = 4096
ALLOWANCE_MAX = 2**32 - 1
PLAIN_TEXT = {"content-type": "text/plain; charset=utf-8"}
JSON = {"content-type": "application/json"}
HTML = {"content-type": "text/html; charset=utf-8"}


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
class Redemption:
    began_at: float
    openid: Future[str] = field(default_factory=Future)


class Redemptions:
    """The codes that were just redeemed. WeChat accepts a code once, but on Android it may send a callback twice."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.clock = clock
        self.lock = threading.Lock()
        self.recent: OrderedDict[bytes, Redemption] = OrderedDict()  # The oldest is first.

    def once(self, callback: str, redeem: Callable[[], str]) -> str:
        """Return the openid for a callback. Its repetitions wait for the first one's outcome, and share it."""
        key = hashlib.sha256(callback.encode()).digest()
        with self.lock:
            own = Redemption(self.clock())
            while self.recent and next(iter(self.recent.values())).began_at <= own.began_at - REPEAT_SECONDS:
                self.recent.popitem(last=False)
            first = self.recent.setdefault(key, own)
            if len(self.recent) > REPEATS_KEPT_MAX:
                self.recent.popitem(last=False)
        if first is own:
            try:
                own.openid.set_result(redeem())
            except Exception as error:
                own.openid.set_exception(error)
                if isinstance(error, Outage):
                    # The code may still be unused.
                    with self.lock:
                        self.recent.pop(key, None)
        return first.openid.result()


def state_of(cookie: str) -> str:
    """Return the state for a cookie. It is a digest, so that a callback's address does not give the cookie away."""
    return hashlib.sha256(cookie.encode()).hexdigest()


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
    page: Page
    has_page: bool
    wechat: WeChat
    config_signer: ConfigSigner
    redemptions: Redemptions
    allowances: Allowances
    signer: Signer

    def token(self, openid: str) -> str:
        return self.signer.sign(openid, self.allowances.get(openid))


class Handler(BaseHTTPRequestHandler):
    server: Server
    timeout = IDLE_SECONDS_MAX

    def do_GET(self) -> None:
        web = {"/login": self.login, "/callback": self.callback, "/wx-config": self.wx_config}
        self.route({"/jwks": self.jwks, **(web if self.server.has_page else {})})

    def do_POST(self) -> None:
        self.route({"/wx-login": self.wx_login})

    def route(self, routes: dict[str, Callable[[], None]]) -> None:
        path, _, _ = self.path.partition("?")
        try:
            if path not in routes:
                raise Rejection(HTTPStatus.NOT_FOUND, "There is nothing at this path.")
            routes[path]()
        except Rejection as rejection:
            self.respond(rejection.status, PLAIN_TEXT, str(rejection))

    def parameters(self) -> dict[str, str]:
        _, _, query = self.path.partition("?")
        return dict(parse_qsl(query))

    def jwks(self) -> None:
        self.respond_json(self.server.signer.key_set())

    def login(self) -> None:
        """Send the browser to WeChat. The cookie keeps a forwarded callback from logging its reader in."""
        parameters = self.parameters()
        secret = secrets.token_hex()
        # WeChat allows only letters and digits.
        state = state_of(secret) + (FORM_MARK if parameters.get("token_by") == "form" else "")
        cookie = f"{STATE_COOKIE}={secret}; Max-Age={STATE_SECONDS}; HttpOnly; SameSite=Lax"
        if self.server.url.startswith("https:"):
            cookie += "; Secure"
        callback = Trip.read(parameters).added_to(f"{self.server.url}/callback")
        location = self.server.wechat.authorize_url(callback, state)
        self.respond(HTTPStatus.FOUND, {"location": location, "set-cookie": cookie})

    def callback(self) -> None:
        """Send the browser back to the page, with a token if the callback is its own."""
        parameters = self.parameters()
        trip = Trip.read(parameters)
        state = parameters.get("state", "")
        code = parameters.get("code")
        by_form = state.endswith(FORM_MARK)
        if not code or not self.has_cookie_of(state.removesuffix(FORM_MARK)):
            self.send_back(trip)
            return
        redeem = functools.partial(self.server.wechat.openid, "/sns/oauth2/access_token", code=code)
        try:
            openid = self.server.redemptions.once(f"{state} {code}", redeem)
            token = self.server.token(openid)
        except FailedLogin as failure:
            self.explain(failure, trip, by_form=by_form)
        else:
            self.hand_over(token, trip, by_form=by_form)

    def has_cookie_of(self, state: str) -> bool:
        # Python's cookie parser gives up at the first odd cookie of another application on this domain.
        cookies = [cookie.strip().partition("=") for cookie in self.headers.get("cookie", "").split(";")]
        return any(name == STATE_COOKIE and state_of(value) == state for name, _, value in cookies)

    def send_back(self, trip: Trip, fragment: str = "") -> None:
        self.respond(HTTPStatus.FOUND, {"location": self.server.page.address(trip.query) + fragment})

    def hand_over(self, token: str, trip: Trip, *, by_form: bool) -> None:
        """Bring the token to the page. A form keeps it out of the browser's history, but not every page takes one."""
        if by_form:
            entrance = self.server.page.address(trip.query, for_form=True)
            self.respond(HTTPStatus.OK, HTML, hand_over_page(entrance, token))
        else:
            self.send_back(trip, f"#token={token}")

    def explain(self, failure: FailedLogin, trip: Trip, *, by_form: bool) -> None:
        """Show why a login failed. A user who only came to renew a token goes back, because the old one still works."""
        if trip.is_renewal:
            self.send_back(trip)
            return
        page_url = self.server.page.address(trip.query)
        text = failure_page(failure, trip, page_url=page_url, login_url=f"{self.server.url}/login", by_form=by_form)
        self.respond(failure.status, HTML, text)

    def wx_config(self) -> None:
        """Sign `wx.config` for the page. Another site with a signature could use the JS-SDK in the account's name."""
        url = self.parameters().get("url", "")
        # The page reads failures too: they tell it that this service is up.
        readers = {"access-control-allow-origin": self.server.page.origin}
        try:
            if not self.server.page.has_address(url):
                raise Rejection(HTTPStatus.FORBIDDEN, "Send the address of --page-url as `url`, without a fragment.")
            self.respond(HTTPStatus.OK, JSON | readers, json.dumps(self.server.config_signer.sign(url)))
        except Rejection as rejection:
            self.respond(rejection.status, PLAIN_TEXT | readers, str(rejection))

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
        self.respond(HTTPStatus.OK, JSON, json.dumps(body))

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
        server.has_page = bool(options.page_url)
        if server.has_page:
            server.page = Page(options.page_url)
        server.wechat = WeChat(options.app_id, secret, open_url, api_url)
        server.config_signer = ConfigSigner(server.wechat)
        server.redemptions = Redemptions()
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
