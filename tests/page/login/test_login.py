"""Runs the sample login service as a process, against `local_wechat`."""

import contextlib
import json
import re
import subprocess
import sys
import tempfile
import threading
import unittest
from http.client import HTTPConnection, HTTPMessage
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import jwt
from local_wechat import MINI_PROGRAM, WEB, LocalWeChat

SAMPLE = [sys.executable, str(Path(__file__).resolve().parents[3] / "deploy/login/login.py")]
# The service's public address. The test plays the proxy in front of it.
URL = "https://login.example"
PAGE = "https://packets.example/"


class Answer(NamedTuple):
    status: int
    headers: HTTPMessage
    text: str


def ask(port: int, url: str, cookie: str = "", body: str | None = None) -> Answer:
    """Send a request for the path and query of `url` to a local port."""
    parts = urlsplit(url)
    with contextlib.closing(HTTPConnection("127.0.0.1", port)) as connection:
        connection.request("GET" if body is None else "POST", f"{parts.path}?{parts.query}", body, {"cookie": cookie})
        response = connection.getresponse()
        return Answer(response.status, response.headers, response.read().decode())


class SampleLogin(unittest.TestCase):
    QUERY = "&token_by=form"

    @classmethod
    def setUpClass(cls) -> None:
        cls.dir = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.wechat = cls.enterClassContext(LocalWeChat(0, "wx1", "the-secret", ""))
        threading.Thread(target=cls.wechat.serve_forever).start()
        cls.addClassCleanup(cls.wechat.shutdown)
        (cls.dir / "secret").write_text("the-secret\n")
        subprocess.run("openssl genpkey -algorithm ed25519 -out key".split(), cwd=cls.dir, check=True)
        serve = (
            f"serve --port 0 --url {URL} --page-url {PAGE} --app-id wx1 --secret-file secret --key-file key "
            f"--audience gala/spring --wechat-url http://127.0.0.1:{cls.wechat.server_port}"
        )
        process = subprocess.Popen(SAMPLE + serve.split(), cwd=cls.dir, stderr=subprocess.PIPE, text=True)
        cls.enterClassContext(process)
        cls.addClassCleanup(process.kill)
        cls.port = int(process.stderr.readline().rpartition(":")[2])

    def setUp(self) -> None:
        self.wechat.openid = self.id()

    def authorize(self) -> tuple[str, str]:
        """Return the callback to which WeChat sends a browser, and that browser's cookies."""
        started = ask(self.port, f"/login?return_to=https://elsewhere.example/{self.QUERY}")
        self.assertTrue(started.headers["location"].endswith("#wechat_redirect"))
        callback = ask(self.wechat.server_port, started.headers["location"]).headers["location"]
        self.assertTrue(callback.startswith(f"{URL}/callback?"), callback)
        return callback, 'other={"a": 1}; ' + started.headers["set-cookie"].partition(";")[0]

    def handed_token(self, answer: Answer) -> str:
        """Return the token that the answer to a callback brings to the page; empty if there is none."""
        if answer.status == 302:
            self.assertEqual(answer.headers["location"], PAGE)
            return ""
        self.assertIn(f'<form method="post" action="{PAGE}enter">', answer.text)
        return re.search(r'name="token" value="(.*?)"', answer.text)[1]

    def wx_login(self, interface: str = MINI_PROGRAM) -> Answer:
        return ask(self.port, "/wx-login", body=json.dumps({"code": self.wechat.new_code(interface)}))

    def claims(self, token: str) -> dict[str, object]:
        key = jwt.PyJWKSet.from_json(ask(self.port, "/jwks").text)[jwt.get_unverified_header(token)["kid"]]
        return jwt.decode(token, key, algorithms=["EdDSA"], audience="gala/spring", issuer=URL)

    def test_a_browser_returns_to_the_configured_page_with_its_openid(self) -> None:
        token = self.handed_token(ask(self.port, *self.authorize()))
        self.assertEqual(self.claims(token)["sub"], self.wechat.openid)
        self.assertNotIn("allowance", self.claims(token))

    def test_a_callback_works_once_and_only_in_its_own_browser(self) -> None:
        callback, own = self.authorize()
        _, other = self.authorize()
        for cookie, gets_token in [("", False), (other, False), (own, True), (own, False)]:
            self.assertEqual(bool(self.handed_token(ask(self.port, callback, cookie))), gets_token)

    def test_no_cache_may_keep_any_answer(self) -> None:
        answers = [ask(self.port, path) for path in ("/login", "/callback", "/jwks", "/none")]
        answers += [ask(self.port, *self.authorize()), self.wx_login(), self.wx_login(WEB)]
        with contextlib.closing(HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request("PUT", "/jwks")
            answers.append(connection.getresponse())
        for answer in answers:
            self.assertEqual(answer.headers.get_all("cache-control"), ["no-store"], answer.status)

    def test_a_mini_program_gets_the_current_allowance_and_no_session_key(self) -> None:
        for packets in (0, 3):
            subprocess.run([*SAMPLE, "allow", self.wechat.openid, str(packets)], cwd=self.dir, check=True)
            answer = json.loads(self.wx_login().text)
            self.assertEqual(list(answer), ["token"])
            self.assertEqual(self.claims(answer["token"])["allowance"], packets)

    def test_a_bad_request_gets_no_token(self) -> None:
        self.assertEqual(self.wx_login(WEB).status, 401)
        for body in ("", "[]", "[" * 2000, '{"code": 7}', '{"code": "\\ud800"}', '{"openid": "o1"}'):
            self.assertEqual(ask(self.port, "/wx-login", body=body).status, 400, body)

    def test_no_token_is_signed_unless_wechat_names_a_person(self) -> None:
        for body, status in [
            ('{"errcode": -1, "errmsg": "system error"}', 503),
            ('{"errcode": 45011, "openid": "o1"}', 503),
            ('{"errcode": 40226}', 403),
            ('{"openid": "o1", "is_snapshotuser": 1}', 403),
            ('{"openid": ""}', 503),
            ("<html>", 503),
        ]:
            self.wechat.planned = [body, body]
            self.assertEqual(ask(self.port, *self.authorize()).status, status, body)
            self.assertEqual(self.wx_login().status, status, body)

    def test_no_token_is_signed_while_the_allowances_cannot_be_read(self) -> None:
        moved = (self.dir / "login.db").rename(self.dir / "moved.db")
        self.addCleanup(moved.rename, self.dir / "login.db")
        self.assertEqual(self.wx_login().status, 503)


class TokenInAddress(SampleLogin):
    QUERY = ""

    def handed_token(self, answer: Answer) -> str:
        page, _, token = answer.headers["location"].partition("#token=")
        self.assertEqual(page, PAGE)
        return token


if __name__ == "__main__":
    unittest.main()
