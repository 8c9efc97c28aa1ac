"""Topics of the publish side, and which of them are private.

ZeroMQ matches prefixes, so private topics end in a 36-character UUID: none is a prefix of another, and
every proper prefix of one is refused as a subscription.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import ClassVar

from relay.errors import PeerError
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import check_period
from relay.model.tickers import Ticker, parse_ticker
from relay.protocol.codes import ErrorCode

__all__ = [
    "ANY_TICKER",
    "DEMAND_PREFIX",
    "DEPTH_INTERVALS_MS",
    "DEPTH_LEVELS",
    "HEARTBEAT",
    "MANAGER_HEARTBEAT",
    "METADATA_UPDATE",
    "NOTIFICATION_PREFIXES",
    "REFETCH_PREFIX",
    "RING_TOPIC",
    "SBE_DEMAND_PREFIX",
    "SNAPSHOT_MARK",
    "TOPIC_BYTES_MAX",
    "MarketTopic",
    "StatisticsTopic",
    "TriggerTopic",
    "feed_name",
    "feed_type_id",
    "has_sbe_form",
    "heartbeat_topic",
    "holder_topic",
    "is_broadcast_topic",
    "is_lossless_in_sbe",
    "is_prefix_of_bars",
    "is_refused_subscription",
    "is_unstamped",
    "is_uuid_text",
    "market_topic",
    "outcome_topic",
    "parse_feed_subscription",
    "parse_holder_topic",
    "parse_market_topic",
    "probe_topic",
    "request_topic",
    "response_topic",
    "snapshot_topic",
    "split_feed",
    "statistics_topic",
    "trigger_topic",
    "without_broadcast_prefix",
]

TOPIC_BYTES_MAX = 200
HEARTBEAT = b"HEARTBEAT"
MANAGER_HEARTBEAT = b"HEARTBEAT:MANAGER"
METADATA_UPDATE = b"METADATA_UPDATE"
REFETCH_PREFIX = b"REFETCH:"
"""Prefix of the topic, followed by a ticker, on which a job sends the manager a Gap for trades that the log has lost.
"""
ANY_TICKER = "*"
"""The ticker under which the manager tells the bars job that somebody subscribes to bars by a prefix (spec 0010)."""
DEMAND_PREFIX = b"@"
SBE_DEMAND_PREFIX = b"@@"
"""The subscription prefix that requests a topic's broadcast in SBE (spec 0018)."""

SNAPSHOT_MARK = b"|snapshot:"
"""Marks the topics on which a newly joined client gets a feed's current value (spec 0032)."""
DEPTH_LEVELS = (5, 10, 25, 100)
DEPTH_INTERVALS_MS = (0, 100, 1000)

_DEPTHS = {f"depth:{levels}:{ms}": (levels, ms) for levels in DEPTH_LEVELS for ms in DEPTH_INTERVALS_MS}
_RESPONSE = b"RESPONSE:"
_HISTORY_READY = b"HISTORY_READY:"
_CEP = b"CEP:"
_PROBE = b"PROBE:"
_OUTCOME = b"OUTCOME:"
RING_TOPIC = b"RING:"
"""The topic that a gateway subscribes to so that publishers use its shared memory (spec 0013). Clients may not."""
_HOLDER = b"HOLDER:"
_INTERNAL = (_OUTCOME, RING_TOPIC, _HOLDER)
_DEMAND_KINDS = frozenset({*KINDS, "ohlc", "depth"})
_FORBIDDEN_FIRST_BYTES = b"\xff@"
_PRIVATE = (_RESPONSE, _HISTORY_READY, _CEP, _PROBE)
NOTIFICATION_PREFIXES = (_RESPONSE, _HISTORY_READY, _CEP, METADATA_UPDATE, MANAGER_HEARTBEAT)
"""Topics that the gateway always subscribes to upstream, so that a client's subscription is effective after one hop."""

_NEVER_BROADCAST = (*NOTIFICATION_PREFIXES, _PROBE, _OUTCOME, HEARTBEAT, DEMAND_PREFIX)

_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", re.ASCII)
_UUID_BYTES = re.compile(_UUID.pattern.encode())
_KINDS = (*KINDS, "ohlc", "market", "heartbeat")
_SBE_KINDS = (b"tick", b"ohlc", b"gap", b"heartbeat")


@dataclass(frozen=True, slots=True)
class MarketTopic:
    """``{ticker}|{kind}``, with the period for bars (``{ticker}|ohlc:60``).

    Attributes:
        depth: the levels and the interval in milliseconds of the kind ``depth``.
    """

    ticker: Ticker
    kind: str
    period_seconds: int | None = None
    depth: tuple[int, int] | None = None

    @property
    def feed(self) -> str:
        """The name of the feed that publishes this topic, or whose ticks it is derived from."""
        return feed_name(self.ticker, KINDS.get(self.kind, BOOK if self.depth else TICK).feed)

    def __str__(self) -> str:
        numbers = self.depth or ((self.period_seconds,) if self.period_seconds else ())
        return ":".join((f"{self.ticker}|{self.kind}", *map(str, numbers)))


@dataclass(frozen=True, slots=True)
class TriggerTopic:
    """``CEP:{trigger_id}``."""

    trigger_id: str
    kind: ClassVar[str] = "trigger"

    def __str__(self) -> str:
        return trigger_topic(self.trigger_id)


@dataclass(frozen=True, slots=True)
class StatisticsTopic:
    """``{exchange}|ticker24h``."""

    exchange: str

    @property
    def kind(self) -> str:
        """The kind of data on this topic."""
        return "ticker24h"

    def __str__(self) -> str:
        return statistics_topic(self.exchange)


def is_uuid_text(text: str) -> bool:
    """Return whether the text is a UUID in its 36-character lower-case form."""
    return _UUID.fullmatch(text) is not None


def is_prefix_of_bars(subscription: bytes) -> bool:
    """Return whether a subscription may match topics of bars although it names no period."""
    ticker, separator, kind = subscription.lstrip(DEMAND_PREFIX).partition(b"|")
    if separator:
        return b"ohlc:".startswith(kind)
    return ticker.isascii() and not ticker.startswith((*_NEVER_BROADCAST, *_INTERNAL))


def response_topic(client_id: str) -> str:
    """Topic of a client's notifications."""
    return f"RESPONSE:{client_id}"


def request_topic(request_id: str) -> str:
    """Topic of one request's notifications, used when no client_id was given."""
    return f"HISTORY_READY:{request_id}"


def trigger_topic(trigger_id: str) -> str:
    """Topic of a trigger's events."""
    return f"CEP:{trigger_id}"


def probe_topic(nonce: str) -> str:
    """Topic on which the gateway sends a probe back."""
    return f"PROBE:{nonce}"


def outcome_topic(job_id: str) -> str:
    """Topic on which a Spark job notifies the manager of a job's outcome; never published to clients."""
    return f"OUTCOME:{job_id}"


def market_topic(ticker: Ticker | str, kind: str, *, period_seconds: int | None = None) -> str:
    """Topic of market data."""
    return f"{ticker}|{kind}" + (f":{period_seconds}" if period_seconds else "")


def feed_name(ticker: Ticker | str, kind: str) -> str:
    """Return the name of a feed: ``TICKER|kind``, or the bare ticker for its ticks."""
    return str(ticker) if kind == TICK.name else f"{ticker}|{kind}"


def split_feed(feed: str) -> tuple[str, str]:
    """Return the ticker and the kind of a feed's name."""
    ticker, _, kind = feed.partition("|")
    return ticker, kind or TICK.name


def heartbeat_topic(feed: str) -> str:
    """Topic of a feed's heartbeats."""
    ticker, kind = split_feed(feed)
    return market_topic(ticker, "heartbeat" if kind == TICK.name else f"state:{kind}")


def snapshot_topic(feed: str, nonce: str) -> str:
    """Topic whose subscription asks for a feed's current value; ``nonce`` is a new UUID."""
    ticker, kind = split_feed(feed)
    return market_topic(ticker, f"snapshot:{kind}:{nonce}")


def feed_type_id(suffix: bytes) -> int | None:
    """Return the type id of a depth or snapshot topic, given the text after its ``|``; None for any other topic."""
    text = suffix.decode(errors="replace")
    name, _, nonce = text.removeprefix("snapshot:").partition(":")
    if text.startswith("snapshot:") and name in KINDS and KINDS[name].has_state and is_uuid_text(nonce):
        return KINDS[name].type_id
    return BOOK.type_id if text in _DEPTHS else None


def statistics_topic(exchange: str) -> str:
    """Topic of an exchange's 24 h statistics."""
    return f"{exchange}|ticker24h"


def parse_market_topic(text: str) -> MarketTopic:
    """Parse an exact market topic.

    Raises:
        PeerError: INVALID_TOPIC (or INVALID_TICKER, INVALID_PERIOD), with the expected form.
    """
    ticker_text, bar, kind_text = text.partition("|")
    kind, colon, period_text = kind_text.partition(":")
    if kind == "depth":
        if kind_text not in _DEPTHS:
            raise PeerError(
                f"expected TICKER|depth:LEVELS:MS with LEVELS in {DEPTH_LEVELS} and MS in {DEPTH_INTERVALS_MS}, "
                f"got {text[:200]!r}",
                code=ErrorCode.INVALID_TOPIC,
            )
        return MarketTopic(parse_ticker(ticker_text), kind, depth=_DEPTHS[kind_text])
    if not bar or kind not in _KINDS or (kind == "ohlc") != bool(colon):
        first, *others = (f"TICKER|{name}" for name in KINDS)
        raise PeerError(
            f"expected a topic {first}, TICKER|ohlc:SECONDS, {', '.join(others)} or TICKER|market, got {text[:200]!r}",
            code=ErrorCode.INVALID_TOPIC,
        )
    ticker = parse_ticker(ticker_text)
    if not colon:
        return MarketTopic(ticker, kind)
    if not period_text.isascii() or not period_text.isdigit() or period_text.startswith("0"):
        raise PeerError(f"expected whole seconds after ohlc:, got {period_text!r}", code=ErrorCode.INVALID_PERIOD)
    return MarketTopic(ticker, kind, check_period(int(period_text)))


def is_broadcast_topic(topic: bytes) -> bool:
    """Return whether a topic's messages may go into shared memory: market data only, nothing private."""
    return b"|" in topic and SNAPSHOT_MARK not in topic and not topic.startswith(_NEVER_BROADCAST)


def has_sbe_form(topic: bytes) -> bool:
    """Return whether the messages of a topic can be written in SBE."""
    return is_broadcast_topic(topic) and topic.rpartition(b"|")[2].partition(b":")[0] in _SBE_KINDS


def is_lossless_in_sbe(topic: bytes) -> bool:
    """Return whether SBE carries every field of a topic's messages; a heartbeat loses its lag and reason."""
    return has_sbe_form(topic) and not topic.endswith(b"|heartbeat")


def without_broadcast_prefix(subscription: bytes) -> bytes:
    """Return a subscription's topic without the broadcast prefix ``@`` or ``@@``."""
    prefix = SBE_DEMAND_PREFIX if subscription.startswith(SBE_DEMAND_PREFIX) else DEMAND_PREFIX
    return subscription.removeprefix(prefix)


def parse_feed_subscription(topic: bytes) -> MarketTopic | None:
    """Return the market topic of a subscription that keeps a feed running. Prefixes and private topics do not."""
    if b"|" not in topic:
        return None
    try:
        parsed = parse_market_topic(topic.decode())
    except PeerError, UnicodeDecodeError:
        return None
    # Accept only the canonical spelling, because nothing is published under an alias.
    return parsed if parsed.kind in _DEMAND_KINDS and str(parsed).encode() == topic else None


def holder_topic(mark: str, feed: str) -> bytes:
    """Return the topic that a gateway subscribes to at the manager to report that a user is using a feed."""
    return _HOLDER + f"{mark}:{feed}".encode()


def parse_holder_topic(topic: bytes) -> tuple[str, str] | None:
    """Return the user tag and the feed of a :func:`holder_topic`; None for any other topic."""
    if not topic.startswith(_HOLDER):
        return None
    mark, _, feed = topic.removeprefix(_HOLDER).decode(errors="replace").partition(":")
    return mark, feed


def is_refused_subscription(topic: bytes) -> bool:
    """Return whether a subscription would overhear private topics (or is not allowed at all).

    A subscription is refused if it is empty, begins with 0xFF, exceeds ``TOPIC_BYTES_MAX``, is a proper prefix of a
    private topic, begins like a private topic without ending in a UUID, or names an internal topic. The same rules
    apply after the broadcast prefixes ``@`` and ``@@``, where even a complete private topic is refused.
    """
    wanted = without_broadcast_prefix(topic)
    if (
        len(topic) > TOPIC_BYTES_MAX
        or not wanted
        or wanted[0] in _FORBIDDEN_FIRST_BYTES
        or wanted.startswith(_INTERNAL)
    ):
        return True
    for prefix in _PRIVATE:
        if prefix.startswith(wanted):
            return True
        if wanted.startswith(prefix):
            return wanted != topic or _UUID_BYTES.fullmatch(wanted[len(prefix) :]) is None
    return False


def is_unstamped(topic: bytes) -> bool:
    """Return whether messages of a topic carry no publish stamp (a counter for each request would grow for ever)."""
    return topic.startswith((_RESPONSE, _HISTORY_READY, _PROBE))
