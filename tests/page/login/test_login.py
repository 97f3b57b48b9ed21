"""Runs the sample login service against `local_wechat`: as a process, and its caches on a clock of the test's."""

import contextlib
import hashlib
import html
import importlib
import io
import json
import re
import subprocess
import sys
import tempfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPMessage
from pathlib import Path
from typing import NamedTuple
from urllib.parse import parse_qs, urlencode, urlsplit

import jwt
from local_wechat import JSAPI_TICKET, LIFETIME_SECONDS, MINI_PROGRAM, TICKET, TOKEN, WEB, LocalWeChat, Switches

SOURCE = Path(__file__).resolve().parents[3] / "deploy/login"
SAMPLE = [sys.executable, "-B", str(SOURCE / "login.py")]
sys.path.append(str(SOURCE))
browser, login, rejection, wechat = map(importlib.import_module, ("browser", "login", "rejection", "wechat"))

# The service's public address. The test plays the proxy in front of it.
URL = "https://login.example"
PAGE = "https://packets.example/"
CHANNEL = "?channel=%E6%B5%B7%E6%8A%A5&note=a+b%26c&list[]=1"
CROWD = 8
# Long enough for concurrent requests to overlap.
SLOW = Switches(delay_seconds=0.3)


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


def at_once(call) -> list:
    with ThreadPoolExecutor(CROWD) as pool:
        return list(pool.map(lambda _: call(), range(CROWD)))


def attribute(answer: Answer, element: str, name: str) -> str | None:
    """Return an attribute of the element with this id."""
    found = re.search(f'id="{element}"[^>]* {name}="(.*?)"', answer.text)
    return found and html.unescape(found[1])


def is_signed(config: dict, url: str, ticket: str = JSAPI_TICKET) -> bool:
    fields = {"url": url, "timestamp": config["timestamp"], "noncestr": config["nonceStr"], "jsapi_ticket": ticket}
    signed = "&".join(f"{name}={value}" for name, value in sorted(fields.items()))
    return config["signature"] == hashlib.sha1(signed.encode()).hexdigest()


class WithWeChat(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.wechat = cls.enterClassContext(LocalWeChat(0, "wx1", "the-secret", ""))
        threading.Thread(target=cls.wechat.serve_forever).start()
        cls.addClassCleanup(cls.wechat.shutdown)

    def setUp(self) -> None:
        self.wechat.openid = self.id()
        self.wechat.switches = Switches()
        self.wechat.planned = []
        self.wechat.ticket = JSAPI_TICKET
        self.wechat.calls.clear()


class WithSample(WithWeChat):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.dir = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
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


class SampleLogin(WithSample):
    TOKEN_BY = {"token_by": "form"}

    def authorize(self, query: str = "", **more: str) -> tuple[str, str]:
        """Return the callback to which WeChat sends a browser, and that browser's cookies."""
        parameters = {"return_to": f"https://elsewhere.example/path{query}", **self.TOKEN_BY, **more}
        return self.follow(f"/login?{urlencode(parameters)}")

    def follow(self, login_url: str) -> tuple[str, str]:
        started = ask(self.port, login_url)
        self.assertTrue(started.headers["location"].endswith("#wechat_redirect"))
        callback = ask(self.wechat.server_port, started.headers["location"]).headers["location"]
        self.assertTrue(callback.startswith(f"{URL}/callback?"), callback)
        return callback, 'other={"a": 1}; ' + started.headers["set-cookie"].partition(";")[0]

    def handed_token(self, answer: Answer, query: str = "") -> str:
        """Return the token that the answer to a callback brings to the page; empty if there is none."""
        if answer.status == 302:
            self.assertEqual(answer.headers["location"], PAGE + query)
            return ""
        self.assertIn(f'<form method="post" action="{PAGE}enter{html.escape(query)}">', answer.text)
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

    def test_a_callback_works_again_but_only_in_its_own_browser(self) -> None:
        callback, own = self.authorize()
        _, other = self.authorize()
        [state] = parse_qs(urlsplit(callback).query)["state"]
        guessed = [f"login_state={state}", f"login_state={state.removesuffix('form')}"]
        for _ in range(2):
            for cookie in ["", other, *guessed]:
                self.assertEqual(self.handed_token(ask(self.port, callback, cookie)), "")
            self.assertEqual(self.claims(self.handed_token(ask(self.port, callback, own)))["sub"], self.wechat.openid)

    def test_a_used_code_gives_no_token_with_another_browsers_state(self) -> None:
        used, own = self.authorize()
        self.assertTrue(self.handed_token(ask(self.port, used, own)))
        callback, other = self.authorize()
        mixed = re.sub(r"code=\w+", re.search(r"code=\w+", used)[0], callback)
        self.assertEqual(ask(self.port, mixed, other).status, 401)

    def test_concurrent_callbacks_share_one_call_to_wechat(self) -> None:
        callback = self.authorize()
        self.wechat.switches = SLOW
        for answer in at_once(lambda: ask(self.port, *callback)):
            self.assertTrue(self.handed_token(answer))
        self.assertEqual(self.wechat.calls[WEB], 1)

    def test_a_repeated_callback_tries_again_after_an_outage(self) -> None:
        callback = self.authorize()
        self.wechat.switches = Switches(over_quota=1)
        self.assertEqual(ask(self.port, *callback).status, 503)
        self.assertTrue(self.handed_token(ask(self.port, *callback)))

    def test_the_query_returns_with_a_token_and_without(self) -> None:
        callback, cookie = self.authorize(CHANNEL)
        self.assertEqual(self.handed_token(ask(self.port, callback), CHANNEL), "")
        self.assertTrue(self.handed_token(ask(self.port, callback, cookie), CHANNEL))

    def test_a_query_cannot_leave_its_place_in_the_address(self) -> None:
        for sent, returned in [
            ("?a=1#token=other", "?a=1"),
            ('?a="><b>\r\nx: 福', "?a=%22%3E%3Cb%3E%0D%0Ax:%20%E7%A6%8F"),
            ("?" + "a" * (browser.QUERY_BYTES_MAX + 1), ""),
        ]:
            self.assertTrue(self.handed_token(ask(self.port, *self.authorize(sent)), returned))
        for garbled in ("query=a", "query=_w", "query=%E7%A6%8F", "retries=-1", "retries=%C2%B2"):
            self.assertEqual(self.handed_token(ask(self.port, f"/callback?{garbled}")), "")

    def test_a_failure_leads_to_a_page_whose_retry_finishes_the_login(self) -> None:
        for errcode, sentence in [(45011, "Too many"), (45009, "Too many"), (-1, "Too many"), (40163, "not finish")]:
            self.wechat.planned = [json.dumps({"errcode": errcode})]
            failed = ask(self.port, *self.authorize(CHANNEL))
            self.assertEqual(failed.headers["content-type"], "text/html; charset=utf-8")
            self.assertIn(sentence, failed.text)
            self.assertEqual(attribute(failed, "back", "href"), PAGE + CHANNEL)
            retried = ask(self.port, *self.follow(attribute(failed, "retry", "href")))
            self.assertTrue(self.handed_token(retried, CHANNEL))

    def test_the_pauses_are_random_and_grow_until_only_the_button_is_left(self) -> None:
        self.wechat.switches = Switches(over_quota=1000)
        first_pauses = {attribute(ask(self.port, *self.authorize()), "wait", "data-ms") for _ in range(CROWD)}
        self.assertGreater(len(first_pauses), 1)
        failed = ask(self.port, *self.authorize())
        for shortest_ms in (3000, 6000, 12000, 24000, 30000, 30000, 30000, 30000):
            self.assertIn(int(attribute(failed, "wait", "data-ms")), range(shortest_ms, 2 * shortest_ms + 1))
            failed = ask(self.port, *self.follow(attribute(failed, "retry", "href")))
        self.assertNotIn("<script", failed.text)
        self.assertTrue(attribute(failed, "retry", "href"))

    def test_a_final_refusal_has_a_way_back_and_no_retry(self) -> None:
        for body in ('{"errcode": 40226}', '{"openid": "o1", "is_snapshotuser": 1}'):
            self.wechat.planned = [body]
            callback = self.authorize(CHANNEL)
            for refused in (ask(self.port, *callback), ask(self.port, *callback)):
                self.assertEqual(attribute(refused, "back", "href"), PAGE + CHANNEL)
                self.assertNotIn("/login", refused.text)

    def test_a_failed_renewal_returns_to_the_page_at_once(self) -> None:
        self.wechat.switches = Switches(over_quota=1)
        self.assertEqual(self.handed_token(ask(self.port, *self.authorize(CHANNEL, renewal="1")), CHANNEL), "")
        self.assertTrue(self.handed_token(ask(self.port, *self.authorize(CHANNEL, renewal="1")), CHANNEL))

    def test_a_mini_program_gets_its_failure_as_plain_text(self) -> None:
        self.wechat.switches = Switches(over_quota=1)
        answer = self.wx_login()
        self.assertEqual(answer.headers["content-type"], "text/plain; charset=utf-8")
        self.assertEqual(answer.text, " ".join(rejection.CROWDED))

    def test_no_cache_may_keep_any_answer(self) -> None:
        answers = [ask(self.port, path) for path in ("/login", "/callback", "/jwks", "/wx-config", "/none")]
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
            ("[]", 503),
        ]:
            self.wechat.planned = [body, body]
            self.assertEqual(ask(self.port, *self.authorize()).status, status, body)
            self.assertEqual(self.wx_login().status, status, body)

    def test_no_token_is_signed_while_the_allowances_cannot_be_read(self) -> None:
        moved = (self.dir / "login.db").rename(self.dir / "moved.db")
        self.addCleanup(moved.rename, self.dir / "login.db")
        self.assertEqual(self.wx_login().status, 503)


class TokenInAddress(SampleLogin):
    TOKEN_BY = {}

    def handed_token(self, answer: Answer, query: str = "") -> str:
        page, _, token = answer.headers["location"].partition("#token=")
        self.assertEqual(page, PAGE + query)
        return token


class WxConfig(WithSample):
    def config(self, url: str) -> Answer:
        answer = ask(self.port, f"/wx-config?{urlencode({'url': url})}")
        self.assertEqual(answer.headers.get_all("access-control-allow-origin"), ["https://packets.example"])
        return answer

    def test_the_page_gets_a_signature_for_its_exact_address(self) -> None:
        for url in (PAGE, PAGE + CHANNEL, f"{PAGE}enter{CHANNEL}"):
            config = json.loads(self.config(url).text)
            self.assertEqual(sorted(config), ["appId", "nonceStr", "signature", "timestamp"])
            self.assertEqual(config["appId"], "wx1")
            self.assertTrue(is_signed(config, url), url)

    def test_no_other_address_is_signed(self) -> None:
        hosts = ["https://packets.example.org/", "https://packets.example@a.example/", "http://packets.example/"]
        for url in ["", *hosts, f"https://a.example/?{PAGE}", f"{PAGE}frame.html", f"{PAGE}?a#token=1"]:
            self.assertEqual(self.config(url).status, 403, url)

    def test_the_page_is_known_however_the_operator_spells_it(self) -> None:
        page = browser.Page("https://Packets.example:443?event=7")
        self.assertTrue(page.has_address(f"{PAGE}?event=7"))
        for query in ("event=7&channel=a", "channel=a"):
            self.assertEqual(page.address(query), f"{PAGE}?event=7&channel=a")


class Tickets(WithWeChat):
    def setUp(self) -> None:
        super().setUp()
        self.now = 0
        self.log = self.enterContext(contextlib.redirect_stderr(io.StringIO()))
        url = f"http://127.0.0.1:{self.wechat.server_port}"
        self.signer = wechat.ConfigSigner(wechat.WeChat("wx1", "the-secret", url, url), lambda: self.now)

    def signs_with(self, ticket: str = JSAPI_TICKET) -> bool:
        return is_signed(self.signer.sign(PAGE), PAGE, ticket)

    def test_a_crowd_shares_one_token_and_one_ticket(self) -> None:
        self.wechat.switches = SLOW
        self.assertTrue(all(at_once(self.signs_with)))
        self.now += wechat.RECHECK_SECONDS - 1
        self.assertTrue(self.signs_with())
        self.assertEqual(self.wechat.calls, {TOKEN: 1, TICKET: 1})

    def test_the_token_is_kept_until_shortly_before_its_end(self) -> None:
        for self.now, tokens in [(0, 1), (LIFETIME_SECONDS / 2, 1), (LIFETIME_SECONDS - 60, 2)]:
            self.assertTrue(self.signs_with())
            self.assertEqual(self.wechat.calls[TOKEN], tokens)

    def test_a_ticket_is_replaced_before_its_end(self) -> None:
        self.wechat.planned = ['{"access_token": "a", "expires_in": 7200}', '{"ticket": "short", "expires_in": 280}']
        self.assertTrue(self.signs_with("short"))
        self.now += 60
        self.assertTrue(self.signs_with())

    def test_nobody_else_waits_for_a_refresh(self) -> None:
        self.signs_with()
        self.now += wechat.RECHECK_SECONDS
        self.wechat.ticket = "next"
        self.wechat.switches = SLOW
        self.assertIn(True, at_once(self.signs_with))
        self.assertEqual(self.wechat.calls[TICKET], 2)

    def test_a_token_and_a_ticket_that_wechat_dropped_are_replaced(self) -> None:
        self.signs_with()
        self.wechat.access_token = "forced"
        self.wechat.ticket = "next"
        self.now += wechat.RECHECK_SECONDS
        self.assertTrue(self.signs_with("next"))

    def test_the_old_ticket_serves_through_an_outage_until_its_end(self) -> None:
        self.signs_with()
        self.wechat.planned = ['{"errcode": -1}'] * 2
        self.now = LIFETIME_SECONDS - 60
        self.assertTrue(self.signs_with())
        self.now = LIFETIME_SECONDS
        self.assertRaises(rejection.Outage, self.signs_with)

    def test_a_failure_is_explained_and_not_repeated_at_once(self) -> None:
        self.wechat.switches = Switches(unlisted=True)
        for _ in range(CROWD):
            self.assertRaises(rejection.Outage, self.signs_with)
        self.assertEqual(self.wechat.calls[TOKEN], 1)
        self.assertIn("IP whitelist", self.log.getvalue())
        self.wechat.switches = Switches()
        self.now += wechat.PAUSE_SECONDS
        self.assertTrue(self.signs_with())

    def test_no_secret_is_logged_even_if_wechat_repeats_it(self) -> None:
        token = '{"access_token": "the-token", "expires_in": 7200}'
        for secret, before in [("the-secret", []), ("the-token", [token])]:
            self.wechat.planned = [*before, json.dumps({"errcode": 40097, "errmsg": f"invalid args {secret}"})]
            self.now += wechat.PAUSE_SECONDS
            self.assertRaises(rejection.Outage, self.signs_with)
            self.assertNotIn(secret, self.log.getvalue())
        self.assertEqual(self.log.getvalue().count("invalid args"), 2)


class Repeats(unittest.TestCase):
    def setUp(self) -> None:
        self.now = 0
        self.redemptions = login.Redemptions(lambda: self.now)
        self.redemptions.once("callback", lambda: "first")

    def test_a_callback_is_forgotten_after_a_short_time(self) -> None:
        for self.now, openid in [(login.REPEAT_SECONDS - 1, "first"), (login.REPEAT_SECONDS, "second")]:
            self.assertEqual(self.redemptions.once("callback", lambda: "second"), openid)

    def test_a_flood_displaces_the_oldest_callbacks(self) -> None:
        for number in range(login.REPEATS_KEPT_MAX):
            self.redemptions.once(str(number), lambda: "other")
        self.assertEqual(self.redemptions.once("callback", lambda: "second"), "second")
        self.assertEqual(len(self.redemptions.recent), login.REPEATS_KEPT_MAX)


if __name__ == "__main__":
    unittest.main()
