"""What the fill of one series is given, whatever its kind."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from relay.model.ranges import Range, subtract
from relay.tables.port import StoredSeries
from relay.tables.reader import LocalTableReader
from relay.tables.store.bulk import SeriesView
from spark_jobs.imports.fill.report import FillReport

__all__ = ["FillTask", "UnfitError", "common", "without"]


class UnfitError(Exception):
    """The source's rows are incompatible with the stored rows. The message says why."""


@dataclass(frozen=True, slots=True)
class FillTask:
    """One series of the source, and the matching series of the tables.

    Attributes:
        within: the time of which the source has rows or evidence.
        proved: what the tables prove of it.
        missing: the time that may be filled.
    """

    source: LocalTableReader
    offered: StoredSeries
    view: SeriesView
    within: Range
    proved: Sequence[Range]
    missing: Sequence[Range]
    report: FillReport

    @property
    def shared(self) -> list[Range]:
        """The time that both sides claim."""
        return common(self.proved, self.offered.covered)

    @property
    def fillable(self) -> list[Range]:
        """The missing time that the source proves."""
        return common(self.missing, self.offered.covered)


def without(ranges: Sequence[Range], others: Iterable[Range]) -> list[Range]:
    """Return the parts of ascending ranges that lie outside all of ``others``."""
    if not ranges:
        return []
    whole = Range(ranges[0].start_ns, ranges[-1].end_ns)
    return subtract(whole, [*subtract(whole, ranges), *others])


def common(ranges: Sequence[Range], others: Iterable[Range]) -> list[Range]:
    """Return the parts of ascending ranges that lie inside ``others``."""
    return without(ranges, without(ranges, others))
