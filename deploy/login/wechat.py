"""Calls WeChat's servers: to redeem codes, and for the ticket that signs `wx.config`.

Invariant: the AppSecret, codes and access tokens are never logged, and no caller gets the ticket.
"""

import hashlib
import json
import math
import secrets
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPException
from typing import Any, NamedTuple
from urllib.parse import quote_plus, urlencode
from urllib.request import Request, urlopen

from rejection import BLOCKED, BUSY, CROWDED, SNAPSHOT, TRY_AGAIN, FailedLogin, Outage, outage

WECHAT_SECONDS_MAX = 5
ANSWER_BYTES_MAX = 4096
SECRET_FIELDS = ("secret", "code", "js_code", "access_token")

BAD_CODE_ERRORS = (40029, 40163, 42003)  # Invalid, used, expired.
BAD_TOKEN_ERRORS = (40001, 40014, 42001)  # Replaced, invalid, expired.
CROWD_ERRORS = (45011, 45009, -1)  # The minute's quota, the day's quota, WeChat is busy.
RISKY_USER_ERROR = 40226
UNLISTED_ADDRESS_ERROR = 40164

# Unlike `/cgi-bin/token`, this interface leaves the tokens of the account's other services valid.
TOKEN_PATH = "/cgi-bin/stable_token"
TICKET_PATH = "/cgi-bin/ticket/getticket"
EARLY_SECONDS = 4 * 60  # WeChat issues the next access token only in the last five minutes of the current one.
RECHECK_SECONDS = 5 * 60  # Only phones hear that WeChat has dropped a ticket, so the service asks this often.
PAUSE_SECONDS = 5  # Between two refreshes, so that a crowd cannot use up the quota while they fail.
NONCE_BYTES = 8

Answer = dict[str, Any]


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
        """Redeem a code."""
        fields = {"appid": self.app_id, "secret": self.secret, **code, "grant_type": "authorization_code"}
        match self.call(path, fields, expected=(*BAD_CODE_ERRORS, RISKY_USER_ERROR)):
            case {"errcode": errcode} if errcode in BAD_CODE_ERRORS:
                raise FailedLogin(HTTPStatus.UNAUTHORIZED, TRY_AGAIN)
            case {"errcode": errcode} if errcode == RISKY_USER_ERROR:
                raise FailedLogin(HTTPStatus.FORBIDDEN, BLOCKED)
            case {"is_snapshotuser": 1}:
                # The openid is that of a virtual account, not the person's.
                raise FailedLogin(HTTPStatus.FORBIDDEN, SNAPSHOT)
            case {"openid": str(openid)} if openid:
                return openid
        raise outage(f"WeChat answered {path} without an openid")

    def call(self, path: str, fields: dict[str, str], expected: tuple[int, ...] = ()) -> Answer:
        """Return WeChat's answer, unless it is an error that is not expected. Errors come with status 200."""
        url = f"{self.api_url}{path}"
        if path == TOKEN_PATH:
            request = Request(url, json.dumps(fields).encode(), {"content-type": "application/json"})
        else:
            request = Request(f"{url}?{urlencode(fields)}")
        try:
            with urlopen(request, timeout=WECHAT_SECONDS_MAX) as response:
                answer = json.loads(response.read(ANSWER_BYTES_MAX))
        except (OSError, HTTPException, ValueError) as error:
            raise outage(f"no usable answer from {url}: {redacted(error, fields)}") from None
        if not isinstance(answer, dict):
            raise outage(f"WeChat answered {path} without an object")
        errcode = answer.get("errcode", 0)
        if errcode == 0 or errcode in expected:
            return answer
        cause = f"WeChat answered {path} with error {errcode}: {redacted(answer.get('errmsg'), fields)}"
        if errcode == UNLISTED_ADDRESS_ERROR:
            cause += "; add this machine's public address to the account's IP whitelist"
        raise outage(cause, CROWDED if errcode in CROWD_ERRORS else BUSY)


def redacted(cause: object, fields: dict[str, str]) -> str:
    """Return the text of a failure without the secrets of its request."""
    text = str(cause)
    for secret in filter(None, map(fields.get, SECRET_FIELDS)):
        text = text.replace(secret, "...").replace(quote_plus(secret), "...")
    return text


class Credential(NamedTuple):
    value: str = ""
    expires_at: float = -math.inf


class ConfigSigner:
    """Signs `wx.config` with the account's jsapi_ticket. One request refreshes the ticket while the others use it."""

    def __init__(self, wechat: WeChat, clock: Callable[[], float] = time.monotonic) -> None:
        self.wechat = wechat
        self.clock = clock
        self.refreshing = threading.Lock()
        self.refresh_at = -math.inf
        self.access_token = Credential()
        self.ticket = Credential()

    def sign(self, url: str) -> Answer:
        """Return the fields of `wx.config` for the page at this address."""
        ticket = self.valid_ticket()
        nonce = secrets.token_hex(NONCE_BYTES)
        timestamp = int(time.time())
        signed = f"jsapi_ticket={ticket}&noncestr={nonce}&timestamp={timestamp}&url={url}"
        signature = hashlib.sha1(signed.encode()).hexdigest()
        return {"appId": self.wechat.app_id, "timestamp": timestamp, "nonceStr": nonce, "signature": signature}

    def valid_ticket(self) -> str:
        must_wait = self.clock() >= self.ticket.expires_at
        if self.refreshing.acquire(blocking=must_wait):
            try:
                self.refresh_if_due()
            finally:
                self.refreshing.release()
        if self.clock() >= self.ticket.expires_at:
            raise Outage(HTTPStatus.SERVICE_UNAVAILABLE, BUSY)
        return self.ticket.value

    def refresh_if_due(self) -> None:
        if self.clock() < self.refresh_at:
            return
        try:
            self.ticket = self.fetch_ticket()
            pause = min(RECHECK_SECONDS, self.ticket.expires_at - EARLY_SECONDS - self.clock())
        except Outage:
            pause = PAUSE_SECONDS  # The cause is logged, and the old ticket may still be valid.
        self.refresh_at = self.clock() + max(pause, PAUSE_SECONDS)

    def fetch_ticket(self) -> Credential:
        if self.clock() < self.access_token.expires_at - EARLY_SECONDS:
            answer = self.ask_for_ticket(expected=BAD_TOKEN_ERRORS)
            if answer.get("errcode") not in BAD_TOKEN_ERRORS:
                return self.credential(answer, "ticket")
        account = {"grant_type": "client_credential", "appid": self.wechat.app_id, "secret": self.wechat.secret}
        self.access_token = self.credential(self.wechat.call(TOKEN_PATH, account), "access_token")
        return self.credential(self.ask_for_ticket(), "ticket")

    def ask_for_ticket(self, expected: tuple[int, ...] = ()) -> Answer:
        return self.wechat.call(TICKET_PATH, {"access_token": self.access_token.value, "type": "jsapi"}, expected)

    def credential(self, answer: Answer, name: str) -> Credential:
        match answer.get(name), answer.get("expires_in"):
            case str(value), int(seconds) if value:
                return Credential(value, self.clock() + seconds)
        raise outage(f"WeChat's answer lacks {name} or expires_in")
