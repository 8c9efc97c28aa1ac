"""Stores what second sources have shown about stored time, as marks in ``market.spans`` (decision 0094).

The checks of the last minutes and the daily verification both write them, and grades are read from them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.expressions import And, BooleanExpression
from pyiceberg.table import Table

from relay.model.evidence import CHECKED_NUMBER, LOSS_NUMBER, Span, SpanSource
from relay.model.kinds.registry import QUOTE
from relay.model.periods import DAY_NS
from relay.model.ranges import Range, subtract_all, union
from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.file_changes import FileChange
from relay.tables.commits.file_rewrites import without
from relay.tables.commits.priority_lock import one_thread_at_a_time
from relay.tables.commits.scan_cache import plan_files
from relay.tables.commits.transaction import commit
from relay.tables.filters import equal_filter, since_filter
from relay.tables.iceberg.data_files import write_files
from relay.tables.read.scans import read_scan
from relay.tables.rows.imported import without_simulated
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.schema import SPANS_COLUMNS, SPANS_TABLE

__all__ = ["Finding", "has_marks", "loss_marks", "lost_ranges", "marks_of", "store_findings", "withdraw_marks"]

_Series = tuple[str, str]
_ORIGINS = {CHECKED_NUMBER: "checked", LOSS_NUMBER: "lost"}
_OWN = equal_filter("source", SpanSource.CHECK)


class Finding(NamedTuple):
    """What a second source has shown about one series.

    Attributes:
        agreeing: this time becomes checked, and an earlier finding's loss of trades in it is withdrawn.
        differing: this time is no longer checked.
        lost: this time becomes missing, until a fetch or a file has its rows.
    """

    ticker: str
    kind: str
    agreeing: Sequence[Range] = ()
    differing: Sequence[Range] = ()
    lost: Sequence[Range] = ()


class _Marks(NamedTuple):
    checked: Sequence[Range] = ()
    lost: Sequence[Range] = ()

    def after(self, findings: Sequence[Finding]) -> _Marks:
        agreeing = [span for one in findings for span in one.agreeing]
        differing = [span for one in findings for span in one.differing]
        lost = [span for one in findings for span in one.lost]
        # A candle can be corrected. A loss of quotes stands, because a repeated check may see only the end of a delay.
        withdrawn = [span for one in findings if one.kind != QUOTE.name for span in one.agreeing]
        lost = union([*subtract_all(self.lost, withdrawn), *lost])
        return _Marks(subtract_all([*self.checked, *agreeing], [*differing, *lost]), lost)

    def without(self, ranges: Sequence[Range], *, ends_losses: bool) -> _Marks:
        lost = subtract_all(self.lost, ranges) if ends_losses else self.lost
        return _Marks(subtract_all(self.checked, ranges), lost)


def store_findings(catalog: Catalog, findings: Sequence[Finding]) -> None:
    """Apply findings to the marks, in one commit. Adjacent marks are joined, so a sound series has one row."""
    starts = [one.start_ns for finding in findings for one in (*finding.agreeing, *finding.differing, *finding.lost)]
    if not starts:
        return
    by_series = defaultdict[_Series, list[Finding]](list)
    for finding in findings:
        by_series[finding.ticker, finding.kind].append(finding)

    def change(marks: dict[_Series, _Marks]) -> None:
        for series, own in by_series.items():
            marks[series] = marks.get(series, _Marks()).after(own)

    _change_marks(catalog, min(starts), change)


def marks_of(findings: Sequence[Finding]) -> pa.Table:
    """Return the rows that mark the losses of some findings, for a caller that commits them with another change."""
    lost = defaultdict[_Series, list[Range]](list)
    for one in findings:
        lost[one.ticker, one.kind] += one.lost
    return spans_table(_rows_of_marks({series: _Marks(lost=union(own)) for series, own in lost.items()}))


def withdraw_marks(
    catalog: Catalog,
    since_ns: int,
    changed: Callable[[str, str], Sequence[Range]],
    *,
    ends_losses: Callable[[str], bool],
) -> None:
    """Remove the marks of rows that are about to change. ``changed`` returns that time of a ticker and kind."""

    def change(marks: dict[_Series, _Marks]) -> None:
        for (ticker, kind), own in marks.items():
            marks[ticker, kind] = own.without(changed(ticker, kind), ends_losses=ends_losses(kind))

    if has_marks(catalog, since_ns):
        _change_marks(catalog, since_ns, change)


def loss_marks(spans: pa.Table) -> pa.Table:
    """Return the spans with which the checks have marked time as lost."""
    return spans.filter((pc.field("source") == str(SpanSource.CHECK)) & (pc.field("last_number") == LOSS_NUMBER))


def lost_ranges(spans: pa.Table) -> list[Range]:
    """Return the time that a check or the feed itself has marked as lost among one series' spans."""
    marks = spans.filter(pc.field("last_number") == LOSS_NUMBER)
    return union(map(Range, marks["start_ns"].to_pylist(), marks["end_ns"].to_pylist(), strict=True))


def has_marks(catalog: Catalog, since_ns: int = 0) -> bool:
    """Return whether a mark ends on the day of a time, or later."""
    with storage_errors("reading market.spans"):
        table = open_table(catalog, SPANS_TABLE)
        return table is not None and table.scan(_marks_since(since_ns), ("source",), limit=1).to_arrow().num_rows > 0


def _marks_since(since_ns: int) -> BooleanExpression:
    # Whole days are rewritten, so that each keeps its marks in one file.
    return And(_OWN, since_filter("end", since_ns // DAY_NS * DAY_NS))


def _change_marks(catalog: Catalog, since_ns: int, change: Callable[[dict[_Series, _Marks]], None]) -> None:
    matching = _marks_since(since_ns)

    def attempt(table: Table) -> None:
        scan = table.scan(matching)
        tasks = plan_files(scan)
        before = _marks_of_rows(read_scan(scan, SPANS_COLUMNS, order_by="end_ns", tasks=tasks).to_pylist())
        after = dict(before)
        change(after)
        if all(own == before.get(series, _Marks([], [])) for series, own in after.items()):
            return
        rows = without_simulated(spans_table(_rows_of_marks(after)), table.properties)
        old, rest = without(table, matching, tasks) if before else ([], [])
        new = write_files(table.metadata, rows, table.io, sources=old) if len(rows) else []
        if old or new:
            FileChange([*rest, *new], old).commit(table, {})

    with one_thread_at_a_time(SPANS_TABLE):
        commit(catalog, SPANS_TABLE, attempt)


def _marks_of_rows(rows: Iterable[dict[str, Any]]) -> dict[_Series, _Marks]:
    found = defaultdict[_Series, dict[int, list[Range]]](lambda: defaultdict(list))
    for row in rows:
        found[row["ticker"], row["kind"]][row["last_number"]].append(Range(row["start_ns"], row["end_ns"]))
    return {series: _Marks(union(own[CHECKED_NUMBER]), union(own[LOSS_NUMBER])) for series, own in found.items()}


def _rows_of_marks(marks: dict[_Series, _Marks]) -> Iterator[dict[str, Any]]:
    for (ticker, kind), own in sorted(marks.items()):
        for number, ranges in ((CHECKED_NUMBER, own.checked), (LOSS_NUMBER, own.lost)):
            for one in ranges:
                span = Span(one.start_ns, one.end_ns, last=number)
                yield span_row(ticker, span, source=SpanSource.CHECK, origin=_ORIGINS[number], kind=kind)
