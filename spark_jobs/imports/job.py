"""An import: read and check every file, write data files by chunk, commit once."""

from __future__ import annotations

import signal
import tempfile
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import pyarrow as pa

from relay.errors import RelayError, RetryableError, SettingsError
from relay.files.bad_rows import LISTED_MAX, BadRowsError
from relay.files.options import ReadOptions
from relay.files.reader import PARTIAL_BARS, PARTIAL_TRADES, MarketFile
from relay.observability.progress import progress_bar
from relay.protocol.intervals import IntervalSet
from relay.protocol.periods import NANOSECONDS, align_down_ns, align_up_ns, check_period
from relay.protocol.ranges import Range, union
from relay.protocol.settling import default_settling
from relay.protocol.tickers import Ticker
from relay.tables import TableSettings
from relay.tables.bulk import BulkWriter
from relay.tables.files import file_system
from relay.tables.folder_source import FolderSource
from relay.tables.reader import open_tables
from relay.tables.schema import COVERAGE_COLUMNS, COVERAGE_TABLE, OHLC_TABLE, TICKS_TABLE
from spark_jobs.imports.report import FileReport, ImportReport
from spark_jobs.imports.resolve import OTHER_GRID, REPLACED, is_mostly_on_grid
from spark_jobs.imports.runners import ChunkRunner, run_here
from spark_jobs.imports.simulation import SimulatedTicker
from spark_jobs.imports.spans import has_ids, store_spans, withdraw_spans
from spark_jobs.imports.staging import Staging
from spark_jobs.imports.step import EDGE_IDS, OFF_GRID, ChunkResult, ImportParameters, InputFile

__all__ = ["ImportRequest", "run_import"]

_TRIES = 3
_RANGES_PER_ROW = 1_000


@dataclass(frozen=True, slots=True)
class ImportRequest:
    """The arguments of ``relay import``."""

    paths: Sequence[Path]
    ticker: Ticker
    options: ReadOptions = field(default_factory=ReadOptions)
    replace: bool = False
    complete: bool = False
    skip_off_grid: bool = False
    skip_bad_rows: bool = False


def run_import(
    request: ImportRequest, tables: TableSettings | None, runner_for: Callable[[int], ChunkRunner] = lambda _: run_here
) -> ImportReport:
    """Import files, or with no ``tables`` only check them. ``runner_for`` is given the number of rows.

    Raises:
        SettingsError: a file cannot be read, or contradicts another file or the table. Nothing is stored then.
    """
    ticker, now_ns = str(request.ticker), time.time_ns()
    writer = None if tables is None else BulkWriter(tables)
    with closing(_new_staging(writer)) as staging:
        files = _stage_all(request, staging)
        period_seconds = _common_period(files)
        settling_ns = default_settling(request.ticker.exchange).bars_seconds * NANOSECONDS
        inputs = tuple(
            InputFile(_name(path), min(path.stat().st_mtime_ns, now_ns) - settling_ns) for path in request.paths
        )
        parameters = ImportParameters(
            ticker,
            period_seconds,
            inputs,
            now_ns,
            request.replace,
            request.skip_off_grid,
            skip_bad_rows=request.skip_bad_rows,
        )
        run, chunks = runner_for(staging.rows), staging.chunks()
        simulated = None
        if tables is not None and (source := FolderSource.of(tables)).simulates(ticker):
            taken = SimulatedTicker(tables, ticker, source)
            # Files that would be refused must not cost the ticker its rows.
            if not taken.is_claimed and (refusal := _refusal(run(parameters, chunks))):
                raise refusal
            simulated = taken.claim(ImportReport(ticker, period_seconds, files, is_dry_run=False))
        for _ in range(_TRIES):
            view = (
                writer.view(OHLC_TABLE if period_seconds else TICKS_TABLE, ticker, period_seconds) if writer else None
            )
            results = run(replace(parameters, view=view), chunks)
            written = [file for result in results for file in result.files]
            error = _refusal(results)
            report = ImportReport(ticker, period_seconds, files, is_dry_run=writer is None, simulated=simulated)
            if error is None:
                _summarize(report, results, is_complete=request.complete)
                if writer is None or tables is None or view is None:
                    return report
                replaced = union(result.span for result in results if result.is_rewrite)
                if replaced and not period_seconds:
                    withdraw_spans(writer, ticker, files)
                replacing = [_name(path) for path in request.paths if report.counts[REPLACED]]
                with _uninterrupted():
                    if not written or writer.commit(
                        view, written, read=union(staging.spans), replaced=replaced, replacing=replacing
                    ):
                        _cover(writer, tables, report, now_ns)
                        if not period_seconds:
                            store_spans(writer, ticker, files, results, is_complete=request.complete)
                        return report
            if view is not None:
                view.discard(written)
            if error is not None:
                raise error
    raise RetryableError(
        f"the platform keeps writing {ticker} in the files' range; nothing was imported, try again later"
    )


def _name(path: Path) -> str:
    return path.name.encode(errors="replace").decode()


def _new_staging(writer: BulkWriter | None) -> Staging:
    if writer is None:
        return Staging(pa.fs.LocalFileSystem(), tempfile.mkdtemp(prefix="relay-import-"))
    # Inside a table's folder, so that maintenance removes what a killed import leaves behind.
    view = writer.view(TICKS_TABLE, "")
    return Staging(*file_system(f"{view.metadata.location}/data/import-{uuid.uuid4().hex}", view.properties))


def _stage_all(request: ImportRequest, staging: Staging) -> list[FileReport]:
    """Read on after a file with bad rows, so that one refusal lists those of all files."""
    files, refusals = [], []
    for path in request.paths:
        try:
            files.append(_stage(path, request, staging))
        except BadRowsError as error:
            refusals.append(str(error))
    if refusals:
        raise BadRowsError("\n".join(refusals))
    return files


def _stage(path: Path, request: ImportRequest, staging: Staging) -> FileReport:
    file = MarketFile(path, request.ticker, request.options, skip_bad_rows=request.skip_bad_rows)
    report = FileReport(str(path), file.plan.kind, file.source.container, file.plan.layout, file.columns)

    def watched(show: Callable[[float], None]) -> Iterator[pa.Table]:
        for rows in file.batches():
            report.add(rows)
            show(file.source.fraction_read())
            yield rows

    with progress_bar(f"reading {_name(path)}") as show:
        staging.add(watched(show))
    partial = PARTIAL_BARS if file.plan.kind == "bars" else PARTIAL_TRADES
    if request.complete and file.skipped[partial] and "id" not in file.columns:
        raise SettingsError(
            f"{path} has {file.skipped[partial]} {partial}, which --complete would record as periods without "
            "trades; fill them in, or leave out --complete"
        )
    bad, is_bars = file.bad_rows, file.plan.kind == "bars"
    if request.complete and bad.count and (len(bad.times_ns) < bad.count if is_bars else "id" not in file.columns):
        raise SettingsError(
            f"{path} has {bad.count} bad rows, so it is not complete, and their place is unknown; leave out --complete"
        )
    report.bad_rows = bad
    report.period_seconds, report.skipped = file.period_seconds, file.skipped
    report.notes[:0] = file.notes
    return report


def _common_period(files: Sequence[FileReport]) -> int:
    """Return the period of the bars, or 0 for trades."""
    if len({file.kind for file in files}) > 1:
        raise SettingsError("expected only bars or only trades, found both; import them separately")
    if files[0].kind == "trades":
        return 0
    periods = {file.period_seconds: file.path for file in files if file.period_seconds}
    if len(periods) != 1:
        found = ", ".join(f"{seconds} s in {path}" for seconds, path in periods.items()) or "single bars"
        raise SettingsError(f"expected bars of one period, found {found}; pass --period, or import them separately")
    return check_period(next(iter(periods)))


def _refusal(results: Sequence[ChunkResult]) -> RelayError | None:
    return (
        next((result.error for result in results if result.error), None) or _id_disorder(results) or _emptiness(results)
    )


def _emptiness(results: Sequence[ChunkResult]) -> SettingsError | None:
    """An import that skips what the files hold is no success."""
    kept = sum(result.counts.total() for result in results)
    skipped = sum((result.skipped for result in results), Counter[str]())
    found = ", ".join(f"{count} {reason}" for reason, count in skipped.items())
    if skipped[OFF_GRID] and not is_mostly_on_grid(skipped[OFF_GRID], skipped[OFF_GRID] + kept):
        return SettingsError(f"expected most bars on the grid, found {found} and {kept} on it; {OTHER_GRID}")
    return None if kept else SettingsError(f"expected rows to import, found only {found}; nothing was stored")


def _id_disorder(results: Sequence[ChunkResult]) -> SettingsError | None:
    """Each chunk's ids are unique; across chunks they are if they ascend, apart from a few at the edges."""
    for early, late in pairwise(result.edge_ids for result in results if result.edge_ids and result.edge_ids[0] >= 0):
        if set(early) & set(late) or late[0] < early[-EDGE_IDS:][0] or early[-1] > late[:EDGE_IDS][-1]:
            return SettingsError(
                f"expected trade ids that rise with time, found the id {late[0]} after {early[-1]}; "
                "if that column is not the exchange's trade id, pass --columns id=none"
            )
    return None


def _summarize(report: ImportReport, results: Sequence[ChunkResult], *, is_complete: bool) -> None:
    report.counts = sum((result.counts for result in results), Counter())
    report.skipped = sum((*(one.skipped for one in results), *(one.skipped for one in report.files)), Counter())
    report.bad_rows = [f"{file.path}, {text}" for file in report.files for _, text in file.bad_rows.first]
    report.bad_rows += [line for result in results for line in result.bad_rows][:LISTED_MAX]
    if period := report.period_seconds:
        wholes = [
            Range(align_down_ns(file.first_ns, period), align_up_ns(file.last_ns + 1, period)) for file in report.files
        ]
        present = wholes if is_complete else [span for result in results for span in result.present]
        unsettled = [
            Range(align_down_ns(span.start_ns, period), align_up_ns(span.end_ns, period))
            for result in results
            for span in result.unsettled
        ]
        if is_complete:
            times = (time for file in report.files for time in file.bad_rows.times_ns)
            unsettled += [Range(align_down_ns(time, period), align_up_ns(time + 1, period)) for time in times]
        report.covered = _without(present, unsettled)
        report.gap_count = len(_without(wholes, report.covered))
    else:
        report.is_unproved = not is_complete and not has_ids(results)


def _without(ranges: Sequence[Range], others: Sequence[Range]) -> list[Range]:
    taken = IntervalSet((span.start_ns, span.end_ns - 1) for span in others)
    return [
        Range(first, last + 1) for span in union(ranges) for first, last in taken.absent(span.start_ns, span.end_ns - 1)
    ]


def _cover(writer: BulkWriter, tables: TableSettings, report: ImportReport, now_ns: int) -> None:
    """Record what is newly covered. It follows the bars, because covered implies visible."""
    if not report.covered:
        return
    hull = Range(report.covered[0].start_ns, report.covered[-1].end_ns)
    with closing(open_tables(tables)) as lake:
        fresh = _without(report.covered, lake.coverage(report.ticker, report.period_seconds, within=hull))
    parts = [fresh[at : at + _RANGES_PER_ROW] for at in range(0, len(fresh), _RANGES_PER_ROW)]
    shared: dict[str, Any] = {
        "job_id": f"import-{uuid.uuid4()}",
        "status": "OK",
        "ticker": report.ticker,
        "period_seconds": report.period_seconds,
        "source": "IMPORT",
        "fetched_at_ns": now_ns,
        **dict.fromkeys(("attempt", "rows", "total_rows", "settling_seconds"), 0),
        **dict.fromkeys(("log_partition", "log_offset"), -1),
    }
    rows = [
        shared
        | {"batch_index": index, "is_last": part is parts[-1]}
        | {"covered_from": part[0].start_ns // 1_000, "covered_to": part[-1].end_ns // 1_000}
        | {"covered": [{"start_ns": span.start_ns, "end_ns": span.end_ns} for span in part]}
        for index, part in enumerate(parts)
    ]
    if rows:
        view = writer.view(COVERAGE_TABLE, report.ticker)
        writer.commit(view, view.write(pa.Table.from_pylist(rows, schema=COVERAGE_COLUMNS)))


@contextmanager
def _uninterrupted() -> Iterator[None]:
    """Bars and their coverage are two commits, which Ctrl-C must not separate."""
    numbers = (signal.SIGINT, signal.SIGTERM) if threading.current_thread() is threading.main_thread() else ()
    handlers = {number: signal.signal(number, signal.SIG_IGN) for number in numbers}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
