"""The last stage of a feed: stamps, publishes and logs its messages."""

from __future__ import annotations

from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.kinds.log_batch import LogBatch
from ingestors.feeds.spill import LogEntry
from relay.model.kinds.registry import GAP, KINDS
from relay.model.ranges import Range
from relay.protocol.deadlines import CORRECTION_MARK_NS
from relay.protocol.envelope import VERSION_FRAME
from relay.protocol.registry import MessageType
from relay.protocol.topics import feed_name, heartbeat_topic, market_topic
from relay.protocol.v1.market_pb2 import Heartbeat

__all__ = ["Output"]


class Output:
    """The topics and log records of one attempt.

    Attributes:
        is_open: False while the attempt is a shadow, and after its cut. A closed output drops all messages.
        batch: the rows that wait for a log record.
        emitted, newest_ns: how many messages were published, and the newest one's exchange time.
    """

    def __init__(self, records: FeedRecordEncoder, shared: FeedDependencies) -> None:
        kind = KINDS[records.kind]
        self._records = records
        self._shared = shared
        self._started_ns = shared.wall_ns()
        self._marked_ns = 0
        self._key = records.ticker.encode()
        self._log_topic = shared.topic_prefix + kind.log_topic
        self.topic = market_topic(records.ticker, kind.name).encode()
        self.gap_topic = market_topic(records.ticker, GAP.name).encode()
        self.feed_name = feed_name(records.ticker, kind.name)
        self.heartbeat_topic = heartbeat_topic(self.feed_name).encode()
        self.batch = LogBatch(shared.forwarder, self._log_topic, self._key, kind.type_id)
        self._late = LogBatch(shared.forwarder, self._log_topic, self._key, kind.type_id, self._wrap_in_heartbeat)
        self._heartbeat = bytes([MessageType.HEARTBEAT])
        self.is_open = True
        self.emitted = 0
        self.newest_ns = 0

    @property
    def next_stamp(self) -> int:
        """The sequence number of the next message on :attr:`topic`."""
        return self._shared.stamper.sequence(self.topic) + 1

    def publish(self, topic: bytes, body: bytes) -> bytes:
        """Publish a message, and return it with its stamp."""
        if not self.is_open:
            return body
        stamped = self._shared.stamper.stamp(topic, body, now_ns=self._shared.wall_ns())
        self._shared.sink.publish(topic, stamped)
        return stamped

    def repeat(self, topic: bytes, stamped: bytes) -> None:
        """Publish a message that has its stamp already."""
        if self.is_open:
            self._shared.sink.publish(topic, stamped)

    def log(self, stamped: bytes, first: int = 0, last: int = -1, *, is_kept: bool = False) -> bool:
        """Append a record of one message; return False if neither the log nor the spill can take it."""
        entry = LogEntry(self._log_topic, self._key, VERSION_FRAME + stamped, first, last)
        return not self.is_open or self._shared.forwarder.append(entry, is_kept=is_kept)

    def store(self, row: bytes) -> None:
        """Add a serialized message to the batch."""
        if self.is_open:
            self.batch.add(row)

    def store_late(self, state: bytes) -> None:
        """Add a serialized late state to its batch."""
        if self.is_open:
            self._late.add(state)

    def log_heartbeat(self, stamped: bytes) -> None:
        """Log a heartbeat, and remember it.

        Quotes that arrive late are logged inside a copy of the last heartbeat, so that older consumers ignore them.
        """
        self._heartbeat = stamped
        self.log(stamped)

    def log_loss(self, lost: Range, witness: str) -> None:
        """Log a copy of the last heartbeat that makes a time missing, although the rows' numbers have no gap."""
        mark = Heartbeat(ticker=self._records.ticker, lost_from=lost.start_ns, lost_until=lost.end_ns, lost_by=witness)
        self.log(self._heartbeat + mark.SerializeToString(), is_kept=True)

    def log_corrections(self, heartbeat: bytes) -> None:
        """Now and then, log a copy of a stamped heartbeat that has the corrections, so that the tables name them."""
        now_ns = self._shared.wall_ns()
        if not self.is_open or abs(now_ns - self._marked_ns) < CORRECTION_MARK_NS // 4:
            return
        self._marked_ns = now_ns
        mark = Heartbeat(corrections="\n".join(self._records.corrections), corrected_since=self._started_ns)
        self.flush()
        self.log(heartbeat + mark.SerializeToString())

    def flush(self) -> bool:
        """Append the rows and late states that wait; return whether there were any."""
        were_late = self._late.flush()
        return self.batch.flush() or were_late

    def count_dropped(self) -> bool:
        """Add the rows dropped since the last call to their counter; return whether there were any."""
        dropped = self.batch.dropped + self._late.dropped
        if dropped:
            self._shared.counters.add(f"live.{self._records.kind}.dropped", dropped)
            self.batch.dropped = 0
            self._late.dropped = 0
        return dropped > 0

    def refusal(self) -> str:
        """Return why the log has refused its last record; empty if it took it."""
        return self._shared.forwarder.refusal_of(self._log_topic, self._key)

    def take_recovery(self) -> bool:
        """Return, once, whether the log takes its records again after it has refused some for good."""
        return self._shared.forwarder.take_recovery(self._log_topic, self._key)

    def _wrap_in_heartbeat(self, batch: bytes) -> bytes:
        """Wrap late states in the last heartbeat, so that older log consumers see only a repeated heartbeat."""
        return VERSION_FRAME + self._heartbeat + Heartbeat(late_batch=batch).SerializeToString()
