"""Which recorded messages were late. A live feed measures that with pings, but a recording shows only its silences."""

from __future__ import annotations

from typing import NamedTuple

from ingestors.feeds.engine.proof import SETTLE_NS
from relay.model.periods import SECOND_NS

__all__ = ["NO_SILENCE", "SILENCE_NS", "RecordedSilence"]

SILENCE_NS = 3 * SECOND_NS
"""After a longer silence, the next messages may have waited in the connection."""
_BACKLOG_NS = SECOND_NS


class RecordedSilence(NamedTuple):
    """A connection has delivered nothing for more than ``SILENCE_NS``.

    Attributes:
        is_stall: no pong came either, so a quiet market is not the cause.
    """

    end_ns: int
    is_stall: bool = False

    def is_late(self, received_ns: int) -> bool:
        """Return whether a live feed still has the connection in doubt at this time, however fast it recovers."""
        return self.is_stall and 0 <= received_ns - self.end_ns < SETTLE_NS

    def may_be_late(self, received_ns: int) -> bool:
        """Return whether a message follows the silence so closely that it may be part of a backlog."""
        return received_ns < self.end_ns + _BACKLOG_NS


NO_SILENCE = RecordedSilence(-_BACKLOG_NS)
