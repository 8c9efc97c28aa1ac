"""An attempt with a standby reports its last logged position, and ends when first interrupted (decision 0085)."""

from __future__ import annotations

from typing import Protocol

from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["LogProgress", "Standby", "TransferableFeed"]


class TransferableFeed(Protocol):
    """What a handover asks of a feed of any kind."""

    @property
    def holds_from(self) -> int | None:
        """The exchange time that a shadow's predecessor must reach, or 0 for any; None if the shadow is not ready."""

    @property
    def interruptions(self) -> int:
        """A counter that changes whenever the feed may have missed a message; for trades, only in a shadow."""

    @property
    def is_stale(self) -> bool:
        """Whether the feed's connection is known to be silent or late."""

    @property
    def is_interrupted(self) -> bool:
        """Whether the feed is connecting, so that a handover gains nothing by waiting."""

    def has_passed(self, wall_ns: int, subscribed_ns: int) -> bool:
        """Return whether all messages up to ``wall_ns`` have arrived, and the channel worked at ``subscribed_ns``."""

    def has_reached(self, from_ns: int) -> bool:
        """Return whether a successor with this :attr:`holds_from` could continue from the feed's position."""

    def can_repeat(self, mark: FeedCut) -> bool:
        """Return whether the feed can resume at a predecessor's last logged position without storing duplicates."""

    def place(self) -> FeedCut | None:
        """Flush to the log and return the feed's position; None if no shadow could continue from it without a gap."""

    def cut(self, *, is_proved: bool) -> FeedCut | None:
        """Stop publishing and logging, and return the cut. If the lease has ended, return None and keep running.

        Args:
            is_proved: its connection has delivered everything up to a time when the successor was subscribed.
        """

    def silence(self) -> None:
        """Stop publishing and logging, even if the lease has ended."""

    def take_over(self, cut: FeedCut) -> None:
        """Publish and log the messages after another attempt's cut, and continue as an ordinary feed."""


class LogProgress(Protocol):
    """Which of this process's records the event log has acknowledged."""

    @property
    def appended(self) -> int:
        """How many records were sent to the log."""

    @property
    def is_direct(self) -> bool:
        """Whether records go directly to the log, with none queued."""

    def has_logged(self, appended: int) -> bool:
        """Return whether the log has acknowledged all records up to an earlier value of :attr:`appended`."""


class Standby:
    """An attempt's view of its standby, which has held every message since before ``wall_ns``.

    Args:
        attempt: the standby's attempt number.
        from_ns: the time of the standby's first book; 0 for other kinds.

    Attributes:
        is_relied_on: the attempt has passed the standby's start, and begins no new run from now on.
        mark: the last position up to which the log has everything. After a crash, the standby resumes there.
    """

    def __init__(self, attempt: int, *, from_ns: int, wall_ns: int) -> None:
        self._from_ns = from_ns
        self._interruptions = 0
        self._unlogged: tuple[FeedCut, int] | None = None
        self.attempt = attempt
        self.wall_ns = wall_ns
        self.is_relied_on = False
        self.mark: FeedCut | None = None

    def is_needed(self, feed: TransferableFeed) -> bool:
        """Return whether the feed may have missed a message that the standby has."""
        if not self.is_relied_on:
            return feed.is_interrupted
        return feed.is_stale or feed.interruptions != self._interruptions

    def advance(self, feed: TransferableFeed, log: LogProgress) -> None:
        """Advance the last logged position, once the feed has passed the standby's start."""
        if not feed.has_passed(self.wall_ns, self.wall_ns):
            return
        if self._unlogged is not None and log.has_logged(self._unlogged[1]):
            self.mark = self._unlogged[0]
            self._unlogged = None
        if feed.is_interrupted or feed.is_stale or not feed.has_reached(self._from_ns):
            return
        if not self.is_relied_on:
            self.is_relied_on = True
            self._interruptions = feed.interruptions
        if self._unlogged is None and (place := feed.place()) is not None and log.is_direct:
            place.successor = self.attempt
            place.is_mark = True
            self._unlogged = place, log.appended

    def cut(self, feed: TransferableFeed) -> FeedCut | None:
        """End the feed, and return where the standby continues; None if the lease has ended."""
        cut = feed.cut(is_proved=self.is_relied_on)
        if cut is None:
            return None
        cut.successor = self.attempt
        return cut if cut.is_whole or self.mark is None else self.mark
