"""Detects lost messages from the sequence numbers in their stamps, separately for each publisher epoch."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum

from relay.model.intervals import Interval, IntervalSet

__all__ = ["ArrivalOrder", "SequenceLedger", "Stream"]

_EPOCHS_MAX = 64
_LOST_SPANS_MAX = 4_096


class ArrivalOrder(Enum):
    """How a message's sequence number relates to the expected one.

    ::

        sequence of next   what it is
        = next             NEXT
        > next             JUMP: [next, sequence) is missing
        < next             LATE when it was missing, FOUND when it was reported lost, else REPEAT
        epoch unknown      FIRST of the topic, or a NEW_EPOCH: counted from here on
    """

    NEXT = "next"
    JUMP = "jump"
    LATE = "late"
    FOUND = "found"
    REPEAT = "repeat"
    FIRST = "first"
    NEW_EPOCH = "new_epoch"


@dataclass(slots=True)
class Stream:
    """The next expected, the missing and the lost sequence numbers of one publisher epoch."""

    epoch: int
    next: int
    missing: IntervalSet = field(default_factory=IntervalSet)
    lost: IntervalSet = field(default_factory=lambda: IntervalSet(spans_max=_LOST_SPANS_MAX))


class SequenceLedger:
    """Tracks one topic's sequence numbers for its latest epochs. An epoch that returns continues where it was."""

    def __init__(self) -> None:
        self._streams: dict[int, Stream] = {}
        self.current: Stream | None = None

    def stream(self, epoch: int) -> Stream | None:
        """Return the sequence state of an epoch; None if the epoch is unknown."""
        return self._streams.get(epoch)

    def take(self, epoch: int, sequence: int) -> ArrivalOrder:
        """Record and classify a sequence number. After a JUMP, the skipped ones are in ``stream(epoch).missing``."""
        stream = self._streams.get(epoch)
        if stream is None:
            return self._begin_epoch(epoch, sequence)
        self.current = stream
        if sequence == stream.next:
            stream.next = sequence + 1
            return ArrivalOrder.NEXT
        if sequence > stream.next:
            stream.missing.add_span(stream.next, sequence - 1)
            stream.next = sequence + 1
            return ArrivalOrder.JUMP
        if stream.missing.remove(sequence):
            return ArrivalOrder.LATE
        return ArrivalOrder.FOUND if stream.lost.remove(sequence) else ArrivalOrder.REPEAT

    def settle(self, epoch: int, sequence: int) -> None:
        """Record a message from history as no longer missing, without changing the next expected sequence number."""
        stream = self._streams.get(epoch)
        if stream is not None:
            stream.missing.remove(sequence)

    def missing(self, epoch: int, first: int, last: int) -> int:
        """Return how many sequences of a span are missing."""
        stream = self._streams.get(epoch)
        return stream.missing.count(first, last) if stream is not None else 0

    def give_up(self, epoch: int, first: int, last: int, *, is_reported: bool) -> list[Interval]:
        """Stop waiting for the missing sequence numbers from first to last, and return them."""
        stream = self._streams.get(epoch)
        if stream is None:
            return []
        lost = stream.missing.present(first, last)
        for span in lost:
            stream.missing.remove_span(*span)
            if is_reported:
                stream.lost.add_span(*span)
        return lost

    def _begin_epoch(self, epoch: int, sequence: int) -> ArrivalOrder:
        is_first = not self._streams
        self.current = self._streams[epoch] = Stream(epoch, sequence + 1)
        if len(self._streams) > _EPOCHS_MAX:
            del self._streams[next(iter(self._streams))]
        return ArrivalOrder.FIRST if is_first else ArrivalOrder.NEW_EPOCH
