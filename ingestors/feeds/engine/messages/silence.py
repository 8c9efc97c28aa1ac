"""Which recorded messages were late. A live feed measures that with pings, but a recording shows only its silences."""

from __future__ import annotations

from typing import NamedTuple

from relay.model.periods import SECOND_NS

__all__ = ["NO_SILENCE", "SILENCE_NS", "RecordedSilence"]

SILENCE_NS = 3 * SECOND_NS
"""After a longer silence, the next messages may have waited in the connection."""
_BACKLOG_NS = SECOND_NS


class RecordedSilence(NamedTuple):
    """A connection has delivered nothing for more than ``SILENCE_NS``."""

    end_ns: int

    def may_be_late(self, received_ns: int) -> bool:
        """Return whether a message follows the silence so closely that it may be part of a backlog."""
        return received_ns < self.end_ns + _BACKLOG_NS


NO_SILENCE = RecordedSilence(-_BACKLOG_NS)
