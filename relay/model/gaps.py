"""Which gap message closes which open gap (proto/spec/0008). Bars and reports share this rule.

A first id of -1 is not known and lies before all; a last id of None says that the feed is interrupted from there on.
"""

from __future__ import annotations

from typing import NamedTuple

__all__ = ["GapIds"]


class GapIds(NamedTuple):
    """Ids of a gap message, inclusive."""

    first: int
    last: int | None

    @classmethod
    def of(cls, first: int | None, last: int | None) -> GapIds:
        """Return the ids of a gap message; None where one is not known."""
        return cls(-1 if first is None else first, last)

    def is_part_of(self, gap: GapIds) -> bool:
        """Return whether these ids lie inside an open gap; such a message does not end an interruption."""
        if gap.last is None or self.last is None:
            return False
        return 0 <= gap.first <= self.first <= self.last <= gap.last

    def closes(self, gap: GapIds, *, is_of_open_gap: bool) -> bool:
        """Return whether FILLED or UNFILLABLE closes an open gap.

        Args:
            is_of_open_gap: whether this gap message is part of any gap that is open.
        """
        if gap.last is None:
            return self.first == gap.first or (self.first <= gap.first and not is_of_open_gap)
        return self.first <= gap.first and self.last is not None and gap.last <= self.last

    def replaces(self, gap: GapIds) -> bool:
        """Return whether an interruption replaces an open gap. It covers all ids from its first one on."""
        return gap.last is None or gap.last >= self.first
