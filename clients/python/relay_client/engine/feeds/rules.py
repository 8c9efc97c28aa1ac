"""The limits of a subscription, and its requests for repair."""

from __future__ import annotations

from dataclasses import dataclass

from relay.model.periods import MILLISECOND_NS
from relay.protocol.v1 import request_pb2

__all__ = ["FeedRules", "RepairRequest"]

_OUTAGE_FACTOR = 20


@dataclass(frozen=True, slots=True)
class RepairRequest:
    """A request for a range of messages from the event log. Both ends are inclusive.

    Attributes:
        by: ``sequence``, ``trade_id`` or ``time``.
        first, last: sequences or trade ids; for time the start in nanoseconds, and zero.
        epoch: the publisher epoch, for a request by sequence.
        cursor: for a request by time, where the previous page ended.
    """

    topic: str
    by: str
    first: int
    last: int
    epoch: int = 0
    cursor: int = 0
    limit: int = 5_000
    published_after_ns: int = 0

    @property
    def size(self) -> int:
        """The most lost messages that the answer can hold; 0 for a request by time, which is paced page by page."""
        return 0 if self.by == "time" else min(self.limit, self.last - self.first + 1)

    def to_wire(self) -> request_pb2.ReplayRequest:
        """Return the request as a protobuf message."""
        asked = request_pb2.ReplayRequest(topic=self.topic, limit=self.limit, published_after=self.published_after_ns)
        if self.by == "sequence":
            asked.publisher_epoch = self.epoch
            asked.from_sequence = self.first
            asked.to_sequence = self.last
            asked.takes_batches = self.topic.endswith("|tick")
        elif self.by == "trade_id":
            asked.from_trade_id = str(self.first)
            asked.to_trade_id = str(self.last)
        else:
            asked.start = self.first
            asked.from_sequence = self.cursor
        return asked


@dataclass(frozen=True, slots=True)
class FeedRules:
    """Timeouts and limits of a live feed; times in nanoseconds.

    Attributes:
        settle_ns: delay of a loss's first repair request, since the log is a moment behind.
        backoff_ns, backoff_max_ns: wait after a repair request that returned nothing, doubled each time.
        repair_ns: how long a repair is retried without progress, while its requests are answered.
        repair_max: a bigger loss is reported at once, not repaired.
        tail_ns: how long to wait for a trade that a heartbeat has reported, before requesting it from the log.
        silence_ns: time without a heartbeat until a feed is NO_BEATS.
        order_wait_ns, order_max: what ``order="strict"`` holds back, at most.
        hold_max: live ticks held while history is read; more are dropped and read as history.
        join_wait_ns: how long to wait for a first heartbeat or tick after the end of history.
        log_delay_ns: how long an empty history is read again in case the log is lagging. If a tick or heartbeat shows
            that trades exist, ``repair_ns`` applies instead.
        spans_max: how many ranges of trade ids are remembered to detect duplicates.
        is_repairing: if false, losses are only reported.
    """

    settle_ns: int = 50 * MILLISECOND_NS
    backoff_ns: int = 100 * MILLISECOND_NS
    backoff_max_ns: int = 2_000 * MILLISECOND_NS
    repair_ns: int = 15_000 * MILLISECOND_NS
    repair_max: int = 1_000_000
    tail_ns: int = 500 * MILLISECOND_NS
    silence_ns: int = 3_000 * MILLISECOND_NS
    order_wait_ns: int = 60_000 * MILLISECOND_NS
    order_max: int = 100_000
    hold_max: int = 100_000
    join_wait_ns: int = 3_000 * MILLISECOND_NS
    spans_max: int = 4_096
    is_repairing: bool = True
    log_delay_ns: int = 1_200 * MILLISECOND_NS

    @property
    def outage_timeout_ns(self) -> int:
        """How long a loss waits for a manager or a log that does not answer; by default, longer than a restart."""
        return _OUTAGE_FACTOR * self.repair_ns
