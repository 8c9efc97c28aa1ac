"""One attempt's part in a handover: as the shadow that takes the feed, or as the one that leaves it (decision 0085)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from ingestors.clock import Clock
from ingestors.engine.feeds.values import BadTrade, Disconnected, SocketEvent, Stalled
from ingestors.engine.slots.job_state import JobResult
from ingestors.live.feed import Feed
from ingestors.live.forwarder import LogForwarder
from ingestors.live.standby import Standby
from relay.protocol.codes import ErrorCode
from relay.protocol.periods import NANOSECONDS
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["Handover"]

_OVERLAP_NS = NANOSECONDS // 2
"""The exchange may send a message this much later on one connection than on another."""
_PATIENCE_NS = 35 * NANOSECONDS
"""Enough for the ping of an idle connection, and for the row that proves a quiet book."""
_DISMISSAL_NS = 30 * NANOSECONDS
"""An interrupted shadow ends by itself after this, because a manager of 0.4.0 does not stop it."""


@dataclass(frozen=True, slots=True)
class _Release:
    """The successor has held everything since before ``wall_ns``, and its book since ``from_ns``."""

    successor: int
    from_ns: int
    wall_ns: int
    until_ns: int


class Handover:
    """Decides when a shadow is ready, when a released feed can be cut, and when a feed needs its standby.

    Args:
        alive_ns: returns the wall time up to which the feed's connection has been processed.

    Attributes:
        ended: the attempt's result, once it is cut or its shadow is of no use any more.
        holds_from: a ready shadow's :attr:`Feed.holds_from`, which is reported to the manager.
    """

    def __init__(self, feed: Feed, alive_ns: Callable[[], int], clock: Clock, forwarder: LogForwarder) -> None:
        self._feed = feed
        self._forwarder = forwarder
        self._standby: Standby | None = None
        self._alive_ns = alive_ns
        self._clock = clock
        self._release: _Release | None = None
        self._interruptions = 0
        self._broken_ns: int | None = None
        self.ended: asyncio.Future[JobResult] = asyncio.get_running_loop().create_future()
        self.holds_from: int | None = None

    @property
    def is_under_way(self) -> bool:
        """Whether :meth:`check` may have something to do."""
        return self._feed.is_shadow or self._release is not None or self._standby is not None

    @property
    def standby(self) -> tuple[int, FeedCut | None]:
        """The attempt of the standby that the feed relies on, or 0; and the mark for it."""
        standby = self._standby
        if standby is None or not (standby.is_relied_on or self.ended.done()):
            return 0, None
        return standby.attempt, standby.mark

    def on_event(self, event: SocketEvent) -> None:
        """Pass an event on to the feed. Subscribers do not hear of an interruption that a standby covers."""
        standby = self._standby
        if standby is not None and standby.is_relied_on and isinstance(event, Disconnected | Stalled | BadTrade):
            self._switch_to(standby)
        self._feed.on_event(event)
        if standby is not None:
            self.check_standby()

    def check_standby(self) -> None:
        """End the attempt if its standby may have what it has missed."""
        if self._standby is not None and self._standby.is_needed:
            self._switch_to(self._standby)

    def set_standby(self, attempt: int, from_ns: int) -> None:
        """Set the attempt that is ready as a standby; 0 removes the standby."""
        if not attempt:
            self._standby = None
        elif self._standby is None or self._standby.attempt != attempt:
            wall_ns = self._clock.wall_ns()
            self._standby = Standby(self._feed, self._forwarder, attempt, from_ns=from_ns, wall_ns=wall_ns)

    def abandon(self) -> None:
        """The standby has taken over, so that nothing more is to be published."""
        self._feed.cut(is_proved=False)
        self._feed.is_shadow = True

    def release(self, successor: int, from_ns: int) -> None:
        """Set the attempt that is ready to take the feed over; 0 cancels the release."""
        if not successor:
            self._release = None
        elif self._release is None or self._release.successor != successor:
            until_ns = self._clock.monotonic_ns() + _PATIENCE_NS
            self._release = _Release(successor, from_ns, self._clock.wall_ns(), until_ns)

    def take_over(self, cut: FeedCut) -> bool:
        """Let the shadow go on from a cut; return whether it does."""
        if self.ended.done() or not self._feed.is_shadow:
            return False
        if self._feed.interruptions != self._interruptions or (cut.is_mark and not self._feed.can_repeat(cut)):
            # It begins a new run on its own subscription, which is sooner than any new attempt could.
            cut.is_whole = False
        self._feed.take_over(cut)
        return True

    def check(self) -> None:
        """Call it after each heartbeat."""
        if self.ended.done():
            return
        if self._feed.is_shadow:
            self._check_shadow()
            return
        self.check_standby()
        if self._release is not None and not self.ended.done():
            self._check_release(self._release)
        standby = self._standby
        if standby is not None and not self.ended.done() and self._has_passed(standby.wall_ns, standby.wall_ns):
            standby.advance()

    def _has_passed(self, wall_ns: int, subscribed_ns: int) -> bool:
        """Return whether the connection has passed a time, and the channel was not mute when the shadow subscribed."""
        return self._alive_ns() >= wall_ns + _OVERLAP_NS and self._feed.witnessed_ns >= subscribed_ns + _OVERLAP_NS

    def _switch_to(self, standby: Standby) -> None:
        if self.ended.done():
            return
        if (cut := standby.cut()) is None:
            self._standby = None
            self.abandon()
        else:
            self.ended.set_result(JobResult(True, self._feed.emitted, cut=cut))

    def _check_shadow(self) -> None:
        now_ns = self._clock.monotonic_ns()
        if self._broken_ns is not None:
            if now_ns - self._broken_ns >= _DISMISSAL_NS:
                self.ended.set_result(JobResult(False, 0, ErrorCode.UNAVAILABLE, "the shadow was interrupted"))
        elif self.holds_from is None:
            self.holds_from = self._feed.holds_from
            self._interruptions = self._feed.interruptions
        elif self._feed.interruptions != self._interruptions or self._feed.is_in_doubt:
            # The predecessor needs another shadow, unless it has ended already. So this one stays until that is known.
            self._broken_ns = now_ns
            self.holds_from = None

    def _check_release(self, release: _Release) -> None:
        feed = self._feed
        standby = self._standby
        since_ns = standby.wall_ns if standby is not None and standby.attempt == release.successor else release.wall_ns
        is_proved = self._has_passed(release.wall_ns, since_ns)
        is_due = (is_proved and feed.has_reached(release.from_ns)) or self._clock.monotonic_ns() >= release.until_ns
        if (is_due or feed.is_interrupted) and (cut := feed.cut(is_proved=is_proved)) is not None:
            cut.successor = release.successor
            self.ended.set_result(JobResult(True, feed.emitted, cut=cut))
