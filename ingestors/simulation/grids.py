"""Where bars begin: fixed periods from an origin, and calendar months."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Protocol

from relay.model.periods import SECOND_NS

__all__ = ["FixedGrid", "Grid", "MonthGrid"]

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Grid(Protocol):
    """The starts of a period's bars."""

    def floor_ns(self, time_ns: int) -> int:
        """Return the start of the bar that holds a time."""

    def step_ns(self, start_ns: int, count: int) -> int:
        """Return the start of the bar ``count`` bars later (or earlier) than the one at ``start_ns``."""

    def ceil_ns(self, time_ns: int) -> int:
        """Return the first start that is not before a time."""

    def edges_ns(self, start_ns: int, end_ns: int) -> list[int]:
        """Return the starts in [start_ns, end_ns), then the end of the last bar; empty when there is no start."""


class _GridEdgesMixin:
    """Implements ``ceil_ns`` and ``edges_ns`` from a grid's ``floor_ns`` and ``step_ns``."""

    __slots__ = ()

    def floor_ns(self, time_ns: int) -> int:
        raise NotImplementedError

    def step_ns(self, start_ns: int, count: int) -> int:
        raise NotImplementedError

    def ceil_ns(self, time_ns: int) -> int:
        floor = self.floor_ns(time_ns)
        return floor if floor == time_ns else self.step_ns(floor, 1)

    def edges_ns(self, start_ns: int, end_ns: int) -> list[int]:
        edges = [self.ceil_ns(start_ns)]
        if edges[0] >= end_ns:
            return []
        while edges[-1] < end_ns:
            edges.append(self.step_ns(edges[-1], 1))
        return edges


@dataclass(frozen=True, slots=True)
class FixedGrid(_GridEdgesMixin):
    """Bars of a fixed period.

    Attributes:
        origin_seconds: the start of any one bar, such as 345600 for weeks from Monday, shifted for a time zone.
    """

    period_seconds: int
    origin_seconds: int = 0

    def floor_ns(self, time_ns: int) -> int:
        """Return the start of the bar that holds a time."""
        origin_ns = self.origin_seconds * SECOND_NS
        period_ns = self.period_seconds * SECOND_NS
        return (time_ns - origin_ns) // period_ns * period_ns + origin_ns

    def step_ns(self, start_ns: int, count: int) -> int:
        """Return the start ``count`` bars later."""
        return start_ns + count * self.period_seconds * SECOND_NS

    def edges_ns(self, start_ns: int, end_ns: int) -> list[int]:
        """Return the starts in [start_ns, end_ns), then the end of the last bar; empty when there is no start."""
        first_ns = self.ceil_ns(start_ns)
        period_ns = self.period_seconds * SECOND_NS
        return list(range(first_ns, end_ns + period_ns, period_ns)) if first_ns < end_ns else []


@dataclass(frozen=True, slots=True)
class MonthGrid(_GridEdgesMixin):
    """Calendar months of a zone with a fixed offset.

    Attributes:
        offset_seconds: the zone's offset from UTC.
    """

    offset_seconds: int = 0

    def floor_ns(self, time_ns: int) -> int:
        """Return the start of the month that holds a time."""
        local = _EPOCH + timedelta(seconds=time_ns // SECOND_NS + self.offset_seconds)
        return self._start_ns(local.year * 12 + local.month - 1)

    def step_ns(self, start_ns: int, count: int) -> int:
        """Return the start ``count`` months later."""
        local = _EPOCH + timedelta(seconds=start_ns // SECOND_NS + self.offset_seconds)
        return self._start_ns(local.year * 12 + local.month - 1 + count)

    def _start_ns(self, months: int) -> int:
        start = datetime(months // 12, months % 12 + 1, 1, tzinfo=UTC) - _EPOCH
        return (start // timedelta(seconds=1) - self.offset_seconds) * SECOND_NS
