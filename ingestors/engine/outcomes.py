"""Classifies HTTP answers, by status first, because the body may be missing or HTML."""

from __future__ import annotations

import re
from calendar import timegm
from collections.abc import Callable
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from enum import StrEnum

from ingestors.released import add_aliases
from relay.errors import RetryableError
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode

__all__ = [
    "BAN_DEFAULT_NS",
    "ERROR_TEXT_MAX",
    "UNEXPLAINED_403_MAX",
    "BodyKind",
    "CallOutcome",
    "ExchangeError",
    "HttpAnswer",
    "OutcomeKind",
    "blocked",
    "classify",
    "http_date_ns",
    "parse_retry_after",
]

BAN_DEFAULT_NS = 120 * SECOND_NS
"""The assumed length of a ban that states none: the shortest that exchanges impose."""
UNEXPLAINED_403_MAX = 5
"""The unexplained 403 answers in a row (about two minutes of pauses) after which the host counts as blocking."""
ERROR_TEXT_MAX = 16_384
"""How much of an error body is read; a firewall's page gives its reason far from the top."""
_BAN_STATUS = 418
_TOO_FREQUENT = "access too frequent"
_TOO_FREQUENT_NS = 600 * SECOND_NS
"""The documented length of the ban that a 403 with "access too frequent" announces."""
_MARKUP = re.compile(r"<(script|style)\b.*?(?:</\1>|$)|<[^<>]*>|[\x00-\x1f\x7f]", re.DOTALL | re.IGNORECASE)
_LOCATION = re.compile(
    r"\b(countr(y|ies)|jurisdictions?|territor(y|ies)|geo.?(block|restrict|fenc|graphic)\w*|error (code:? )?1009"
    r"|(your|this|restricted|unsupported|current) (location|region|area)s?"
    r"|(location|region) (is )?(restricted|blocked|not))\b",
    re.IGNORECASE,
)


class OutcomeKind(StrEnum):
    """The classes that a caller treats differently."""

    OK = "ok"
    EMPTY = "empty"
    BAD_SYMBOL = "bad_symbol"
    BAD_INTERVAL = "bad_interval"
    THROTTLED = "throttled"
    BANNED = "banned"
    BLOCKED = "blocked"
    MAINTENANCE = "maintenance"
    TRANSIENT = "transient"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class HttpAnswer:
    """One HTTP answer.

    Attributes:
        retry_after, date: header texts, None when missing.
        json: decoded body, None when it is none.
        text: the body's beginning, for messages and texts such as "banned until".
    """

    status: int
    retry_after: str | None = None
    date: str | None = None
    json: object = None
    text: str = ""


@dataclass(frozen=True, slots=True)
class CallOutcome:
    """A classified answer; ``wait_ns`` is None where the exchange named no time, ``status`` 0 without HTTP."""

    kind: OutcomeKind
    message: str = ""
    wait_ns: int | None = None
    status: int = field(default=0, compare=False)
    is_unreachable: bool = field(default=False, compare=False)

    @property
    def code(self) -> ErrorCode:
        """Error code under which a job ends because of this outcome."""
        return _CODES[self.kind]

    @property
    def is_unexplained_403(self) -> bool:
        """Whether this is a 403 without a location or a retry time, which is treated as a block only if it repeats."""
        return self.status == 403 and self.kind is OutcomeKind.THROTTLED and self.wait_ns is None


_CODES = {
    OutcomeKind.OK: ErrorCode.INTERNAL,
    OutcomeKind.EMPTY: ErrorCode.NO_DATA,
    OutcomeKind.BAD_SYMBOL: ErrorCode.UNKNOWN_SYMBOL,
    OutcomeKind.BAD_INTERVAL: ErrorCode.UNSUPPORTED_PERIOD,
    OutcomeKind.THROTTLED: ErrorCode.RATE_LIMITED,
    OutcomeKind.BANNED: ErrorCode.BANNED,
    OutcomeKind.BLOCKED: ErrorCode.BLOCKED,
    OutcomeKind.MAINTENANCE: ErrorCode.MAINTENANCE,
    OutcomeKind.TRANSIENT: ErrorCode.EXCHANGE_ERROR,
    OutcomeKind.UNKNOWN: ErrorCode.EXCHANGE_ERROR,
}

BodyKind = Callable[[HttpAnswer], OutcomeKind | None]
"""Classifies an answer by the exchange's own error body; returns None if the body has no known error."""


class ExchangeError(RetryableError):
    """A call to an exchange has failed. ``outcome`` determines whether and when to retry."""

    default_code = ErrorCode.EXCHANGE_ERROR

    def __init__(self, outcome: CallOutcome) -> None:
        super().__init__(outcome.message, code=outcome.code)
        self.outcome = outcome


def classify(
    answer: HttpAnswer,
    *,
    wall_ns: int,
    body_kind: BodyKind,
    ban_until_ns: int | None = None,
    retry_at_ns: int | None = None,
) -> CallOutcome:
    """Classify an answer.

    Args:
        wall_ns: local wall clock, for dates in Retry-After when the answer has no date of its own.
        body_kind: the exchange's dialect.
        ban_until_ns: end of a ban as the body states it.
        retry_at_ns: end of a throttle as the body states it.
    """
    wait_ns = parse_retry_after(answer.retry_after, date=answer.date, wall_ns=wall_ns)
    kind = _status_to_outcome_kind(answer.status)
    if kind not in (OutcomeKind.THROTTLED, OutcomeKind.BANNED, OutcomeKind.BLOCKED):
        kind = body_kind(answer) or kind
    if retry_at_ns is not None and retry_at_ns > (now_ns := http_date_ns(answer.date or "") or wall_ns):
        wait_ns = max(wait_ns or 0, retry_at_ns - now_ns)
    if ban_until_ns is not None and ban_until_ns > wall_ns:
        kind = OutcomeKind.BANNED
        wait_ns = max(wait_ns or 0, ban_until_ns - wall_ns)
    if kind is OutcomeKind.BANNED and wait_ns is None:
        wait_ns = BAN_DEFAULT_NS
    if kind is OutcomeKind.OK:
        return CallOutcome(kind)
    body = " ".join(_MARKUP.sub(" ", answer.text).split())
    if answer.status == 403 and _LOCATION.search(body.replace("_", " ")):
        kind = OutcomeKind.BLOCKED
    elif answer.status == 403 and _TOO_FREQUENT in body.lower():
        kind = OutcomeKind.BANNED
        wait_ns = max(wait_ns or 0, _TOO_FREQUENT_NS)
    return CallOutcome(
        kind, f"the exchange answered HTTP {answer.status} ({kind}): {body[:200]}", wait_ns, answer.status
    )


def blocked(outcome: CallOutcome, *, host: str, setting: str, advice: str = "") -> CallOutcome:
    """Return a refusal as BLOCKED, with advice. ``setting`` is the setting that holds the host's URL, if any."""
    elsewhere = f"ingestor.{setting} to a host that serves it, or " if setting else ""
    remedy = f"set {elsewhere}ingestor.proxy_url (or HTTPS_PROXY) to a proxy that may reach the exchange"
    text = "; ".join(filter(None, (f"{host} has blocked this country or network", advice, remedy, outcome.message)))
    return CallOutcome(OutcomeKind.BLOCKED, text, status=outcome.status)


def parse_retry_after(text: str | None, *, date: str | None, wall_ns: int) -> int | None:
    """Return the wait of a Retry-After header in ns: seconds or an HTTP date; None when missing or unreadable."""
    if text is None:
        return None
    text = text.strip()
    if text.isascii() and text.isdigit():
        return int(text[:9]) * SECOND_NS
    until_ns = http_date_ns(text)
    if until_ns is None:
        return None
    # Measure from the server's own date, so that a wrong local clock does not matter.
    now_ns = http_date_ns(date) if date else None
    return max(0, until_ns - (wall_ns if now_ns is None else now_ns))


def http_date_ns(text: str) -> int | None:
    """Return the time of an HTTP date; None when it is unreadable."""
    try:
        instant = parsedate_to_datetime(text)
    except ValueError:
        return None
    return timegm(instant.utctimetuple()) * SECOND_NS


def _status_to_outcome_kind(status: int) -> OutcomeKind:  # noqa: PLR0911 - a table reads best as a list of returns
    if 200 <= status < 300:
        return OutcomeKind.OK
    if status == _BAN_STATUS:
        return OutcomeKind.BANNED
    if status == 451:
        return OutcomeKind.BLOCKED
    if status in (403, 429):
        # A 403 that names no location may be a firewall's rate rule, which expires.
        return OutcomeKind.THROTTLED
    if status == 503:
        return OutcomeKind.MAINTENANCE
    if status in (408, 425) or status >= 500:
        return OutcomeKind.TRANSIENT
    if status == 404:
        return OutcomeKind.BAD_SYMBOL
    return OutcomeKind.UNKNOWN


add_aliases(globals())
