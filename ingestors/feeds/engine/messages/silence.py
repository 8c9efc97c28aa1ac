"""Which recorded messages were late. A live feed measures that with pings, but a recording shows only its silences."""

from __future__ import annotations

from typing import NamedTuple

from relay.model.periods import SECOND_NS

__all__ = [
    "BACKLOG_NS",
    "BROKEN_PROTOCOL",
    "CLOSED_BY_EXCHANGE",
    "ENDED_WITHOUT_CLOSE",
    "NO_SILENCE",
    "SILENCE_NS",
    "RecordedSilence",
]

SILENCE_NS = 3 * SECOND_NS
"""After a longer silence, the next messages may have waited in the connection."""
BACKLOG_NS = SECOND_NS
"""Messages that have waited in a connection are read within this time."""
BROKEN_PROTOCOL = "the exchange broke the protocol"
CLOSED_BY_EXCHANGE = "closed by the exchange"
ENDED_WITHOUT_CLOSE = "ended without a close frame"
"""How the reason begins if the ingestor has not closed a connection itself. Raw messages store these texts."""


class RecordedSilence(NamedTuple):
    """A connection has delivered nothing for more than ``SILENCE_NS``."""

    end_ns: int

    def may_be_late(self, received_ns: int) -> bool:
        """Return whether a message follows the silence so closely that it may be part of a backlog."""
        return received_ns < self.end_ns + BACKLOG_NS


NO_SILENCE = RecordedSilence(-BACKLOG_NS)
