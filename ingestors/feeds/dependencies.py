"""What all feeds of a process share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from ingestors.engine.pauses import PauseWatch
from ingestors.feeds.feed_log import FeedLog
from ingestors.feeds.forwarder import LogForwarder
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.observability import Counters
from relay.protocol.stamps import Stamper
from relay.transport.sinks import TickSink

__all__ = ["FeedDependencies", "unlimited_lease_end_ns"]


def unlimited_lease_end_ns() -> int:
    """Return the end of a lease that never ends."""
    return INT64_MAX


@dataclass(frozen=True, slots=True)
class FeedDependencies:
    """The outputs and clocks of a process.

    Attributes:
        sink: publishes to the gateways.
        topic_prefix: the prefix of the event log's topics.
        lagging_after_ns: a feed that is further behind reports it in its heartbeats.
        is_batched: the log gets tick batches instead of one record for each tick.
        urgent: the names of the feeds for which more than the sink waits, or which take part in a handover.
        book_gaps: tickers whose book has lost updates on a working connection, with the time. The service takes them.
    """

    sink: TickSink
    stamper: Stamper
    forwarder: LogForwarder
    topic_prefix: str
    wall_ns: Callable[[], int]
    monotonic_ns: Callable[[], int]
    counters: Counters
    lagging_after_ns: int = 5_000_000_000
    is_batched: bool = False
    warnings: FeedLog = field(default_factory=FeedLog)
    pauses: PauseWatch = field(default_factory=PauseWatch)
    urgent: set[str] = field(default_factory=set)
    book_gaps: list[tuple[str, Range]] = field(default_factory=list)
