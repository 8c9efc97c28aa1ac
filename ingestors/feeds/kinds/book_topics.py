"""The topics of a book besides that of its changes: its best levels, and a snapshot for each new subscriber."""

from __future__ import annotations

from dataclasses import dataclass

from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.kinds.output import Output
from relay.model.books.journal import BookJournal
from relay.model.kinds.registry import BOOK
from relay.protocol.topics import SNAPSHOT_MARK
from relay.protocol.v1.book_pb2 import BookUpdate

__all__ = ["BookTopics"]

_TYPE_ID = bytes([BOOK.type_id])
_SNAPSHOTS_EVERY_NS = 100_000_000
_SNAPSHOTS_AT_ONCE = 16
_REPEAT_NS = 1_000_000_000


@dataclass(slots=True)
class _DepthTopicState:
    """A subscribed depth topic, and what was last sent on it."""

    levels: int
    interval_ns: int
    shown: object = None
    sent_ns: int = 0
    seen: tuple[int, bool] | None = None


class BookTopics:
    """The subscriptions of one book (proto/spec/0032). Times are monotonic."""

    def __init__(self, journal: BookJournal, output: Output, shared: FeedDependencies) -> None:
        self._journal = journal
        self._output = output
        self._shared = shared
        self._depths: dict[bytes, _DepthTopicState] = {}
        self._awaiting: dict[bytes, None] = {}
        self._snapshots_due_ns = 0

    @property
    def has_depths(self) -> bool:
        """Whether a depth topic is subscribed, which is sent after each update."""
        return bool(self._depths)

    @property
    def has_deadline(self) -> bool:
        """Whether :meth:`on_timer` may have something to do."""
        return bool(self._depths or self._awaiting)

    def on_subscription(self, topic: bytes, *, is_on: bool) -> None:
        """Add or remove a depth or snapshot topic, at its first subscriber or after its last."""
        if not is_on:
            self._awaiting.pop(topic, None)
            self._depths.pop(topic, None)
        elif SNAPSHOT_MARK in topic:
            self._awaiting[topic] = None
        else:
            levels, interval_ms = map(int, topic.rsplit(b":", 2)[1:])
            self._depths[topic] = _DepthTopicState(levels, interval_ms * 1_000_000)

    def on_timer(self, now_ns: int) -> None:
        """Send the depth updates and snapshots that are due."""
        self.send_depths(now_ns)
        if self._awaiting and now_ns >= self._snapshots_due_ns:
            self._snapshots_due_ns = now_ns + _SNAPSHOTS_EVERY_NS
            self._send_snapshots()

    def send_depths(self, now_ns: int) -> None:
        """Send the best levels where they have changed, and repeat them once a second."""
        journal = self._journal
        levels = None if journal.stale_reason else journal.levels
        version = journal.published, levels is None
        for topic, depth in self._depths.items():
            waited_ns = now_ns - depth.sent_ns
            is_changed = depth.seen != version and (waited_ns >= depth.interval_ns or levels is None)
            if not is_changed and waited_ns < _REPEAT_NS:
                continue
            depth.seen = version
            shown = levels and (levels.encode(depth.levels), journal.bounds)
            if shown != depth.shown or waited_ns >= _REPEAT_NS:
                depth.shown = shown
                depth.sent_ns = now_ns
                self._output.publish(topic, _TYPE_ID + journal.state(depth.levels)[0])

    def _send_snapshots(self) -> None:
        stamper = self._shared.stamper
        stamped = BookUpdate()
        stamped.stamp.publisher_epoch = stamper.epoch
        stamped.stamp.topic_sequence = stamper.sequence(self._output.topic)
        stamped.stamp.published_at = self._shared.wall_ns()
        bodies = [_TYPE_ID + body + stamped.SerializeToString() for body in self._journal.state()]
        for topic in list(self._awaiting)[:_SNAPSHOTS_AT_ONCE]:
            del self._awaiting[topic]
            self._shared.counters.add("live.book.joiners")
            for body in bodies:
                self._output.repeat(topic, body)
