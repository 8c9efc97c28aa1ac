"""Where a run of a feed's numbers starts, so that two attempts differ (decision 0085)."""

from __future__ import annotations

__all__ = ["first_number", "first_number_without_id"]

_ATTEMPT_SPACING = 20_000
_SPACED_ATTEMPTS = 8
_SLOT_NUMBERS = 2_000
_SLOTS = 64


def first_number(wall_ns: int, attempt: int) -> int:
    """Return the wall clock in microseconds, plus an offset of up to 0.14 s that depends on the attempt.

    Two attempts that overlap can start their runs at the same moment. Without the offset they would give different rows
    the same number, and the sink would have to move them, which splits their run.
    """
    return wall_ns // 1_000 + attempt % _SPACED_ATTEMPTS * _ATTEMPT_SPACING


def first_number_without_id(lowest: int, attempt: int) -> int:
    """Return the first number from ``lowest`` on that is reserved for an attempt. It is less than 0.13 s later.

    Rows without an id can be alike, and only their numbers tell the sink which attempt has delivered them. An offset
    from the clock would not do, because two attempts may begin just that far apart.
    """
    return lowest + (attempt * _SLOT_NUMBERS - lowest) % (_SLOTS * _SLOT_NUMBERS)
