"""The checked arguments of ``subscribe``."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Literal

from relay.errors import PeerError, SettingsError
from relay.model.kinds.feeds import feed_fault
from relay.model.kinds.registry import kind_name
from relay.model.periods import BARS_MAX, MILLISECOND_NS, SECOND_NS, align_down_ns, check_bar_count, parse_period
from relay.model.tickers import check_exchange
from relay.model.times import TIME_NS_MIN
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import MarketTopic, StatisticsTopic, parse_market_topic, split_feed
from relay_client.common.arguments import check_choice, flag, items, upper_case, whole
from relay_client.common.arguments import text as checked_text
from relay_client.common.settings import ClientSettings
from relay_client.common.times import TimeLike, parse_time_ns
from relay_client.connection.buffer import BufferPolicy
from relay_client.engine.feeds.book_feed import BookDeliveryOptions
from relay_client.engine.feeds.rules import FeedRules
from relay_client.live.item_types import check_item_type

__all__ = [
    "BUFFER_MAX",
    "LiveTopic",
    "NumberKind",
    "Order",
    "Policy",
    "SubscriptionPlan",
    "TopicsLike",
    "books_plan",
    "new_plan",
    "parse_topics",
    "plan_with_topics",
]

BUFFER_MAX = 100_000
_BUFFER_LIMIT = 100_000_000
_TOPICS_MAX = 100_000

TopicsLike = str | Iterable[str]
LiveTopic = MarketTopic | StatisticsTopic
Order = Literal["arrival", "strict"]
NumberKind = Literal["decimal", "scaled"]
Policy = Literal["drop_oldest", "drop_newest", "raise"]


@dataclass(frozen=True, slots=True)
class SubscriptionPlan:
    """The validated arguments of ``subscribe``."""

    topics: tuple[LiveTopic, ...]
    start_ns: int | None
    is_strict: bool
    is_scaled: bool
    buffer_max: int
    policy: BufferPolicy
    is_conflating: bool
    rules: FeedRules
    warmup: int = 0
    shape: BookDeliveryOptions | None = None
    of: type | None = None

    @property
    def default_kind(self) -> str:
        """The data kind of a topic that is given as a bare ticker."""
        return "tick" if self.shape is None else "book"

    def first_bar_ns(self, period_seconds: int, now_ns: int) -> int | None:
        """Return the start of the past bars to deliver first, or None."""
        if not self.warmup:
            return self.start_ns
        return max(TIME_NS_MIN, align_down_ns(now_ns, period_seconds) - self.warmup * period_seconds * SECOND_NS)

    @property
    def tickers(self) -> list[str]:
        """The distinct tickers of the topics."""
        return list(dict.fromkeys(str(topic.ticker) for topic in self.topics if isinstance(topic, MarketTopic)))

    @property
    def kinds(self) -> dict[str, list[str]]:
        """The kinds of the feeds that each ticker needs."""
        found: dict[str, list[str]] = {}
        for topic in self.topics:
            if isinstance(topic, MarketTopic):
                found.setdefault(str(topic.ticker), []).append(split_feed(topic.feed)[1])
        return found

    @property
    def exchanges(self) -> list[str]:
        """Exchanges whose statistics are asked for."""
        return [topic.exchange for topic in self.topics if isinstance(topic, StatisticsTopic)]


def new_plan(
    topics: TopicsLike,
    *,
    start: TimeLike | None,
    order: Order,
    numbers: NumberKind,
    buffer_max: int,
    policy: Policy,
    conflate: bool,
    repair: bool,
    settings: ClientSettings,
    warmup: int | None = None,
    of: type | None = None,
) -> SubscriptionPlan:
    """Validate the arguments of ``subscribe``, and return them as a plan.

    Raises:
        SettingsError: with the code of the argument that is wrong.
    """
    check_choice("order", order, ("arrival", "strict"))
    check_choice("numbers", numbers, ("decimal", "scaled"))
    check_choice("policy", policy, tuple(BufferPolicy))
    buffer_max = whole("buffer_max", buffer_max, low=1, high=_BUFFER_LIMIT)
    conflate = flag("conflate", conflate)
    repair = flag("repair", repair)
    if conflate and (start is not None or order == "strict"):
        raise SettingsError("expected conflate without start and strict order: it keeps only the newest of each topic")
    rules = FeedRules(
        repair_ns=settings.repair_timeout_ms * MILLISECOND_NS,
        order_wait_ns=settings.order_wait_ms * MILLISECOND_NS,
        silence_ns=settings.feed_silence_ms * MILLISECOND_NS,
        # Conflated feeds are not repaired, since only their newest value matters.
        is_repairing=repair and not conflate and settings.repair_timeout_ms > 0,
    )
    plan = SubscriptionPlan(
        topics=(),
        start_ns=None,
        is_strict=order == "strict",
        is_scaled=numbers == "scaled",
        buffer_max=buffer_max,
        policy=BufferPolicy(policy),
        is_conflating=conflate,
        rules=rules,
        of=of,
    )
    return plan_with_topics(topics, start=start, like=plan, warmup=warmup)


def books_plan(tickers: TopicsLike, *, depth: int, conflate: bool, settings: ClientSettings) -> SubscriptionPlan:
    """Validate the arguments of ``books``, and return them as a plan."""
    plan = new_plan(
        tickers,
        start=None,
        order="arrival",
        numbers="decimal",
        buffer_max=BUFFER_MAX,
        policy="drop_oldest",
        conflate=False,
        repair=False,
        settings=settings,
    )
    shape = BookDeliveryOptions(depth, flag("conflate", conflate))
    return plan_with_topics(tickers, start=None, like=replace(plan, is_conflating=conflate, shape=shape))


def plan_with_topics(
    topics: TopicsLike, *, start: TimeLike | None, like: SubscriptionPlan, warmup: int | None = None
) -> SubscriptionPlan:
    """Return a copy of the plan ``like`` with other topics and another start.

    Raises:
        SettingsError: a topic cannot be subscribed, or not from ``start``.
    """
    parsed = parse_topics(topics, like.default_kind)
    if like.of is not None:
        check_item_type(like.of, parsed)
    for topic in parsed:
        if isinstance(topic, MarketTopic) and (fault := feed_fault(str(topic.ticker), topic.kind)):
            raise SettingsError(fault, code=ErrorCode.INVALID_TOPIC)
    if like.is_conflating and like.shape is None and any(topic.kind == "book" for topic in parsed):
        raise SettingsError(
            "expected conflate without TICKER|book, whose updates are all needed; client.books() gives the newest book",
            code=ErrorCode.INVALID_TOPIC,
        )
    like = replace(like, warmup=0 if warmup is None else _checked_warmup(warmup, parsed, start, like))
    if start is None:
        return replace(like, topics=parsed, start_ns=None)
    start_ns = parse_time_ns(start, what="start")
    if start_ns > time.time_ns():
        raise SettingsError("expected a start in the past, got one in the future", code=ErrorCode.INVALID_TIME)
    other = next((topic for topic in parsed if topic.kind not in ("tick", "ohlc")), None)
    if other is not None or like.is_conflating:
        raise SettingsError(
            f"expected start with topics of ticks or bars, got {other}"
            if other is not None
            else "expected conflate without start: it keeps only the newest of each topic",
            code=ErrorCode.INVALID_TOPIC,
        )
    try:
        for topic in (topic for topic in parsed if isinstance(topic, MarketTopic) and topic.period_seconds):
            check_bar_count(start_ns, time.time_ns(), topic.period_seconds or 0)
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error
    return replace(like, topics=parsed, start_ns=start_ns)


def _checked_warmup(warmup: int, topics: tuple[LiveTopic, ...], start: TimeLike | None, like: SubscriptionPlan) -> int:
    if start is not None or like.is_conflating:
        raise SettingsError("expected warmup without start and conflate; leave one out", code=ErrorCode.INVALID_RANGE)
    if all(topic.kind != "ohlc" for topic in topics):
        text = f"expected warmup with a topic of bars, such as TICKER|ohlc:1m, got {topics[0]}; ticks take start"
        raise SettingsError(text, code=ErrorCode.INVALID_TOPIC)
    return whole("warmup", warmup, low=0, high=BARS_MAX, code=ErrorCode.INVALID_LIMIT)


def parse_topics(topics: TopicsLike, bare_kind: str = "tick") -> tuple[LiveTopic, ...]:
    """Return topics, each once; a bare ticker means its ticks.

    Raises:
        SettingsError: INVALID_TOPIC, or what is wrong with the ticker.
    """
    given = [topics] if isinstance(topics, str) else items("topics", topics, code=ErrorCode.INVALID_TOPIC)
    texts = [checked_text("a topic", item, code=ErrorCode.INVALID_TOPIC) for item in given]
    if not 1 <= len(texts) <= _TOPICS_MAX:
        raise SettingsError(f"expected 1 to {_TOPICS_MAX} topics, got {len(texts)}", code=ErrorCode.INVALID_TOPIC)
    parsed: dict[str, LiveTopic] = {}
    for text in texts:
        try:
            topic = _parse_topic(text, bare_kind)
        except PeerError as error:
            raise SettingsError(str(error), code=error.code) from error
        if topic.kind == "heartbeat":
            raise SettingsError(
                f"expected a topic of data, got {text!r}; heartbeats arrive automatically, as StateChanged events",
                code=ErrorCode.INVALID_TOPIC,
            )
        parsed[str(topic)] = topic
    return tuple(parsed.values())


def _parse_topic(text: str, bare_kind: str) -> LiveTopic:
    name, bar, typed = text.partition("|")
    word, colon, rest = typed.partition(":")
    kind = kind_name(word) + colon + rest
    if kind == "ticker24h":
        return StatisticsTopic(check_exchange(upper_case(name)))
    if kind.startswith("ohlc:") and not kind[-1].isdigit():
        kind = f"ohlc:{parse_period(kind.removeprefix('ohlc:'))}"
    return parse_market_topic(f"{upper_case(name)}|{kind if bar else bare_kind}")
