"""The role of an attempt at a feed: whether it publishes, and when it hands over (decision 0085).

=======  =========================================================  =======
role     event                                                      next
=======  =========================================================  =======
Shadow   the manager passes on the predecessor's cut                Active
Shadow   it was interrupted, and nobody has stopped it              Ended
Active   the manager names a successor that is ready                Leaving
Active   it may have missed a message that its standby has          Ended
Leaving  the manager names another successor                        Leaving
Leaving  the manager takes the release back                         Active
Leaving  it has passed its successor's start, or waited too long    Ended
Leaving  it may have missed a message that its standby has          Ended
Active   another attempt has got the feed during a pause            Behind
Behind   it has read what had arrived by then, or is interrupted    Ended
any      another attempt has the feed                               Ended
=======  =========================================================  =======

Each event is a method, which returns the next role. A role ignores the events that the table does not list for it.
"""

from __future__ import annotations

from dataclasses import dataclass

from ingestors.feeds.engine.standby import LogProgress, Standby, TransferableFeed
from relay.model.periods import SECOND_NS
from relay.protocol.deadlines import RELEASE_NS
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["Active", "AttemptRole", "Ended", "Leaving", "OvertakenRole", "Shadow", "Successor"]

_DISMISSAL_NS = 30 * SECOND_NS
"""An interrupted shadow ends by itself after this, because a manager of 0.4.0 does not stop it."""


@dataclass(frozen=True, slots=True)
class Successor:
    """A ready shadow. It has buffered all messages since ``wall_ns``, and has had a book since ``from_ns``."""

    attempt: int
    from_ns: int
    wall_ns: int


class AttemptRole:
    """The base class of roles, which ignores every event. Times named ``now_ns`` are monotonic.

    Attributes:
        standby: the standby that the manager has assigned, if any.
        holds_from: a ready shadow's :attr:`TransferableFeed.holds_from`, which is reported to the manager.
    """

    standby: Standby | None = None
    holds_from: int | None = None

    def __init__(self, feed: TransferableFeed, log: LogProgress) -> None:
        self._feed = feed
        self._log = log

    @property
    def is_idle(self) -> bool:
        """Whether no handover or standby is involved, so that :meth:`on_heartbeat` has nothing to do."""
        return False

    @property
    def reported_standby(self) -> Standby | None:
        """The standby that is reported to the manager."""
        return self.standby if self.standby is not None and self.standby.is_relied_on else None

    def on_take_over(self, cut: FeedCut) -> AttemptRole:  # noqa: ARG002
        """Return the next role after the predecessor has ended at a cut."""
        return self

    def on_release(self, successor: Successor | None, now_ns: int) -> AttemptRole:  # noqa: ARG002
        """Return the next role once a successor is ready. None cancels the handover."""
        return self

    def on_standby(self, standby: Successor | None) -> AttemptRole:  # noqa: ARG002
        """Return the next role once a standby is ready. None removes the standby."""
        return self

    def on_interruption(self) -> AttemptRole:
        """Return the next role after a connection or subscription failure, before the feed handles it."""
        return self

    def on_change(self) -> AttemptRole:
        """Return the next role after the feed may have become stale or missed a message."""
        return self

    def on_heartbeat(self, now_ns: int) -> AttemptRole:  # noqa: ARG002
        """Return the next role after the feed's heartbeat."""
        return self

    def on_overtaken(self, wall_ns: int) -> AttemptRole:  # noqa: ARG002
        """Return the next role after another attempt got the feed while this process was paused."""
        return self.on_replaced()

    def on_replaced(self) -> AttemptRole:
        """End without publishing anything more, because another attempt has the feed."""
        self._feed.silence()
        return Ended(self._feed, self._log, standby=self.reported_standby)


class Shadow(AttemptRole):
    """The role of an attempt that buffers recent messages and publishes nothing."""

    def __init__(self, feed: TransferableFeed, log: LogProgress) -> None:
        super().__init__(feed, log)
        self._interruptions = 0
        self._broken_ns: int | None = None

    def on_take_over(self, cut: FeedCut) -> AttemptRole:
        feed = self._feed
        if feed.interruptions != self._interruptions or (cut.is_mark and not feed.can_repeat(cut)):
            # Take over with a gap, because the shadow's subscription delivers sooner than a new attempt could.
            cut.is_whole = False
        feed.take_over(cut)
        return Active(feed, self._log)

    def on_heartbeat(self, now_ns: int) -> AttemptRole:
        feed = self._feed
        if self._broken_ns is not None:
            if now_ns - self._broken_ns >= _DISMISSAL_NS:
                return Ended(feed, self._log, failure="the shadow was interrupted")
        elif self.holds_from is None:
            self.holds_from = feed.holds_from
            self._interruptions = feed.interruptions
        elif feed.interruptions != self._interruptions or feed.is_stale:
            # Report the shadow as not ready, but keep it running, because the predecessor may have ended already.
            self._broken_ns = now_ns
            self.holds_from = None
        return self


class Active(AttemptRole):
    """The role of an attempt that publishes. With a standby, it hands over instead of reporting an interruption."""

    def __init__(self, feed: TransferableFeed, log: LogProgress, standby: Standby | None = None) -> None:
        super().__init__(feed, log)
        self.standby = standby

    @property
    def is_idle(self) -> bool:
        return self.standby is None

    def on_release(self, successor: Successor | None, now_ns: int) -> AttemptRole:
        if successor is None:
            return Active(self._feed, self._log, self.standby)
        return Leaving(self._feed, self._log, self.standby, successor, until_ns=now_ns + RELEASE_NS)

    def on_standby(self, standby: Successor | None) -> AttemptRole:
        if standby is None:
            self.standby = None
        elif self.standby is None or self.standby.attempt != standby.attempt:
            self.standby = Standby(standby.attempt, from_ns=standby.from_ns, wall_ns=standby.wall_ns)
        return self

    def on_overtaken(self, wall_ns: int) -> AttemptRole:
        return OvertakenRole(self._feed, self._log, until_ns=wall_ns)

    def on_interruption(self) -> AttemptRole:
        return self if (standby := self.reported_standby) is None else self._hand_over_to_standby(standby)

    def on_change(self) -> AttemptRole:
        standby = self.standby
        return self._hand_over_to_standby(standby) if standby is not None and standby.is_needed(self._feed) else self

    def on_heartbeat(self, now_ns: int) -> AttemptRole:
        role = self.on_change()
        if role is self:
            role = self._leave(now_ns)
        if role is self and self.standby is not None:
            self.standby.advance(self._feed, self._log)
        return role

    def _leave(self, now_ns: int) -> AttemptRole:  # noqa: ARG002
        return self

    def _hand_over_to_standby(self, standby: Standby) -> AttemptRole:
        if (cut := standby.cut(self._feed)) is None:
            self.standby = None
            return self.on_replaced()
        return Ended(self._feed, self._log, cut=cut, standby=standby)


class Leaving(Active):
    """The role of an attempt that publishes until it has passed its successor's start, or until ``until_ns``."""

    def __init__(
        self, feed: TransferableFeed, log: LogProgress, standby: Standby | None, successor: Successor, *, until_ns: int
    ) -> None:
        super().__init__(feed, log, standby)
        self._successor = successor
        self._until_ns = until_ns

    @property
    def is_idle(self) -> bool:
        return False

    def on_release(self, successor: Successor | None, now_ns: int) -> AttemptRole:
        is_repeated = successor is not None and successor.attempt == self._successor.attempt
        return self if is_repeated else super().on_release(successor, now_ns)

    def _leave(self, now_ns: int) -> AttemptRole:
        feed = self._feed
        successor = self._successor
        standby = self.standby
        subscribed_ns = successor.wall_ns
        if standby is not None and standby.attempt == successor.attempt:
            subscribed_ns = standby.wall_ns
        is_proved = feed.has_passed(successor.wall_ns, subscribed_ns)
        is_due = (is_proved and feed.has_reached(successor.from_ns)) or now_ns >= self._until_ns or feed.is_interrupted
        if not is_due or (cut := feed.cut(is_proved=is_proved)) is None:
            return self
        cut.successor = successor.attempt
        return Ended(feed, self._log, cut=cut, standby=standby)


class OvertakenRole(AttemptRole):
    """The role of a replaced attempt that still stores messages up to ``until_ns``, which its successor may lack."""

    def __init__(self, feed: TransferableFeed, log: LogProgress, *, until_ns: int) -> None:
        super().__init__(feed, log)
        self._until_ns = until_ns

    def on_overtaken(self, wall_ns: int) -> AttemptRole:  # noqa: ARG002
        return self

    def on_interruption(self) -> AttemptRole:
        self._feed.silence()
        return Ended(self._feed, self._log, failure="another attempt has the feed")

    def on_heartbeat(self, now_ns: int) -> AttemptRole:  # noqa: ARG002
        is_done = self._feed.is_interrupted or self._feed.has_passed(self._until_ns, 0)
        return self.on_interruption() if is_done else self


class Ended(AttemptRole):
    """The role of an attempt that handles no more events. Without a cut or a failure, it waits to be stopped.

    Attributes:
        cut: where the successor continues.
        failure: why the attempt has failed.
    """

    def __init__(
        self,
        feed: TransferableFeed,
        log: LogProgress,
        *,
        cut: FeedCut | None = None,
        failure: str = "",
        standby: Standby | None = None,
    ) -> None:
        super().__init__(feed, log)
        self.cut = cut
        self.failure = failure
        self.standby = standby

    @property
    def reported_standby(self) -> Standby | None:
        return self.standby

    def on_replaced(self) -> AttemptRole:
        return self
