"""The reasons for which a request gets no token, each with a sentence for the user in Chinese and in English."""

import sys
from http import HTTPStatus
from typing import NamedTuple


class Words(NamedTuple):
    zh: str
    en: str


TRY_AGAIN = Words("登录未完成，请重试。", "The login did not finish: try again.")
BUSY = Words("暂时无法登录，请稍后再试。", "You cannot log in just now: try again in a moment.")
CROWDED = Words("登录的人太多了，请稍后再试。", "Too many people are logging in: try again in a moment.")
BLOCKED = Words("此账号无法参加活动。", "This account cannot take part.")
SNAPSHOT = Words("请点击“使用完整服务”。", "This is WeChat's preview: choose the full service.")


class Rejection(Exception):
    """A request that is refused, with a plain text for its caller."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class FailedLogin(Rejection):
    """A rejection that a user reads."""

    def __init__(self, status: HTTPStatus, words: Words) -> None:
        super().__init__(status, f"{words.zh} {words.en}")
        self.words = words

    @property
    def is_final(self) -> bool:
        """True if another login would fail in the same way."""
        return self.status == HTTPStatus.FORBIDDEN


class Outage(FailedLogin):
    """A failure of WeChat or of this service."""


def outage(cause: str, words: Words = BUSY) -> Outage:
    """Log a failure for the operator, and return what the user is told."""
    print(f"login: {cause}", file=sys.stderr)
    return Outage(HTTPStatus.SERVICE_UNAVAILABLE, words)
