"""The feed of a topic without trade ids: gaps, bars, markets. Loss is found by stamp."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from relay_client.engine.feeds.loss_tracker import FeedCounters, LossTracker
from relay_client.engine.feeds.rules import FeedRules, RepairQuestion
from relay_client.engine.feeds.sequences import Arrival, SequenceLedger, Stream

__all__ = ["PlainFeed"]

_HEARTBEAT_WAIT_NS = 2_500_000_000
_NUMBERS_MAX = 2_000


class PlainFeed:
    """State of one topic of one subscription.

    Args:
        topic: exact.
        rules: bounds; a topic that cannot be replayed comes with ``is_repairing`` off.
        out: events are appended.
        counters: shared by the subscription's feeds.
        deliver: called with each message that is not a repeat, and the time.
    """

    def __init__(
        self,
        topic: str,
        *,
        rules: FeedRules,
        out: list[object],
        counters: FeedCounters,
        deliver: Callable[[Any, int], None],
    ) -> None:
        self.topic = topic
        self._deliver = deliver
        self._counters = counters
        self._ledger = SequenceLedger()
        self._announcing_epoch = 0
        self._epochs_by_number: dict[int, int] = {}
        self._reached = 0, 0
        """The epoch of the latest attempt, and the number of its last message."""
        self.is_stale = True
        """Whether a newer message than the last delivered one may have been published."""
        self._losses = LossTracker(topic, rules=rules, ledger=self._ledger, ids=None, counters=counters, out=out)

    @property
    def is_busy(self) -> bool:
        """Whether it needs timer calls now."""
        return bool(self._losses)

    def take(self, message: Any, now_ns: int) -> None:
        """Take a published message."""
        epoch, number = self._reached
        is_passed = message.stamp.publisher_epoch != epoch and 0 < getattr(message, "number", 0) <= number
        # An ingestor that was paused or cut off may go on beside its successor.
        if is_passed and not self.is_stale and self._ledger.stream(message.stamp.publisher_epoch) is not None:
            self._counters.repeated += 1
        else:
            self._take(message, now_ns)

    def _take(self, message: Any, now_ns: int) -> None:
        epoch = message.stamp.publisher_epoch
        sequence = message.stamp.topic_sequence
        if epoch:
            before = self._ledger.current
            known = self._ledger.stream(epoch)
            first = known.next if known is not None else 0
            arrival = self._ledger.take(epoch, sequence)
            if arrival is Arrival.REPEAT:
                self._counters.repeated += 1
                return
            if arrival is Arrival.FOUND:
                self._counters.lost -= 1
            elif arrival is Arrival.JUMP:
                self._losses.open_sequences(epoch, (first, sequence - 1), between=(None, None), now_ns=now_ns)
            elif arrival is Arrival.NEW_EPOCH and before is not None:
                self._probe(before, now_ns)
        if self._is_repeated(getattr(message, "number", 0), epoch) and not self.is_stale:
            self._counters.repeated += 1
            return
        self.is_stale = False
        self._deliver(message, now_ns)

    def take_current(self, message: Any, now_ns: int) -> None:
        """Take the publisher's last message, unless a published one has come meanwhile."""
        if self.is_stale:
            self.is_stale = False
            self.take(message, now_ns)

    def on_in_force(self, now_ns: int, *, was_cut: bool) -> None:
        """The subscription is in force (again)."""
        if was_cut:
            self.is_stale = True
            self._losses.on_resync(now_ns)
        if was_cut and (stream := self._ledger.current) is not None:
            # A probe reads every tick of its time in the log, so the next heartbeat gets the chance to answer it.
            self._probe(stream, now_ns + (_HEARTBEAT_WAIT_NS if stream.epoch == self._announcing_epoch else 0))

    def on_last_stamp(self, epoch: int, sequence: int, now_ns: int) -> None:
        """Take the stamp of the publisher's last message, as a heartbeat names it."""
        if (stream := self._ledger.stream(epoch)) is None:
            return
        self._announcing_epoch = epoch
        self._losses.end_probe(epoch)
        if (first := stream.next) <= sequence:
            stream.missing.add_span(first, sequence)
            stream.next = sequence + 1
            self._losses.open_sequences(epoch, (first, sequence), between=(None, None), now_ns=now_ns)

    def on_reached(self, epoch: int, number: int) -> None:
        """Take the number of the last message that the feed's latest attempt has published."""
        self._reached = epoch, number

    def on_heartbeat(self, published_ns: int) -> None:
        """Note a heartbeat of the topic's publisher."""
        self._losses.on_heartbeat(published_ns)

    def on_relay_away(self) -> None:
        """The relay is silent."""
        self._losses.is_away = True

    def next_question(self, now_ns: int) -> RepairQuestion | None:
        """Return a replay to ask for now."""
        return self._losses.next_question(now_ns)

    def on_records(self, question: RepairQuestion, messages: Sequence[Any], next_from: int, now_ns: int) -> None:
        """Take the answer to a question."""
        del question
        for message in messages:
            self._take(message, now_ns)
        self._losses.on_answer(next_from, now_ns)

    def on_failed(self, question: RepairQuestion, text: str, now_ns: int, *, is_final: bool) -> None:
        """A question was refused for good, or not answered in time."""
        del question
        self._losses.on_failed(text, now_ns, is_final=is_final)

    def on_timer(self, now_ns: int) -> None:
        """Do what is due."""
        self._losses.sweep(now_ns)

    def _is_repeated(self, number: int, epoch: int) -> bool:
        """A standby that takes over publishes its predecessor's last messages again, under the same numbers."""
        if not number or not epoch:
            return False
        if len(self._epochs_by_number) >= 2 * _NUMBERS_MAX:
            self._epochs_by_number = dict(list(self._epochs_by_number.items())[-_NUMBERS_MAX:])
        return self._epochs_by_number.setdefault(number, epoch) != epoch

    def _probe(self, stream: Stream, now_ns: int) -> None:
        self._losses.probe(stream.epoch, stream.next, now_ns=now_ns)
