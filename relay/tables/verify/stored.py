"""Reads and writes ``market.verdicts``, which has one row for each market, data kind and UTC day."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.expressions import And
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table

from relay.model.periods import DAY_NS
from relay.model.ranges import Range, intersect, subtract
from relay.tables.catalog import TableSettings, ensure_tables, existing_table, open_catalog, open_table, storage_errors
from relay.tables.commits.file_changes import FileChange
from relay.tables.commits.file_rewrites import file_rows
from relay.tables.commits.scan_cache import plan_files
from relay.tables.commits.transaction import commit
from relay.tables.errors import DamagedFileError
from relay.tables.filters import equal_filter, overlap_filter, tickers_filter
from relay.tables.iceberg.data_files import write_files
from relay.tables.rows.loss_marks import outlives_recording
from relay.tables.schema import VERDICTS_COLUMNS, VERDICTS_TABLE, conform_to_schema
from relay.tables.verify.findings import findings_of
from relay.tables.verify.marks import Finding, has_marks, store_findings, withdraw_marks
from relay.tables.verify.verdicts import VerifiedDay

__all__ = ["VerdictWriter", "read_verdicts", "withdraw_verdicts"]

_KEY = ("ticker", "start_ns", "kind")


def read_verdicts(
    catalog: Catalog | None,
    pattern: str,
    within: Range,
    *,
    verdict: str = "",
    names: Sequence[str] = (),
    allowed: Sequence[str] = ("*",),
) -> pa.Table:
    """Return the rows of the days that touch a range, by ticker, day and kind.

    Args:
        verdict: only the rows with this verdict.
        names: only these columns, and the key. Most of the bytes are in ``witnesses``.
        allowed: a user's ticker list.
    """
    wanted_names = {*_KEY, *(names or VERDICTS_COLUMNS.names)}
    columns = pa.schema(one for one in VERDICTS_COLUMNS if one.name in wanted_names)
    matching = overlap_filter(within)
    if "*" not in pattern:
        matching = And(matching, tickers_filter([pattern]))
    if verdict:
        matching = And(matching, equal_filter("verdict", verdict))
    with storage_errors("reading market.verdicts"):
        table = open_table(catalog, VERDICTS_TABLE)
        if table is None or not (tasks := plan_files(table.scan(matching))):
            return columns.empty_table()
        scan = ArrowScan(table.metadata, table.io, table.schema().select(*columns.names), matching)
        rows = conform_to_schema(scan.to_table(tasks), columns)
    named = (one for one in pc.unique(rows["ticker"]).to_pylist() if fnmatchcase(one, pattern))
    wanted = [one for one in named if any(fnmatchcase(one, listed) for listed in allowed)]
    rows = rows.filter(pc.is_in(rows["ticker"], pa.array(wanted, pa.string())))
    return rows.sort_by([(name, "ascending") for name in _KEY])


def withdraw_verdicts(
    catalog: Catalog,
    within: Range,
    changed: Callable[[str, str], Sequence[Range]],
    *,
    is_deleted: bool = False,
    ends_losses: Callable[[str], bool] = lambda _: False,
) -> None:
    """Withdraw the verdicts and marks on rows that are about to change.

    Args:
        changed: given a ticker and a kind, returns the time that changes. All of it lies ``within``.
        is_deleted: no row will be left there, so a whole day loses its verdict.
        ends_losses: given a kind, returns whether the time that a check has marked as lost loses that mark.
    """

    def rows_after_withdrawal(row: dict[str, Any]) -> list[dict[str, Any]]:
        day = Range(row["start_ns"], row["end_ns"])
        if not (touched := intersect(day, changed(row["ticker"], row["kind"]))):
            return [row]
        if is_deleted and not subtract(day, touched):
            return []
        return [VerifiedDay.of_row(row).withdrawn(touched).as_row()]

    def attempt(table: Table) -> None:
        old = []
        new = []
        for task in plan_files(table.scan(overlap_filter(within))):
            rows = _readable_rows(table, task)
            if (left := [one for row in rows for one in rows_after_withdrawal(row)]) != rows:
                old.append(task.file)
                new += _write_verdict_files(table, left)
        if old:
            FileChange(new, old).commit(table, {})

    withdraw_marks(catalog, within.start_ns, changed, ends_losses=ends_losses)
    with storage_errors("reading market.verdicts"):
        table = open_table(catalog, VERDICTS_TABLE)
        if table is None or not plan_files(table.scan(overlap_filter(within))):
            return
    commit(catalog, VERDICTS_TABLE, attempt)


class VerdictWriter:
    """Opens the catalog, and creates the tables that are missing."""

    def __init__(self, settings: TableSettings) -> None:
        self._catalog = open_catalog(settings)
        with storage_errors("creating the tables"):
            ensure_tables(self._catalog)

    def store(self, verdicts: Sequence[VerifiedDay]) -> None:
        """Replace the stored verdicts on these whole days. A series without rows on that day loses its verdict."""
        # The marks go first, because a day that has its verdicts is not verified again.
        self.store_findings(list(findings_of(verdicts)))
        now_ns = time.time_ns()
        for day in sorted({one.span for one in verdicts}):
            _store_day(self._catalog, day, [replace(one, verified_at_ns=now_ns) for one in verdicts if one.span == day])

    def store_findings(self, findings: Sequence[Finding]) -> None:
        """Change the grades of some series."""
        store_findings(self._catalog, findings)

    def mark_earlier_verdicts(self, is_stopping: Callable[[], bool]) -> None:
        """Store the marks of the verdicts that a release before 0.7.0 has left, unless there are marks already."""
        if has_marks(self._catalog):
            return
        findings: list[Finding] = []
        with storage_errors("reading market.verdicts"):
            table = existing_table(self._catalog, VERDICTS_TABLE)
            for task in plan_files(table.scan()):
                if is_stopping():
                    return
                findings += findings_of(map(VerifiedDay.of_row, _readable_rows(table, task)))
        self.store_findings(findings)

    def withdraw(self, ticker: str, kind: str, ranges: Sequence[Range], *, keeps_losses: bool = False) -> None:
        """Withdraw the verdicts on some ascending ranges of a series, whose rows are about to be replaced."""
        withdraw_verdicts(
            self._catalog,
            Range(ranges[0].start_ns, ranges[-1].end_ns),
            lambda *series: ranges if series == (ticker, kind) else (),
            ends_losses=lambda _: not (keeps_losses or outlives_recording(kind)),
        )

    def days(self) -> dict[Range, bool]:
        """Return the days that have verdicts, and whether any of those differs, is withdrawn or cannot be read."""
        days: dict[Range, bool] = {}
        with storage_errors("reading market.verdicts"):
            table = existing_table(self._catalog, VERDICTS_TABLE)
            field_id = table.schema().find_field("start_ns").field_id
            for task in plan_files(table.scan()):
                first = int.from_bytes(task.file.lower_bounds[field_id], "little")
                last = int.from_bytes(task.file.upper_bounds[field_id], "little")
                is_open = _has_unresolved_verdicts(table, task)
                for at in range(first, last + 1, DAY_NS):
                    day = Range(at, at + DAY_NS)
                    days[day] = is_open or days.get(day, False)
        return days

    def close(self) -> None:
        """Close the catalog's connections."""
        self._catalog.close()


def _store_day(catalog: Catalog, day: Range, verdicts: Sequence[VerifiedDay]) -> None:
    """Rewrite the day's files, so that the table needs no compaction."""

    def attempt(table: Table) -> None:
        tasks = plan_files(table.scan(overlap_filter(day)))
        old = file_rows(table, tasks).to_pylist() if tasks else []
        rows = {(row["ticker"], row["kind"], row["start_ns"]): row for row in old}
        for one in verdicts:
            key = one.ticker, one.kind, day.start_ns
            earlier = VerifiedDay.of_row(rows.pop(key)) if key in rows else None
            if one.rows != 0 or one.difference_count:
                rows[key] = one.recalling(earlier).as_row()
        files = _write_verdict_files(table, list(rows.values()))
        if files or tasks:
            FileChange(files, [task.file for task in tasks]).commit(table, {})

    commit(catalog, VERDICTS_TABLE, attempt)


def _write_verdict_files(table: Table, rows: Sequence[dict[str, Any]]) -> list[DataFile]:
    if not rows:
        return []
    return write_files(table.metadata, pa.Table.from_pylist(rows, VERDICTS_COLUMNS).sort_by("ticker"), table.io)


def _has_unresolved_verdicts(table: Table, task: FileScanTask) -> bool:
    try:
        rows = file_rows(table, [task], ("verdict", "rows"))
    except DamagedFileError, FileNotFoundError:
        return True
    return rows["rows"].null_count > 0 or "differs" in pc.unique(rows["verdict"]).to_pylist()


def _readable_rows(table: Table, task: FileScanTask) -> list[dict[str, Any]]:
    """Return a file's verdicts, or none if it is damaged, so that the damage does not block a deletion."""
    try:
        return list(file_rows(table, [task]).to_pylist())
    except DamagedFileError, FileNotFoundError:
        return []
