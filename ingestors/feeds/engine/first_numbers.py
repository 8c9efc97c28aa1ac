"""Where a run of a book's or a message feed's numbers starts (decision 0085)."""

from __future__ import annotations

__all__ = ["first_number"]

_ATTEMPT_SPACING = 20_000
_SPACED_ATTEMPTS = 8


def first_number(wall_ns: int, attempt: int) -> int:
    """Return the wall clock in microseconds, plus an offset of up to 0.14 s that depends on the attempt.

    Two attempts that overlap can start their runs at the same moment. Without the offset they would give different rows
    the same number, and the sink would have to move them, which splits their run.
    """
    return wall_ns // 1_000 + attempt % _SPACED_ATTEMPTS * _ATTEMPT_SPACING
