"""Reads and checks the files of an import, and stages their rows by ticker and kind."""

from __future__ import annotations

import contextlib
import tempfile
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import pyarrow as pa

from relay.errors import SettingsError
from relay.files.bad_rows import BadRowsError
from relay.files.book_messages import BookFile, is_book_file
from relay.files.captures import CapturedTick, read_captures
from relay.files.contracts import has_finer_times
from relay.files.conversion import PARTIAL_BARS, PARTIAL_TRADES, ZERO_TRADES
from relay.files.messages import MessageRows
from relay.files.raw.extract import StoredBook
from relay.files.reader import MarketFile
from relay.files.records import PLACEHOLDERS
from relay.files.rows import ROW_COLUMNS
from relay.files.series import SeriesOptions, SeriesReader
from relay.files.source import NoRowsError
from relay.files.staging import CHUNK_BYTES, Staging
from relay.files.trade_values import cut_to_milliseconds, with_counted_numbers, with_quote_amounts
from relay.files.units import ListedContract
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, union
from relay.model.settling import default_settling
from relay.model.tickers import Ticker, parse_ticker
from relay.model.venues import usual_unit
from relay.observability.progress import progress_bar
from relay.tables import TableSettings
from relay.tables.iceberg.files import file_system
from relay.tables.schema import TICKS_TABLE
from relay.tables.store.bulk import BulkWriter
from spark_jobs.imports.late_states import without_late_copies
from spark_jobs.imports.plausibility import listed_contract
from spark_jobs.imports.report import CAPTURE, FileReport
from spark_jobs.imports.request import ImportRequest, applicable_options, check_options, file_name
from spark_jobs.imports.stored_books import last_real_book

__all__ = ["ImportStager", "StagedSeries"]

_TICKS_AT_ONCE = 10_000


@dataclass(slots=True)
class StagedSeries:
    """The staged rows of one ticker and kind, with a report for each input file.

    Attributes:
        kind: ``bars`` or ``trades``, staged in the reader's columns, or another kind, staged in its table's columns.
    """

    ticker: str
    kind: str
    staging: Staging
    files: list[FileReport] = field(default_factory=list)

    def add(self, report: FileReport, rows: pa.Table) -> None:
        """Stage rows of the current file."""
        if not self.files or self.files[-1] is not report:
            self.files.append(report)
        report.add(rows)
        self.staging.append(rows)


class ImportStager:
    """Reads the files of an import and keeps their rows staged until it is closed.

    Attributes:
        counts: by ticker, the numbers of snapshots, gaps, skipped updates and similar events, for the report.
        proved: by ticker and kind, the time ranges for which the raw messages contain every row.
    """

    def __init__(self, writer: BulkWriter | None, *, chunk_bytes: int = CHUNK_BYTES) -> None:
        self._chunk_bytes = chunk_bytes
        if writer is None:
            self._files = pa.fs.LocalFileSystem()
            self._folder = tempfile.mkdtemp(prefix="relay-import-")
        else:
            # Inside a table's folder, so that maintenance removes what a killed import leaves behind.
            view = writer.view(TICKS_TABLE, "")
            folder = f"{view.metadata.location}/data/import-{uuid.uuid4().hex}"
            self._files, self._folder = file_system(folder, view.properties)
        self._series: dict[tuple[str, str], StagedSeries] = {}
        self._reading: dict[tuple[str, str], FileReport] = {}
        self._messages: dict[tuple[str, str], MessageRows] = {}
        self._ticks: defaultdict[str, list[CapturedTick]] = defaultdict(list)
        self._lost_until_ns: dict[str, int] = {}
        self._last_book: StoredBook | None = None
        self._known: TableSettings | None = None
        self._path = Path()
        self.counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.warnings: list[str] = []
        self.proved: defaultdict[tuple[str, str], list[Range]] = defaultdict(list)

    @property
    def series(self) -> list[StagedSeries]:
        """The staged series, sorted by ticker and kind."""
        return [self._series[key] for key in sorted(self._series)]

    def read(self, request: ImportRequest, known: TableSettings | None = None) -> None:
        """Read all files. The tables ``known`` give a contract's size, and a capture's earlier books and late rows.

        Raises:
            SettingsError: a file cannot be read, none has a row, or an option does not apply.
        """
        self._known = known
        if request.ticker is None:
            self.warnings += check_options(request, set(), "captures", was_ignored=True)
            book_before = None if known is None or request.is_own else partial(last_real_book, known)
            read_captures(self.each_capture(request.paths), request.capture, self, book_before)
        else:
            self._read_tables(request, request.ticker, listed_contract(request.ticker, known))
        if not self._series:
            found = "; ".join(f"{name}: {count}" for counts in self.counts.values() for name, count in counts.items())
            detail = f" ({found})" if found else ""
            raise SettingsError(f"expected rows to import in {request.paths[0]}, found none{detail}")

    def close(self) -> None:
        """Delete the staged rows."""
        with contextlib.suppress(OSError):
            self._files.delete_dir(self._folder)

    def each_capture(self, paths: Iterable[Path]) -> Iterator[Path]:
        """Yield each distinct path. Messages received until the next path is requested are staged under that file."""
        for path in {one.resolve(): one for one in paths}.values():
            self._path = path
            yield path
            try:
                for ticker, kind in list(self._messages):
                    self._stage_messages(ticker, kind)
                for ticker in list(self._ticks):
                    self._stage_ticks(ticker)
            except ValueError as error:
                raise SettingsError(f"{path}: {error}; nothing was stored") from error
            for (ticker, kind), report in self._reading.items():
                self._series[ticker, kind].staging.end_file()
                if kind == "trades":
                    report.proved = list(union(self.proved.pop((ticker, TICK.name), ())))
                elif kind == BOOK.name:
                    report.lost_until_ns = self._lost_until_ns.get(ticker, 0)
            self._reading = {}
            self._lost_until_ns = {}

    def on_row(self, ticker: str, kind: str, body: bytes) -> None:
        """Buffer a capture's numbered, serialized message, and stage the buffer when it is full."""
        if (ticker, kind) not in self._messages:
            self._messages[ticker, kind] = MessageRows(KINDS[kind])
        messages = self._messages[ticker, kind]
        messages.add(body)
        if messages.is_full:
            self._stage_messages(ticker, kind)

    def on_tick(self, ticker: str, tick: CapturedTick) -> None:
        """Buffer a capture's trade, and stage the buffer when it is full."""
        self._ticks[ticker].append(tick)
        if len(self._ticks[ticker]) == _TICKS_AT_ONCE:
            self._stage_ticks(ticker)

    def on_count(self, ticker: str, name: str) -> None:
        """Increment one of a ticker's counters in the report."""
        self.counts[ticker][name] += 1

    def on_proved(self, ticker: str, kind: str, within: Range) -> None:
        """Record a time range for which a capture has every row."""
        self.proved[ticker, kind].append(within)

    def on_book_lost(self, ticker: str, until_ns: int) -> None:
        """Record that a book is still unknown when its connection ends."""
        self._lost_until_ns[ticker] = until_ns

    def on_corrected(self, correction: str) -> None:
        """Ignore the correction, because the rows are the same however they were read."""

    def _stage_messages(self, ticker: str, kind: str) -> None:
        parsed = self._messages.pop((ticker, kind)).take()
        rows = parsed if self._known is None else without_late_copies(parsed, KINDS[kind], self._known)
        if copies := len(parsed) - len(rows):
            self.counts[ticker][f"rows already stored in late_{KINDS[kind].storage.table}, skipped"] += copies
        if len(rows):
            self._stage_captured(ticker, kind, rows)

    def _stage_ticks(self, ticker: str) -> None:
        market = parse_ticker(ticker)
        unit = usual_unit(market)
        counts_quote = unit is not None and unit.is_inverse and unit.size == 1
        before = self._reading[ticker, "trades"].rows if (ticker, "trades") in self._reading else 0
        rows = [
            {
                "time": tick.time_ns,
                "id": tick.number,
                "price": tick.price,
                "amount": tick.amount,
                "quote_amount": tick.amount if counts_quote else tick.quote_amount,
                "taker_buy": tick.taker_buy,
                "order": order,
                "exchange_trade_id": tick.exchange_trade_id or None,
                "is_block": tick.is_block,
                "received_ns": tick.received_ns,
                "sequence": tick.sequence,
            }
            for order, tick in enumerate(self._ticks.pop(ticker), before + 1)
        ]
        trades = pa.Table.from_pylist(rows, ROW_COLUMNS["trades"])
        self._stage_captured(ticker, "trades", with_quote_amounts(trades, market))

    def _stage_captured(self, ticker: str, kind: str, rows: pa.Table) -> None:
        if (ticker, kind) not in self._reading:
            self._reading[ticker, kind] = FileReport(str(self._path), kind, CAPTURE, CAPTURE, {})
        self._get_or_create_series(ticker, kind).add(self._reading[ticker, kind], rows)
        # Bound the total memory by flushing the largest buffer, because a capture may hold hundreds of markets.
        stagings = [one.staging for one in self._series.values()]
        if sum(one.pending_bytes for one in stagings) > self._chunk_bytes:
            max(stagings, key=lambda one: one.pending_bytes).flush()

    def _get_or_create_series(self, ticker: str, kind: str) -> StagedSeries:
        if (ticker, kind) not in self._series:
            key = "time" if kind in ROW_COLUMNS else "time_ns"
            staging = Staging(self._files, f"{self._folder}/{len(self._series)}", key, chunk_bytes=self._chunk_bytes)
            self._series[ticker, kind] = StagedSeries(ticker, kind, staging)
        return self._series[ticker, kind]

    def _read_tables(self, request: ImportRequest, ticker: Ticker, contract: ListedContract | None) -> None:
        """Read tabular and book files. Continue after a file with bad rows, so that one error lists them all."""
        refusals: list[str] = []
        empty: list[NoRowsError] = []
        effective: set[str] = set()
        was_read_before = True
        for path in {one.resolve(): one for one in request.paths}.values():
            if is_book_file(path):
                effective |= {"symbol", "kind", "accept_doubts"} if request.options.kind in ("", BOOK.name) else set()
                was_read_before = False
                self._stage_book_file(path, request, ticker)
                continue
            try:
                file = MarketFile(path, ticker, request.options, skip_bad_rows=request.skip_bad_rows, contract=contract)
                effective |= applicable_options(file.plan, file.source.container)
                was_read_before &= file.plan.form is None or file.plan.layout.startswith("tardis")
                self._stage_table(file, request, ticker)
            except BadRowsError as error:
                refusals.append(str(error))
            except NoRowsError as error:
                empty.append(error)
        if refusals:
            raise BadRowsError("\n".join(refusals))
        if empty and not self._series:
            raise empty[0]
        if empty:
            self.counts[str(ticker)]["files without rows, skipped"] += len(empty)
        if self._series:
            what = " or ".join(dict.fromkeys(one.files[0].noun for one in self.series))
            self.warnings += check_options(request, effective, f"these files of {what}", was_ignored=was_read_before)

    def _stage_book_file(self, path: Path, request: ImportRequest, ticker: Ticker) -> None:
        file = BookFile(path, ticker, symbol=request.options.symbol)
        report = FileReport(str(path), BOOK.name, "JSON lines", file.book.layout, {})
        with progress_bar(f"reading {file_name(path)}") as show:
            for rows in file.tables():
                self._get_or_create_series(str(ticker), BOOK.name).add(report, rows)
                report.sample.add(rows)
                show(file.content.fraction_read)
        if report.rows:
            self._get_or_create_series(str(ticker), BOOK.name).staging.end_file()
        report.lost_until_ns = file.book.lost_until_ns
        self.counts[str(ticker)] += file.book.counts

    def _stage_table(self, file: MarketFile, request: ImportRequest, ticker: Ticker) -> None:
        plan = file.plan
        report = FileReport(str(file.path), plan.data_kind, file.source.container, plan.layout, file.columns)
        settling_ns = default_settling(ticker.exchange).bars_seconds * SECOND_NS
        report.settled_ns = min(file.path.stat().st_mtime_ns, time.time_ns()) - settling_ns
        reader = None
        if plan.form is not None:
            options = SeriesOptions(request.complete, request.skip_off_grid, report.settled_ns)
            reader = SeriesReader(file, ticker, options, self._last_book)
        with progress_bar(f"reading {file_name(file.path)}") as show:
            for rows in (
                _adjusted_batches(file, ticker)
                if reader is None
                else reader.tables(lambda _: show(file.source.fraction_read()))
            ):
                self._get_or_create_series(str(ticker), plan.data_kind).add(report, rows)
                if not plan.is_export:
                    report.sample.add(rows)
                show(file.source.fraction_read())
        if report.rows:
            self._get_or_create_series(str(ticker), plan.data_kind).staging.end_file()
        else:
            self.counts[str(ticker)] += file.skipped
        if reader is not None:
            self._last_book = reader.last_book
            report.proved = reader.proved
            report.lost_until_ns = reader.lost_until_ns
            self.counts[str(ticker)] += reader.counts
        if request.complete:
            _check_complete(file)
        report.unread_columns = [] if plan.is_export else file.unread_columns
        report.warnings = file.warnings
        report.bad_rows = file.bad_rows
        report.period_seconds = file.period_seconds if plan.kind == "bars" else None
        report.skipped = file.skipped
        report.notes[:0] = file.notes


def _adjusted_batches(file: MarketFile, ticker: Ticker) -> Iterator[pa.Table]:
    """Yield a file's batches, with trades adjusted to match the live feed. Bars and our own exports are unchanged."""
    if file.plan.kind == "bars" or file.plan.is_export:
        return file.batches()
    trades: Iterator[pa.Table] = (with_quote_amounts(rows, ticker) for rows in file.batches())
    if file.has_counted_ids:
        trades = map(with_counted_numbers, trades)
    return map(cut_to_milliseconds, trades) if has_finer_times(ticker, file.source.header or ()) else trades


def _check_complete(file: MarketFile) -> None:
    """Refuse ``--complete`` for a file with skipped rows, if no ids or row numbers would reveal their absence."""
    plan = file.plan
    bad = file.bad_rows
    if "id" in file.columns or (plan.form is not None and not plan.form.kind.no_feed):
        return
    for reason in (PARTIAL_BARS, PARTIAL_TRADES, ZERO_TRADES):
        if file.skipped[reason]:
            raise SettingsError(
                f"{file.path} has {file.skipped[reason]} {reason}, which --complete would record as periods without "
                "trades; fill them in, or leave out --complete"
            )
    if file.skipped[PLACEHOLDERS]:
        raise SettingsError(
            f"{file.path} has {file.skipped[PLACEHOLDERS]} {PLACEHOLDERS}, so it is not complete; leave out --complete"
        )
    if bad.count and (plan.data_kind != "bars" or len(bad.times_ns) < bad.count):
        raise SettingsError(
            f"{file.path} has {bad.count} bad rows, so it is not complete, and their place is unknown; "
            "leave out --complete"
        )
