"""Removes damaged and lost files from their tables, with the spans and coverage of their rows (decision 0077).

Unlike a deletion it leaves no record that keeps rows out, so their time can be filled. It can be repeated after a kill.
"""

from __future__ import annotations

import os
import uuid
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.manifest import DataFile, ManifestContent, ManifestFile
from pyiceberg.table import Table

from relay.errors import RetryableError, SettingsError
from relay.model.books.validity import SET_ASIDE
from relay.model.evidence import UNORDERED_NUMBER, SpanSource
from relay.model.kinds.matching import matching_of
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, union
from relay.model.times import TIME_NS_MAX
from relay.protocol.recordings import BARS
from relay.protocol.v1.book_pb2 import BookUpdate
from relay.tables.catalog import storage_errors
from relay.tables.commits.manifests import file_name, summaries_in
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.iceberg.checked_reads import unchecked
from relay.tables.iceberg.checked_scans import checked_entries
from relay.tables.iceberg.claims import EVIDENCE_TABLES
from relay.tables.iceberg.data_files import write_files
from relay.tables.iceberg.files import is_local, plain_path, sync_path
from relay.tables.read.damage import FileVerdict, quarantine_folder, verdict_of, verify_data_files
from relay.tables.read.series_index import indexed_files
from relay.tables.rows.deleted import KIND_OF_TABLE
from relay.tables.rows.evidence_cuts import cut_coverage, cut_spans
from relay.tables.rows.summaries import NO_RUN
from relay.tables.schema import COVERAGE_TABLE, GAPS_TABLE, OHLC_TABLE, SERIES_TABLES, SPANS_TABLE, TABLE_COLUMNS
from relay.tables.store.bulk import BULK_WRITE_PROPERTY
from relay.tables.upkeep.lost_marks import possible_losses
from relay.tables.upkeep.rewrites import Removal, TableRewriter
from relay.tables.verify.marks import Finding, marks_of
from relay.tables.verify.stored import withdraw_verdicts

__all__ = ["DamagedFile", "DamagedFiles", "LostRows"]

_BLOCK_BYTES = 8 << 20
_QUIET_ROWS_MAX = 100_000
"""An upper bound for the rows of a day in which a book has no updates."""


class LostRows(NamedTuple):
    """The rows of one series in a file, and the time from the first to the end of the last."""

    ticker: str
    kind: str
    period_seconds: int
    rows: int
    span: Range


@dataclass(frozen=True, slots=True)
class DamagedFile:
    """A file that is damaged or lost.

    Attributes:
        series: what it held; empty if its manifest has no summary of it.
        losses: of a file of spans, the time that it may have marked as lost. All of that time becomes missing.
    """

    table: str
    file: DataFile
    verdict: FileVerdict
    series: Sequence[LostRows]
    losses: Sequence[Finding] = ()

    @property
    def absent_folder(self) -> Path | None:
        """The file's local folder if that is missing too, as on a disk that is not mounted; otherwise None."""
        folder = Path(plain_path(self.file.file_path)).parent
        return folder if is_local(self.file.file_path) and not folder.is_dir() else None


class DamagedFiles(TableRewriter):
    """Finds damaged and lost files and sets them aside. It may run concurrently with the jobs."""

    def find(self, names: Sequence[str] = ()) -> list[DamagedFile]:
        """Return the damaged or lost files among those named, or among all. Only base names are compared.

        Raises:
            SettingsError: no table has a file of a name.
        """
        wanted = {_base_name(name) for name in names}
        unknown = set(wanted)
        found = []
        for name in TABLE_COLUMNS:
            with storage_errors(f"checking the files of market.{name}"):
                table = self._table(name)
                for manifest in head_manifests(table):
                    files = [
                        file
                        for file in _manifest_data_files(table, manifest)
                        if not names or _file_base_name(file) in wanted
                    ]
                    unknown -= set(map(_file_base_name, files))
                    found += _find_damaged_files(table, manifest, files)
        if unknown:
            raise SettingsError(
                f"expected a data file of the tables, but none is named {min(unknown)}; it may have been replaced or "
                "set aside already. Without a name, all files are checked"
            )
        return [self._with_losses(one) for one in self._files_still_in_table(found)]

    def set_aside(self, damaged: Sequence[DamagedFile]) -> list[str]:
        """Remove the files from their tables; return where each is kept. A lost file gets an empty placeholder.

        Raises:
            RetryableError: the tables are unavailable, a file is intact by now, or another file of evidence is damaged.
        """
        with storage_errors("keeping the damaged files"):
            for one in damaged:
                if not verdict_of(self._table(one.table), one.file).problem:
                    raise RetryableError(
                        f"nothing was set aside, because {_file_base_name(one.file)} is intact by now; try again"
                    )
            kept = [_copy_aside(self._table(one.table), one.file) for one in damaged]
            cuts = _LostTimeRanges(damaged, {one.table: self._table(one.table) for one in damaged})
        # Drop damaged files of spans and coverage first, because the next steps read those tables.
        self._remove_from_tables([one for one in damaged if one.table in EVIDENCE_TABLES])
        withdraw_verdicts(self._catalog, Range(0, TIME_NS_MAX), cuts.ranges_to_verify_again)
        self._remove(cuts.removals())
        self._remove_from_tables([one for one in damaged if one.table not in EVIDENCE_TABLES])
        # Repeat, because a fetch may have found its rows in the files meanwhile, and recorded them as complete again.
        self._remove(cuts.removals())
        return kept

    def _with_losses(self, damaged: DamagedFile) -> DamagedFile:
        if damaged.table != SPANS_TABLE:
            return damaged
        with storage_errors("reading the summaries of the stored rows"):
            return replace(damaged, losses=list(possible_losses(damaged.file, self._table)))

    def _remove_from_tables(self, damaged: Sequence[DamagedFile]) -> None:
        for name in dict.fromkeys(one.table for one in damaged):
            old = [one.file for one in damaged if one.table == name]
            losses = [loss for one in damaged if one.table == name for loss in one.losses]
            with storage_errors(f"writing to market.{name}"):
                table = self._table(name)
                new = _loss_markers(table, old) if name == BOOK.storage.table else []
                if losses:
                    new = write_files(table.metadata, marks_of(losses), table.io)
            if not self._commit(name, old=old, new=new, properties={BULK_WRITE_PROPERTY: uuid.uuid4().hex}):
                raise RetryableError(f"another process has taken one of these files out of market.{name}; try again")

    def _files_still_in_table(self, found: Sequence[DamagedFile]) -> list[DamagedFile]:
        """Leave out the files that seem lost because maintenance has replaced them during a long check."""
        listed = set[str]()
        for name in {one.table for one in found}:
            with storage_errors(f"reading market.{name}"):
                table = self._table(name)
                listed.update(
                    file.file_path for one in head_manifests(table) for file in _manifest_data_files(table, one)
                )
        return [one for one in found if one.file.file_path in listed]


class _LostTimeRanges:
    """The time to remove from spans and coverage for damaged files, by their summaries or else their column bounds."""

    def __init__(self, damaged: Sequence[DamagedFile], tables: Mapping[str, Table]) -> None:
        self._tables = tables
        self._summarized_ranges = defaultdict[tuple[str, str, int], list[Range]](list)
        for rows in (rows for one in damaged for rows in one.series):
            self._summarized_ranges[rows.ticker, rows.kind, rows.period_seconds].append(rows.span)
        self._unsummarized_files = [
            one for one in damaged if not one.series and one.table in (OHLC_TABLE, *SERIES_TABLES)
        ]
        self._gaps = [one for one in damaged if one.table == GAPS_TABLE]
        self._losses = defaultdict[tuple[str, str], list[Range]](list)
        for loss in (loss for one in damaged for loss in one.losses):
            self._losses[loss.ticker, loss.kind] += loss.lost

    def ranges_to_verify_again(self, ticker: str, kind: str) -> list[Range]:
        """Include the possible losses, because candles that agree make those of trades complete again."""
        return union([*self.ranges_for_series(ticker, kind, 0), *self._losses.get((ticker, kind), ())])

    def removals(self) -> dict[str, Removal]:
        if not (self._summarized_ranges or self._unsummarized_files or self._gaps):
            return {}
        return {
            COVERAGE_TABLE: Removal(AlwaysTrue(), partial(cut_coverage, self._ranges_for_coverage_row)),
            SPANS_TABLE: Removal(AlwaysTrue(), partial(cut_spans, self._ranges_for_span_row)),
        }

    def _ranges_for_coverage_row(self, row: Mapping[str, Any]) -> Sequence[Range]:
        period = row["period_seconds"]
        return self.ranges_for_series(row["ticker"], BARS if period else TICK.name, period)

    def _ranges_for_span_row(self, row: Mapping[str, Any]) -> Sequence[Range]:
        # Drop a feed's span if a file of gaps is lost, because one of those gaps may have refuted it.
        is_of_feed = (row["source"], row["kind"]) == (SpanSource.FEED, TICK.name)
        is_refutable = is_of_feed and row["last_number"] not in (None, UNORDERED_NUMBER)
        if is_refutable and any(self._may_hold(one, row["ticker"], 0) for one in self._gaps):
            return [Range(row["start_ns"], row["end_ns"])]
        return self.ranges_for_series(row["ticker"], row["kind"], 0)

    def ranges_for_series(self, ticker: str, kind: str, period: int) -> list[Range]:
        spans = list(self._summarized_ranges.get((ticker, kind, period), ()))
        own = (one for one in self._unsummarized_files if KIND_OF_TABLE[one.table] == kind)
        spans += [_extend_to_bar_end(one.verdict.span, period) for one in own if self._may_hold(one, ticker, period)]
        # Widen the range, because another source's span may cover the same record at a slightly different time.
        near_ns = matching_of(KINDS[kind]).near_ns if spans and kind != BARS and KINDS[kind].no_feed else 0
        return [Range(one.start_ns - near_ns, one.end_ns + near_ns) for one in spans]

    def _may_hold(self, damaged: DamagedFile, ticker: str, period: int) -> bool:
        table = self._tables[damaged.table]
        if damaged.table in SERIES_TABLES:
            files = indexed_files(table, ticker, damaged.verdict.span)
            return any(one.path == damaged.file.file_path for one in files)
        lower, upper = _column_bounds(table, damaged.file, "ticker")
        if not (lower or b"") <= ticker.encode() <= (upper or b"\xff"):
            return False
        lower, upper = _column_bounds(table, damaged.file, "period_seconds") if period else (None, None)
        return not (lower and upper) or int.from_bytes(lower, "little") <= period <= int.from_bytes(upper, "little")


def _loss_markers(table: Table, files: Sequence[DataFile]) -> list[DataFile]:
    """Write an INVALID row in place of each removed book run that may have ended because updates were lost.

    The original INVALID row invalidated the time since the last update, which would otherwise be treated as known
    again.
    """
    parts = [summaries_in(one, table.io) for one in head_manifests(table) if one.content == ManifestContent.DATA]
    summaries = pa.concat_tables(parts).filter(pc.field("first") != NO_RUN)
    losses = summaries.filter(pc.field("loss_ns") > 0).to_pylist()
    rows = [
        _loss_marker(run)
        for run in summaries.filter(pc.field("file").isin([file_name(one) for one in files])).to_pylist()
        if any(_loss_may_end_run(loss, run) for loss in losses)
    ]
    return write_files(table.metadata, pa.Table.from_pylist(rows, BOOK.storage.columns), table.io) if rows else []


def _loss_may_end_run(loss: Mapping[str, Any], run: Mapping[str, Any]) -> bool:
    """Return whether a reported loss of book updates may belong to a file's run of rows.

    Its row number must lie in the run or shortly after it, because the run may continue in a later file.
    """
    return bool(loss["ticker"] == run["ticker"] and run["first"] <= loss["first"] <= run["last"] + _QUIET_ROWS_MAX)


def _loss_marker(run: Mapping[str, Any]) -> dict[str, Any]:
    marker = BookUpdate(kind=BookUpdate.INVALID, reason=SET_ASIDE)
    time_ns = run["first_ns"]
    place = {"number": run["first"], "time": time_ns // 1_000, "time_ns": time_ns, "received_ns": 0}
    return {"ticker": run["ticker"], "log_partition": -1, "log_offset": -1, **place, **BOOK.storage.to_row(marker)}


def _column_bounds(table: Table, file: DataFile, column: str) -> tuple[bytes | None, bytes | None]:
    field_id = table.schema().find_field(column).field_id
    return (file.lower_bounds or {}).get(field_id), (file.upper_bounds or {}).get(field_id)


def _manifest_data_files(table: Table, manifest: ManifestFile) -> list[DataFile]:
    if manifest.content != ManifestContent.DATA:
        return []
    return [entry.data_file for entry in checked_entries(manifest, table.io)]


def _find_damaged_files(table: Table, manifest: ManifestFile, files: Sequence[DataFile]) -> list[DamagedFile]:
    return [
        DamagedFile(table.name()[-1], file, verdict, _lost_rows_by_series(table, manifest, file))
        for file, verdict in zip(files, verify_data_files(table, files), strict=True)
        if verdict.problem
    ]


def _lost_rows_by_series(table: Table, manifest: ManifestFile, file: DataFile) -> list[LostRows]:
    own = summaries_in(manifest, table.io).filter((pc.field("file") == file_name(file)) & pc.field("ticker").is_valid())
    totals = own.group_by(["ticker", "period_seconds"]).aggregate(
        [("rows", "sum"), ("min_ns", "min"), ("max_ns", "max")]
    )
    found = []
    for row in totals.sort_by("ticker").to_pylist():
        period = row["period_seconds"]
        span = _extend_to_bar_end(Range(row["min_ns_min"], row["max_ns_max"] + 1), period)
        found.append(LostRows(row["ticker"], KIND_OF_TABLE[table.name()[-1]], period, row["rows_sum"], span))
    return found


def _extend_to_bar_end(times: Range, period_seconds: int) -> Range:
    """Extend a range of bar starts to the end of the last bar. A range of other rows is returned unchanged."""
    return Range(times.start_ns, times.end_ns - 1 + period_seconds * SECOND_NS) if period_seconds else times


def _copy_aside(table: Table, file: DataFile) -> str:
    target = f"{quarantine_folder(table.location())}/{_file_base_name(file)}"
    if is_local(target) and _try_hard_link(Path(plain_path(file.file_path)), Path(plain_path(target))):
        return target
    with (
        table.io.new_output(target).create(overwrite=True) as output,
        suppress(FileNotFoundError),
        unchecked(table.io.new_input(file.file_path)).open() as source,
    ):
        while block := source.read(_BLOCK_BYTES):
            output.write(block)
    return target


def _try_hard_link(path: Path, target: Path) -> bool:
    """Try a hard link, which needs no room and also keeps what the disk cannot read."""
    target.parent.mkdir(exist_ok=True)
    # An interrupted run may have left half a copy.
    if path.exists():
        target.unlink(missing_ok=True)
    with suppress(OSError):
        os.link(path, target)
    for folder in (target.parent, target.parent.parent):
        sync_path(folder)
    return target.exists()


def _file_base_name(file: DataFile) -> str:
    return _base_name(file.file_path)


def _base_name(location: str) -> str:
    return location.rpartition("/")[2]
