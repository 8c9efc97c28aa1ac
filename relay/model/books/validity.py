"""The rules by which a book stops being known. The journal applies them to what it writes, and reads to stored rows."""

from __future__ import annotations

__all__ = [
    "BEFORE_SNAPSHOT",
    "CROSSED",
    "CROSSED_NS",
    "DELISTED",
    "GAP",
    "MISDATED",
    "MUTE",
    "SET_ASIDE",
    "STEP_NS",
    "TimestampCheck",
    "is_crossed",
    "shows_loss",
    "shows_skipped_update",
]

STEP_NS = 10**9
"""Timestamps may be out of order by this much."""
CROSSED_NS = 5 * 10**9
CROSSED = "the book stayed crossed for 5 s"
MISDATED = "the exchange's timestamps contradict each other"
DELISTED = "the exchange has delisted the market"
MUTE = "updates are missing between the last one and now: the channel is mute, while the best prices have changed"
GAP = "updates are missing between sequence"
BEFORE_SNAPSHOT = "updates are missing before a snapshot"
SET_ASIDE = "updates are missing: their file was set aside"
_LOSS_REASONS = (
    "updates are missing",
    "the book differs from the exchange's checksum",
    "the exchange's sequence fell",
    "the stream stays behind",
    MISDATED,
    DELISTED,
)
"""Prefixes of the invalidation reasons that mean updates were lost at an unknown time. Stored: do not reword."""
_SKIP_REASONS = ("unreadable", "the file has a")
"""Prefixes of the reasons that mean an update was left out directly after the last row. Stored: do not reword."""
_WARM_UP_MESSAGES = 8


def shows_loss(reason: str) -> bool:
    """Return whether an invalidation reason means that the book is unknown since its last update."""
    return reason.startswith(_LOSS_REASONS)


def shows_skipped_update(reason: str) -> bool:
    """Return whether an invalidation reason means that an update is lacking, perhaps with the last row's timestamp."""
    return reason.startswith(_SKIP_REASONS)


def is_crossed(best: tuple[int, int, int, int]) -> bool:
    """Return whether the best bid is at or above the best ask."""
    bid, bid_amount, ask, ask_amount = best
    return bid >= ask and bid_amount > 0 and ask_amount > 0


class TimestampCheck:
    """Detects a timestamp that is too far in the future. A lead is a message's timestamp minus its time of receipt.

    Messages can be late but never early, so a lead beyond all earlier ones is suspect. The next message decides: it
    has the same lead if a clock was set, and the old one if the timestamp was wrong.

    Attributes:
        is_suspect: the last timestamp is suspect until the next message confirms or refutes it.
        shown_lead_ns: the present lead of the whole connection, if it shows one. Up to it no timestamp is suspect,
            which matters in a quiet market, whose next message may be far away.
    """

    def __init__(self) -> None:
        self._lead_ns = 0
        self._previous_ns = 0
        self._count = 0
        self.is_suspect = False
        self.shown_lead_ns: int | None = None

    @property
    def leads(self) -> tuple[int, int] | None:
        """The highest lead that two consecutive messages have both reached, and the last message's lead.

        A lead is a message's timestamp minus its time of receipt. The result is None during warm-up, and while a
        timestamp is suspect.

        The next timestamp is not suspect if its lead exceeds the larger of the two by at most :data:`STEP_NS`.
        """
        return None if self.is_suspect or self._count < _WARM_UP_MESSAGES else (self._lead_ns, self._previous_ns)

    def follow(self, leads: tuple[int, int]) -> None:
        """Set :attr:`leads` to their values after messages that were not suspect."""
        self._lead_ns, self._previous_ns = leads

    def follow_connection(self, lead_ns: int | None) -> None:
        """Set :attr:`shown_lead_ns`. A new connection shows none yet, but the clocks are those of the last one."""
        if lead_ns is not None:
            self.shown_lead_ns = lead_ns

    def latest_ns(self, received_ns: int) -> int:
        """Return the latest exchange time at which a message that was received then can have been sent."""
        return received_ns + self._at_least_connection_lead(max(self._lead_ns, self._previous_ns))

    def check_next(self, time_ns: int, received_ns: int) -> bool:
        """Check the next message's times; return False if they show that the previous timestamp was wrong."""
        lead_ns = time_ns - received_ns
        is_refuted = self.is_suspect and lead_ns < self._previous_ns - STEP_NS
        if self._count == 1 and not is_refuted:
            self._lead_ns = min(lead_ns, self._previous_ns)
        elif not is_refuted:
            self._lead_ns = max(self._lead_ns, min(lead_ns, self._previous_ns))
        known_ns = self._lead_ns if is_refuted else max(self._lead_ns, self._previous_ns)
        if self._count < _WARM_UP_MESSAGES:
            # Do not use a negative lead as the baseline yet. A subscription's first states carry the time of their last
            # change, which may be long ago.
            known_ns = max(known_ns, 0)
        self.is_suspect = lead_ns > self._at_least_connection_lead(known_ns) + STEP_NS
        self._previous_ns = lead_ns
        self._count += 1
        return not is_refuted

    def confirm_by_connection(self) -> bool:
        """Accept the suspect timestamp if the whole connection now has the same lead; return whether it does."""
        if self.shown_lead_ns is None or self._previous_ns > self.shown_lead_ns + STEP_NS:
            return False
        self.is_suspect = False
        return True

    def _at_least_connection_lead(self, lead_ns: int) -> int:
        return lead_ns if self.shown_lead_ns is None else max(lead_ns, self.shown_lead_ns)
