"""Receives the firings of triggers, drops repeats and repairs losses."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any

from relay.protocol.topics import TriggerTopic
from relay.protocol.v1 import trigger_pb2
from relay_client.common.times import from_ns
from relay_client.engine.feeds.rules import RepairRequest
from relay_client.engine.feeds.time_repair import TimeRepair

__all__ = ["MatchedEvent", "TriggerEvent", "TriggerFeed", "TriggerGroup", "TriggerLoss"]

_SEEN_MAX = 10_000
"""How many firings of each trigger are remembered to detect duplicates."""
_REPAIR_MARGIN_NS = 120_000_000_000
"""How far before the latest firing a repair starts, to allow for clock differences."""


@dataclass(frozen=True, slots=True)
class MatchedEvent:
    """One event of a match. A tick has ``trade_id``, a bar ``period_seconds``, a silence neither.

    Attributes:
        step: number of the step that it matched, from 0.
        time_ns: exchange time, or a bar's end.
        price: a tick's price or a bar's close; otherwise None.
        volume: a tick's amount or a bar's volume; None if unknown.
        series: such as ``mid``, if ``price`` is the value of one.
    """

    step: int
    ticker: str
    time_ns: int
    price: Decimal | None
    volume: Decimal | None
    trade_id: str | None
    period_seconds: int | None
    series: str | None = None

    @property
    def time(self) -> datetime:
        """Exchange time, at microsecond resolution."""
        return from_ns(self.time_ns)


@dataclass(frozen=True, slots=True)
class TriggerEvent:
    """A trigger has fired.

    Attributes:
        match_id: the same for the same trigger and matched events, also after a restart.
        fired_at_ns: exchange time of what completed the match.
        ticker: of the last matched event.
        matched: the events, in order.
        is_replayed: it was read from the log, not received live.
        is_late: it lies in a gap of the feed, or was held back until that gap was closed. The market has moved on.
    """

    trigger_id: str
    match_id: str
    fired_at_ns: int
    ticker: str
    matched: tuple[MatchedEvent, ...]
    is_replayed: bool = False
    is_late: bool = False

    @property
    def fired_at(self) -> datetime:
        """Exchange time of what completed the match, at microsecond resolution."""
        return from_ns(self.fired_at_ns)

    @classmethod
    def of(cls, message: trigger_pb2.CEPTriggerEvent, *, is_replayed: bool) -> TriggerEvent:
        """Convert a protobuf message.

        Raises:
            ArithmeticError: a number is invalid.
        """
        return cls(
            trigger_id=message.trigger_id,
            match_id=message.match_id,
            fired_at_ns=message.fired_at,
            ticker=message.ticker,
            matched=tuple(map(_matched_event, message.matched)),
            is_replayed=is_replayed,
            is_late=message.is_late,
        )


@dataclass(frozen=True, slots=True)
class TriggerLoss:
    """A trigger's events since some time may be missing, because the log could not be read; see ``text``."""

    trigger_id: str
    since_ns: int
    text: str


class TriggerFeed:
    """State of one trigger of one subscription.

    Args:
        since_ns: firings from this time on are wanted (exchange time).
        is_history: also deliver the firings that are already in the log.
        out: the list that events are appended to.
    """

    def __init__(self, trigger_id: str, *, since_ns: int, is_history: bool, out: list[Any]) -> None:
        self._trigger_id = trigger_id
        self._since_ns = since_ns
        self._out = out
        self._seen: OrderedDict[str, None] = OrderedDict()
        self._epoch = self._sequence = 0
        self._repair = TimeRepair(str(TriggerTopic(trigger_id)), since_ns=since_ns if is_history else None)
        self.repeated = 0

    @property
    def is_busy(self) -> bool:
        """Whether a repair request is waiting to be sent."""
        return self._repair.is_busy

    def take(self, message: trigger_pb2.CEPTriggerEvent, now_ns: int) -> None:
        """Deliver a published firing. A sequence jump or a new publisher starts a repair."""
        epoch = message.stamp.publisher_epoch
        sequence = message.stamp.topic_sequence
        is_next = not self._epoch or (epoch == self._epoch and sequence <= self._sequence + 1)
        if epoch and not is_next:
            self._repair.schedule_repair_from(self._since_ns, now_ns)
        if epoch:
            self._sequence = max(self._sequence, sequence) if epoch == self._epoch else sequence
            self._epoch = epoch
        self.deliver(TriggerEvent.of(message, is_replayed=False))

    def deliver(self, event: TriggerEvent) -> None:
        """Append a live or repaired firing to the output, unless it is a duplicate."""
        if event.trigger_id != self._trigger_id or event.match_id in self._seen:
            self.repeated += 1
            return
        self._seen[event.match_id] = None
        if len(self._seen) > _SEEN_MAX:
            self._seen.popitem(last=False)
        self._since_ns = max(self._since_ns, event.fired_at_ns - _REPAIR_MARGIN_NS)
        self._out.append(event)

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        """Resume repairs once the subscription is confirmed. After a disconnect, fetch the missed firings."""
        self._repair.on_subscribed()
        if was_interrupted:
            self._repair.schedule_repair_from(self._since_ns, now_ns)

    def on_relay_away(self) -> None:
        """Pause repairs while the gateway is unreachable."""
        self._repair.on_relay_away()

    def next_request(self, now_ns: int) -> RepairRequest | None:
        """Return the repair request to send now, if any."""
        return self._repair.next_request(now_ns)

    def on_records(self, request: RepairRequest, messages: Sequence[Any], next_from: int, now_ns: int) -> None:
        """Deliver the firings that a repair request has returned."""
        for message in messages:
            self.deliver(TriggerEvent.of(message, is_replayed=True))
        self._repair.on_answer(request, next_from, now_ns)

    def on_failed(self, request: RepairRequest, text: str, now_ns: int, *, is_final: bool) -> None:
        """Retry a repair request that timed out. Report a ``TriggerLoss`` if it was refused or keeps failing."""
        if self._repair.on_failed(request, now_ns, is_final=is_final):
            self._out.append(TriggerLoss(self._trigger_id, request.first, text))


class TriggerGroup:
    """The triggers of one subscription; called by one thread.

    Args:
        began_ns: wall time of its start.
        unread_firings: the unread firings of earlier subscriptions, by trigger id.

    Attributes:
        out: firings and losses, in order; the caller clears the list.
        handlers: by wire topic, the function to call with each message and the time.
    """

    def __init__(self, *, began_ns: int, unread_firings: dict[str, Callable[[], Iterable[Any]]] | None = None) -> None:
        self._began_ns = began_ns
        self._unread_firings = unread_firings or {}
        self._feeds: dict[bytes, TriggerFeed] = {}
        self.out: list[Any] = []
        self.handlers: dict[bytes, Callable[[Any, int], None]] = {}
        self.is_busy = True

    def add(self, topic: TriggerTopic, *, start_ns: int | None, now_ns: int) -> list[bytes]:
        """Add a trigger's topic; return the wire topics to subscribe."""
        del now_ns
        name = str(topic).encode()
        since_ns = self._began_ns - _REPAIR_MARGIN_NS if start_ns is None else start_ns
        feed = TriggerFeed(topic.trigger_id, since_ns=since_ns, is_history=start_ns is not None, out=self.out)
        self._feeds[name] = feed
        self.handlers[name] = feed.take
        for item in self._unread_firings.pop(topic.trigger_id, tuple)():
            if isinstance(item, TriggerEvent):
                feed.deliver(item)
            else:
                self.out.append(item)
        return [name]

    def remove(self, topic: TriggerTopic) -> list[bytes]:
        """Remove a trigger's topic; return the wire topics to unsubscribe."""
        name = str(topic).encode()
        self.handlers.pop(name, None)
        return [name] if self._feeds.pop(name, None) is not None else []

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        """Notify each trigger's feed that the gateway has confirmed the subscriptions."""
        for feed in self._feeds.values():
            feed.on_subscribed(now_ns, was_interrupted=was_interrupted)

    def on_relay_away(self) -> None:
        """Pause repairs while the gateway is unreachable."""
        for feed in self._feeds.values():
            feed.on_relay_away()

    def on_timer(self, now_ns: int) -> None:
        """Do nothing: triggers have no timeouts apart from those of their repair requests."""

    def due_repairs(self, now_ns: int) -> Iterable[tuple[TriggerFeed, RepairRequest]]:
        """Yield the repair requests to send now, each with its feed."""
        for feed in self._feeds.values():
            if feed.is_busy and (request := feed.next_request(now_ns)) is not None:
                yield feed, request


def _matched_event(event: trigger_pb2.MatchedEvent) -> MatchedEvent:
    return MatchedEvent(
        step=event.step,
        ticker=event.ticker,
        time_ns=event.timestamp,
        price=Decimal(event.price) if event.HasField("price") else None,
        volume=Decimal(event.volume) if event.HasField("volume") else None,
        trade_id=event.trade_id if event.HasField("trade_id") else None,
        period_seconds=event.period_seconds if event.HasField("period_seconds") else None,
        series=event.series or None,
    )
