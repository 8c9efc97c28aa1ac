"""What :mod:`ingestors.feeds.witnesses` needs from a feed to tell a mute channel from a quiet market."""

from __future__ import annotations

from abc import abstractmethod

from ingestors.feeds.engine.witness import BestLevels
from ingestors.feeds.kinds.feed import Feed

__all__ = ["WitnessedFeed"]


class WitnessedFeed(Feed):
    """A feed whose best levels can be compared with a witness: the market's other channel, or REST.

    Attributes:
        is_overdue: a witness has shown a change that the channel should have sent by now.
    """

    is_overdue = False

    @property
    @abstractmethod
    def best(self) -> BestLevels | None:
        """The best levels that the channel of a book or of quotes has sent; None if they are not known."""

    @property
    def is_waiting(self) -> bool:
        """Whether a subscription to quotes has sent nothing yet."""
        return False

    @abstractmethod
    def heard(self) -> int | None:
        """Return a number that changes with each message of the channel; None if no message can be expected."""

    def on_witnessed(self, wall_ns: int, *, is_doubted: bool, lead_ns: int) -> None:
        """Note that the channel worked until ``wall_ns``. The local clock is at most ``lead_ns`` ahead."""

    @property
    def received_ns(self) -> int:
        """The wall time at which a book's last update arrived; 0 for quotes."""
        return 0

    def on_mute(self) -> None:
        """Note that a witness has seen a change which the channel did not send. A ``Stalled`` event follows."""
