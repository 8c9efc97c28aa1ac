"""The matcher's input and output types. Times are nanoseconds since the epoch; numbers are scaled integers."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from enum import IntEnum, StrEnum
from typing import NamedTuple

from relay.model.periods import MILLISECOND_NS, SECOND_NS
from relay.protocol.v1 import trigger_pb2

__all__ = [
    "RESTART_AMOUNT",
    "BarEvent",
    "EndReason",
    "Event",
    "EventKind",
    "MatchItem",
    "MatchedStep",
    "MatcherOutput",
    "MatcherRules",
    "SourceWatermark",
    "TickEvent",
    "TriggerDefinition",
    "TriggerEnd",
    "TriggerMatch",
    "match_id",
]


RESTART_AMOUNT = -1
"""The amount of a series' value that is not compared with the one before, and so crosses no level."""


class TickEvent(NamedTuple):
    """A trade. The ticks of one ticker sort by (time, trade number, log offset).

    Attributes:
        number: the exchange's trade id.
        price, amount: in units of ``10^-price_decimals`` and ``10^-amount_decimals``.
        offset: the trade's offset in its log partition.
    """

    ticker: str
    time_ns: int
    number: int
    price: int
    price_decimals: int
    amount: int
    amount_decimals: int
    offset: int


class BarEvent(NamedTuple):
    """A final bar. Its event time is the bar's end.

    Attributes:
        open, high, low, close: in units of ``10^-price_decimals``.
        volume: in units of ``10^-volume_decimals``; None when it is not known.
        trades: None when it is not known.
        revision: the highest revision that arrives before the bar is evaluated is used; later ones are ignored.
    """

    ticker: str
    period_seconds: int
    start_ns: int
    open: int
    high: int
    low: int
    close: int
    price_decimals: int
    volume: int | None
    volume_decimals: int
    trades: int | None
    revision: int

    @property
    def time_ns(self) -> int:
        """End of the bar."""
        return self.start_ns + self.period_seconds * SECOND_NS


class SourceWatermark(NamedTuple):
    """A watermark: all of a ticker's events before ``reached_ns`` have arrived or are declared missing.

    Attributes:
        period_seconds: None for all the ticker's events, 0 for its ticks only, else for its bars of that period.
    """

    ticker: str
    reached_ns: int
    period_seconds: int | None = None


Event = TickEvent | BarEvent | SourceWatermark


class EventKind(IntEnum):
    """The kind of an event. At equal times, silences sort first, then bars, then ticks."""

    SILENCE = 0
    BAR = 1
    TICK = 2


class MatchItem(NamedTuple):
    """A tick, bar or silence as it is delivered to triggers. Items sort in evaluation order.

    Attributes:
        number: a tick's trade number, a bar's period in seconds, a silence's duration in ns.
        price, volume: a tick's price and amount, or a bar's close and volume.
        ordinal: its position among the events of its source, from 1.
    """

    time_ns: int
    kind: int
    ticker: str
    number: int
    price: int | None = None
    price_decimals: int = 0
    volume: int | None = None
    volume_decimals: int = 0
    ordinal: int = 0

    @property
    def identity(self) -> str:
        """A key that is the same when the event is replayed."""
        if self.kind == EventKind.TICK:
            return f"{self.ticker}|tick|{self.number}"
        return f"{self.ticker}|{'bar' if self.kind == EventKind.BAR else 'silence'}|{self.number}|{self.time_ns}"


class MatchedStep(NamedTuple):
    """An event of a match and the number of its step."""

    step: int
    item: MatchItem


class TriggerMatch(NamedTuple):
    """One firing of a trigger, with the events that matched.

    Attributes:
        fired_at_ns: time of the event, or of the end of the window, that completed the match.
        matched: the events, in order.
        match_id: the same for the same trigger and events, so that a repeat can be dropped.
        is_late: the match lies in a gap of the feed, or was delayed until that gap was closed.
    """

    trigger_id: str
    fired_at_ns: int
    matched: tuple[MatchedStep, ...]
    match_id: str
    is_late: bool = False


class EndReason(StrEnum):
    """Why a trigger is over."""

    ONE_SHOT = "one_shot"
    EXPIRED = "expired"


class TriggerEnd(NamedTuple):
    """The notice that a trigger has ended and is no longer evaluated."""

    trigger_id: str
    reason: EndReason


MatcherOutput = TriggerMatch | TriggerEnd


class TriggerDefinition(NamedTuple):
    """A registered trigger.

    Attributes:
        pattern: serialised ``Pattern``.
        since_ns: the trigger ignores events before this time.
        cooldown_ns: the least time between two trigger events; 0 for none.
        expires_ns: the trigger ignores events from this time on; 0 if it never expires.
    """

    trigger_id: str
    pattern: bytes
    since_ns: int
    cooldown_ns: int = 0
    one_shot: bool = False
    expires_ns: int = 0

    @classmethod
    def of(cls, request: trigger_pb2.CEPTriggerRequest, *, since_ns: int) -> TriggerDefinition:
        """Return the trigger of a registration."""
        return cls(
            request.trigger_id,
            request.pattern.SerializeToString(deterministic=True),
            since_ns,
            request.cooldown_ms * MILLISECOND_NS,
            request.one_shot,
            request.expires_at,
        )


class MatcherRules(NamedTuple):
    """The time and memory limits of the matcher.

    Attributes:
        lateness_ns: an event is evaluated once its source's watermark is this far past it.
        hold_ns: a trigger stops waiting for a source whose watermark is this far behind another's.
        waiting_max: buffered events of one source; above it, the oldest are evaluated without the watermark.
        queue_max: the most events that one multi-source trigger queues; beyond that, it stops waiting for the oldest.
        buffered_max: hits that all triggers buffer; above it, the largest buffers stop waiting.
        event_times_max: the most event times kept for one source; beyond that, triggers stop waiting for the oldest.
        partials_max: the most partial matches of one trigger; beyond that, the oldest is dropped.
        all_partials_max: the most partial matches of all triggers together; beyond that, the triggers with the most
            lose their older half.
        window_ticks_max: the most ticks in one ticker's look-back window; beyond that, the oldest are dropped early.
        spans_max: the most ranges of trade numbers that are kept to detect duplicates.
        ended_max: the most ids of ended triggers that are remembered.
    """

    lateness_ns: int = 2 * SECOND_NS
    hold_ns: int = 300 * SECOND_NS
    waiting_max: int = 200_000
    queue_max: int = 20_000
    buffered_max: int = 500_000
    event_times_max: int = 200_000
    partials_max: int = 256
    all_partials_max: int = 1_000_000
    window_ticks_max: int = 200_000
    spans_max: int = 1_000
    ended_max: int = 100_000


def match_id(trigger_id: str, matched: Sequence[MatchedStep]) -> str:
    """Return 32 hexadecimal digits that identify the events that a trigger fired on."""
    parts = [trigger_id, *(f"{step}|{item.identity}" for step, item in matched)]
    return hashlib.blake2b("\n".join(parts).encode(), digest_size=16).hexdigest()
