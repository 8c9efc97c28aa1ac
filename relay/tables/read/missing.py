"""Which time of a series is stored in full, and which is missing. Every call, route and job gets its answer here.

Callers differ only in where they find the evidence: in row groups, in a reader's answers, or in summaries.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from relay.model.evidence import Run, Span, find_consecutive_runs, joined
from relay.model.kinds.kind import Kind
from relay.model.ranges import ALL_TIME, Range, subtract

if TYPE_CHECKING:
    from relay.model.books.withdrawals import ReadPage
    from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = ["Evidence", "missing", "proved_time", "read_evidence"]


@dataclass(frozen=True, slots=True)
class Evidence:
    """The stored runs and spans that decide whether a range of one ticker and data kind is complete.

    Attributes:
        runs: those in the range and next to it, in any order.
        spans: those that touch it and that no gap refutes. Read them before the rows: what is committed in between can
            then only leave the answer too cautious.
        read: reads the rows. Without it, a book is judged by its row numbers alone.
        uncertain_ranges: where a book must be rebuilt to find its holes. By default everywhere.
    """

    runs: Sequence[Run]
    spans: Sequence[Span] = ()
    read: ReadPage | None = None
    uncertain_ranges: Sequence[Range] | None = None


def missing(kind: Kind, evidence: Evidence, within: Range) -> list[Range]:
    """Return the parts of a range that are not proved to be stored in full, ascending."""
    return subtract(within, proved_time(kind, evidence, within))


def proved_time(kind: Kind, evidence: Evidence, within: Range) -> list[Range]:
    """Return the time that is proved to be complete. Parts of the result outside ``within`` are not checked."""
    runs = joined(evidence.runs)
    rebuilding = kind.rule.rebuilding
    proved = kind.rule.proved(runs, evidence.spans)
    if rebuilding is None or evidence.read is None or not proved:
        return proved
    uncertain_ranges = [within] if evidence.uncertain_ranges is None else evidence.uncertain_ranges
    unknown = rebuilding.missing(evidence.read, within, runs, uncertain_ranges)
    return subtract(ALL_TIME, [*subtract(ALL_TIME, proved), *unknown])


def read_evidence(snapshot: SeriesSnapshot, kind: Kind, ticker: str, within: Range, spans: Sequence[Span]) -> Evidence:
    """Return the evidence about a range in one version of a kind's table."""
    runs, _ = snapshot.runs(ticker, within)
    neighbors = find_consecutive_runs(snapshot.neighbors(ticker, within), kind.storage.number)
    return Evidence(
        [*runs, *neighbors], spans, snapshot.pages_of(ticker), snapshot.uncertain_ranges(kind, within).of(ticker)
    )
