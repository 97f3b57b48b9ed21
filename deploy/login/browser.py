"""A browser's way through the login: the page that it returns to, what it carries along, and what it is shown.

Invariant: a caller chooses only the query of the address to which a token goes.
"""

import base64
import contextlib
import html
import random
import re
import string
from dataclasses import dataclass, replace
from urllib.parse import quote, urlencode, urljoin, urlsplit

from rejection import FailedLogin

QUERY_BYTES_MAX = 1024  # It travels inside WeChat's address. The page restores a longer query by itself.
QUERY_PUNCTUATION = re.sub('["#<>]', "", string.punctuation)  # Browsers leave these unencoded in a query.
DEFAULT_PORTS = {"http": ":80", "https": ":443"}

# The pauses are random, and add up to several minutes, because WeChat's quota counts by the minute.
PAUSE_FIRST_SECONDS = 3
PAUSE_SECONDS_MAX = 30
RETRIES_MAX = 8

# A browser keeps every address in its history, also those of redirects. It does not keep what a form posts.
HAND_OVER = """<!doctype html>
<meta name="viewport" content="width=device-width, initial-scale=1">
<form method="post" action="{action}">
  <input type="hidden" name="token" value="{token}"><noscript><button>继续 Continue</button></noscript>
</form>
<script>document.forms[0].submit()</script>
"""

FAILURE = string.Template("""<!doctype html>
<html lang="zh">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>登录 Login</title>
<style>
  body { margin: 0; background: #7d0a12; color: #fffaf0; font: 17px/1.5 system-ui, sans-serif; text-align: center }
  main { max-width: 22em; margin: 0 auto; padding: 16vh 20px 32px }
  h1 { margin: 0; font-size: 19px }
  p { margin: 8px 0 24px }
  #wait { color: #ffd98a; font-variant-numeric: tabular-nums }
  a { display: block; margin-top: 14px; padding: 12px; border: 1px solid; border-radius: 26px; color: #ffd98a }
  a { font-weight: 600; text-decoration: none }
  #retry { border-color: #ffd98a; background: #ffd98a; color: #24120c }
</style>
<main>
  <h1>$zh</h1>
  <p lang="en">$en</p>
  $retry
  <a id="back" href="$page">返回活动 <span lang="en">Back to the event</span></a>
</main>
""")

RETRY = string.Template('<a id="retry" href="$login">立即重试 <span lang="en">Try again now</span></a>')

COUNTDOWN = string.Template("""<p id="wait" role="timer" data-ms="$ms">
    <b></b> 秒后自动重试<br><span lang="en">Trying again in <b></b> s</span>
  </p>
  <script>
    const wait = document.getElementById('wait');
    const end = performance.now() + Number(wait.dataset.ms);
    function show() {
      const seconds = Math.max(0, Math.ceil((end - performance.now()) / 1000));
      for (const place of wait.querySelectorAll('b')) place.textContent = seconds;
    }
    show();
    setInterval(show, 250);
    const retry = setTimeout(() => location.replace(document.getElementById('retry').href), wait.dataset.ms);
    addEventListener('click', ({ target }) => target.closest('a') && clearTimeout(retry));
  </script>
  """)


class Page:
    """The campaign's page, as browsers spell its address."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.origin = f"{parts.scheme}://{parts.netloc.lower().removesuffix(DEFAULT_PORTS[parts.scheme])}"
        self.base = self.origin + (parts.path or "/")
        self.entrance = urljoin(self.base, "enter")
        self.parameters = parts.query.split("&") if parts.query else []

    def has_address(self, url: str) -> bool:
        """Return true if the page may run at this address. A fragment is never signed, and may hold a token."""
        base, _, _ = url.partition("?")
        return base in (self.base, self.entrance) and "#" not in url

    def address(self, query: str, *, for_form: bool = False) -> str:
        """Return the page's address with a visitor's query after its own."""
        added = [parameter for parameter in query.split("&") if parameter and parameter not in self.parameters]
        whole = "&".join(self.parameters + added)
        base = self.entrance if for_form else self.base
        return f"{base}?{whole}" if whole else base


@dataclass(frozen=True)
class Trip:
    """The facts that a browser carries from `/login` to `/callback`. Anybody can forge them."""

    query: str
    is_renewal: bool
    retries: int

    @staticmethod
    def read(parameters: dict[str, str]) -> "Trip":
        """Read the parameters of either request."""
        address, _, _ = parameters.get("return_to", "").partition("#")
        _, _, query = address.partition("?")
        if "query" in parameters:
            with contextlib.suppress(ValueError):
                query = base64.urlsafe_b64decode(parameters["query"] + "==").decode()
        query = quote(query, safe=QUERY_PUNCTUATION)
        retries = parameters.get("retries", "")
        return Trip(
            query=query if len(query) <= QUERY_BYTES_MAX else "",
            is_renewal="renewal" in parameters,
            retries=min(int(retries), RETRIES_MAX) if re.fullmatch("[0-9]{1,2}", retries) else 0,
        )

    def added_to(self, url: str, **more: str) -> str:
        """Return an address of this service that carries the trip."""
        # In base64, the query is the same however often WeChat decodes the address.
        query = base64.urlsafe_b64encode(self.query.encode()).decode().rstrip("=")
        parameters = {"query": query, "renewal": int(self.is_renewal), "retries": self.retries, **more}
        given = urlencode({name: value for name, value in parameters.items() if value})
        return f"{url}?{given}" if given else url


def hand_over_page(action: str, token: str) -> str:
    return HAND_OVER.format(action=html.escape(action), token=html.escape(token))


def failure_page(failure: FailedLogin, trip: Trip, *, page_url: str, login_url: str, by_form: bool) -> str:
    """Return the page that explains a failure, and starts another login if that can help."""
    retry = ""
    if not failure.is_final:
        again = replace(trip, retries=trip.retries + 1).added_to(login_url, token_by="form" if by_form else "")
        retry = RETRY.substitute(login=html.escape(again))
        if trip.retries < RETRIES_MAX:
            shortest = min(PAUSE_FIRST_SECONDS * 2**trip.retries, PAUSE_SECONDS_MAX)
            pause_ms = round(random.uniform(shortest, 2 * shortest) * 1000)
            retry = COUNTDOWN.substitute(ms=pause_ms) + retry
    zh, en = map(html.escape, failure.words)
    return FAILURE.substitute(zh=zh, en=en, retry=retry, page=html.escape(page_url))
