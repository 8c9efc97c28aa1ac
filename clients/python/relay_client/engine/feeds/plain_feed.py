"""The feed of a topic without trade ids: gaps, bars, markets. Loss is found by stamp."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from relay_client.engine.feeds.loss_tracker import FeedCounters, LossTracker
from relay_client.engine.feeds.rules import FeedRules, RepairRequest
from relay_client.engine.feeds.sequences import ArrivalOrder, SequenceLedger, Stream

__all__ = ["PlainFeed"]

_HEARTBEAT_WAIT_NS = 2_500_000_000
_NUMBERS_MAX = 2_000


class PlainFeed:
    """State of one topic of one subscription.

    Args:
        topic: the full wire topic.
        rules: timeouts and limits. ``is_repairing`` is off for a topic that cannot be repaired from the log.
        out: the list that events are appended to.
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
        self._last_published = 0, 0
        """The epoch of the latest attempt, and the number of its last message."""
        self.is_stale = True
        """Whether a newer message than the last delivered one may have been published."""
        self._losses = LossTracker(topic, rules=rules, ledger=self._ledger, ids=None, counters=counters, out=out)

    @property
    def is_busy(self) -> bool:
        """Whether a repair is pending, so that the feed needs timer calls."""
        return bool(self._losses)

    def take(self, message: Any, now_ns: int) -> None:
        """Deliver a published message unless it is a duplicate. A sequence jump starts a repair."""
        epoch, number = self._last_published
        is_passed = message.stamp.publisher_epoch != epoch and 0 < getattr(message, "number", 0) <= number
        # Drop duplicates from an ingestor that was paused or cut off, and now publishes alongside its successor.
        if is_passed and not self.is_stale and self._ledger.stream(message.stamp.publisher_epoch) is not None:
            self._counters.repeated += 1
        else:
            self._check_and_deliver(message, now_ns)

    def _check_and_deliver(self, message: Any, now_ns: int) -> None:
        epoch = message.stamp.publisher_epoch
        sequence = message.stamp.topic_sequence
        if epoch:
            before = self._ledger.current
            known = self._ledger.stream(epoch)
            first = known.next if known is not None else 0
            arrival = self._ledger.take(epoch, sequence)
            if arrival is ArrivalOrder.REPEAT:
                self._counters.repeated += 1
                return
            if arrival is ArrivalOrder.FOUND:
                self._counters.lost -= 1
            elif arrival is ArrivalOrder.JUMP:
                self._losses.start_sequence_repair(epoch, (first, sequence - 1), between=(None, None), now_ns=now_ns)
            elif arrival is ArrivalOrder.NEW_EPOCH and before is not None:
                self._probe_for_tail_loss(before, now_ns)
        if self._is_repeated(getattr(message, "number", 0), epoch) and not self.is_stale:
            self._counters.repeated += 1
            return
        self.is_stale = False
        self._deliver(message, now_ns)

    def deliver_current_value(self, message: Any, now_ns: int) -> None:
        """Deliver the current value from a snapshot request, unless a live message has arrived meanwhile."""
        if self.is_stale:
            self.is_stale = False
            self.take(message, now_ns)

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        """Check for lost messages if the subscription has been confirmed after a disconnect."""
        if was_interrupted:
            self.is_stale = True
            self._losses.on_resync(now_ns)
        if was_interrupted and (stream := self._ledger.current) is not None:
            # Wait for a heartbeat if it can reveal the loss, since checking the log reads every tick of that time.
            self._probe_for_tail_loss(
                stream, now_ns + (_HEARTBEAT_WAIT_NS if stream.epoch == self._announcing_epoch else 0)
            )

    def on_last_stamp(self, epoch: int, sequence: int, now_ns: int) -> None:
        """Start a repair if a heartbeat shows that the publisher's last message has not arrived."""
        if (stream := self._ledger.stream(epoch)) is None:
            return
        self._announcing_epoch = epoch
        self._losses.end_probe(epoch)
        if (first := stream.next) <= sequence:
            stream.missing.add_span(first, sequence)
            stream.next = sequence + 1
            self._losses.start_sequence_repair(epoch, (first, sequence), between=(None, None), now_ns=now_ns)

    def on_last_number(self, epoch: int, number: int) -> None:
        """Record the number of the last message that the feed's latest attempt has published."""
        self._last_published = epoch, number

    def on_heartbeat(self, published_ns: int) -> None:
        """Note a heartbeat of the topic's publisher."""
        self._losses.on_heartbeat(published_ns)

    def on_relay_away(self) -> None:
        """Pause repairs while the gateway is unreachable."""
        self._losses.is_away = True

    def next_request(self, now_ns: int) -> RepairRequest | None:
        """Return the repair request to send now, if any."""
        return self._losses.next_request(now_ns)

    def on_records(self, request: RepairRequest, messages: Sequence[Any], next_from: int, now_ns: int) -> None:
        """Deliver the messages that a repair request has returned."""
        del request
        for message in messages:
            self._check_and_deliver(message, now_ns)
        self._losses.on_answer(next_from, now_ns)

    def on_failed(self, request: RepairRequest, text: str, now_ns: int, *, is_final: bool) -> None:
        """Retry a repair request that timed out, or report the loss if it was refused permanently."""
        del request
        self._losses.on_failed(text, now_ns, is_final=is_final)

    def on_timer(self, now_ns: int) -> None:
        """Finish completed repairs, and report those that have timed out."""
        self._losses.sweep(now_ns)

    def _is_repeated(self, number: int, epoch: int) -> bool:
        """Return whether another publisher has already sent this message number.

        A standby that takes over republishes its predecessor's last messages under the same numbers.
        """
        if not number or not epoch:
            return False
        if len(self._epochs_by_number) >= 2 * _NUMBERS_MAX:
            self._epochs_by_number = dict(list(self._epochs_by_number.items())[-_NUMBERS_MAX:])
        return self._epochs_by_number.setdefault(number, epoch) != epoch

    def _probe_for_tail_loss(self, stream: Stream, now_ns: int) -> None:
        self._losses.probe(stream.epoch, stream.next, now_ns=now_ns)
