"""What an attempt does for its standby: it reports marks, and ends at its first interruption (decision 0085)."""

from __future__ import annotations

from ingestors.live.feed import Feed
from ingestors.live.forwarder import LogForwarder
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["Standby"]


class Standby:
    """An attempt's view of its standby, which has held every message since before ``wall_ns``.

    Args:
        attempt: the standby's.
        from_ns: the time of the standby's first book; 0 for other kinds.

    Attributes:
        is_relied_on: the attempt has passed the standby's start, and begins no new run from now on.
        mark: the newest place up to which the log has everything. The standby repeats what follows it.
    """

    def __init__(self, feed: Feed, forwarder: LogForwarder, attempt: int, *, from_ns: int, wall_ns: int) -> None:
        self._feed = feed
        self._forwarder = forwarder
        self._from_ns = from_ns
        self._interruptions = 0
        self._unlogged: tuple[FeedCut, int] | None = None
        self.attempt = attempt
        self.wall_ns = wall_ns
        self.is_relied_on = False
        self.mark: FeedCut | None = None

    @property
    def is_needed(self) -> bool:
        """Whether the feed may have missed a message that the standby has."""
        if not self.is_relied_on:
            return self._feed.is_interrupted
        return self._feed.is_in_doubt or self._feed.interruptions != self._interruptions

    def advance(self) -> None:
        """Move the mark on. Call it only once the feed's connection has passed ``wall_ns``."""
        feed = self._feed
        if self._unlogged is not None and self._forwarder.has_logged(self._unlogged[1]):
            self.mark = self._unlogged[0]
            self._unlogged = None
        if feed.is_interrupted or feed.is_in_doubt or not feed.has_reached(self._from_ns):
            return
        if not self.is_relied_on:
            self.is_relied_on = True
            self._interruptions = feed.interruptions
        if self._unlogged is None and (place := feed.place()) is not None and self._forwarder.is_straight:
            place.successor = self.attempt
            place.is_mark = True
            self._unlogged = place, self._forwarder.appended

    def cut(self) -> FeedCut | None:
        """End the feed, and return from where the standby goes on; None if the lease has ended."""
        cut = self._feed.cut(is_proved=self.is_relied_on)
        if cut is None:
            return None
        cut.successor = self.attempt
        return cut if cut.is_whole or self.mark is None else self.mark
