"""One attempt's part in a handover: as the shadow that takes the feed, or as the one that leaves it (decision 0085)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from ingestors.clock import Clock
from ingestors.engine.slots.job_state import JobResult
from ingestors.live.feed import Feed
from relay.protocol.codes import ErrorCode
from relay.protocol.periods import NANOSECONDS
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["Handover"]

_OVERLAP_NS = NANOSECONDS // 2
"""The exchange may send a message this much later on one connection than on another."""
_PATIENCE_NS = 35 * NANOSECONDS
"""Enough for the ping of an idle connection, and for the row that proves a quiet book."""


@dataclass(frozen=True, slots=True)
class _Release:
    """The successor has held everything since before ``wall_ns``, and its book since ``from_ns``."""

    successor: int
    from_ns: int
    wall_ns: int
    until_ns: int


class Handover:
    """Decides when a shadow works, and when a released feed has gone far enough.

    Args:
        alive_ns: returns the wall time up to which the feed's connection has been processed.

    Attributes:
        ended: the attempt's result, once it is cut or its shadow is of no use any more.
        holds_from: what a shadow tells the manager once it works.
    """

    def __init__(self, feed: Feed, alive_ns: Callable[[], int], clock: Clock) -> None:
        self._feed = feed
        self._alive_ns = alive_ns
        self._clock = clock
        self._release: _Release | None = None
        self._interruptions = 0
        self.ended: asyncio.Future[JobResult] = asyncio.get_running_loop().create_future()
        self.holds_from: int | None = None

    @property
    def is_under_way(self) -> bool:
        """Whether :meth:`check` may have something to do."""
        return self._feed.is_shadow or self._release is not None

    def release(self, successor: int, from_ns: int) -> None:
        """A successor works; 0 if it no longer does."""
        if not successor:
            self._release = None
        elif self._release is None or self._release.successor != successor:
            until_ns = self._clock.monotonic_ns() + _PATIENCE_NS
            self._release = _Release(successor, from_ns, self._clock.wall_ns(), until_ns)

    def take_over(self, cut: FeedCut) -> bool:
        """Let the shadow go on from a cut; return whether it does."""
        if self.ended.done() or not self._feed.is_shadow:
            return False
        if self._feed.interruptions != self._interruptions:
            cut.is_whole = False
        self._feed.take_over(cut)
        return True

    def check(self) -> None:
        """Call it after each heartbeat."""
        if self.ended.done():
            return
        if self._feed.is_shadow:
            self._check_shadow()
        elif self._release is not None:
            self._check_release(self._release)

    def _check_shadow(self) -> None:
        if self.holds_from is None:
            self.holds_from = self._feed.holds_from
            self._interruptions = self._feed.interruptions
        elif self._feed.interruptions != self._interruptions:
            # The predecessor relies on an unbroken subscription, so it must wait for another shadow.
            self.ended.set_result(JobResult(False, 0, ErrorCode.UNAVAILABLE, "the shadow was interrupted"))

    def _check_release(self, release: _Release) -> None:
        feed = self._feed
        is_proved = self._alive_ns() >= release.wall_ns + _OVERLAP_NS
        is_due = (is_proved and feed.has_reached(release.from_ns)) or self._clock.monotonic_ns() >= release.until_ns
        if (is_due or feed.is_interrupted) and (cut := feed.cut(is_proved=is_proved)) is not None:
            cut.successor = release.successor
            self.ended.set_result(JobResult(True, feed.emitted, cut=cut))
