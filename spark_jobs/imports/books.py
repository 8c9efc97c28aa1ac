"""``relay import`` of captures, and of Tardis's files of books and quotes."""

from __future__ import annotations

import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from relay.errors import SettingsError
from relay.files.captures import CapturedTick, CaptureOptions, read_captures
from relay.files.options import ReadOptions
from relay.files.tardis_books import TardisBooks
from relay.protocol.kinds.registry import KINDS, TICK
from relay.protocol.scaled import plain_text
from relay.protocol.tickers import Ticker, parse_ticker
from relay.protocol.times import format_ns
from relay.tables import TableSettings
from relay.tables.bulk import BulkWriter
from relay.tables.folder_source import FolderSource
from spark_jobs.imports.job import ImportRequest, run_import
from spark_jobs.imports.report import ImportReport
from spark_jobs.imports.series import StagedSeries, without_overlaps
from spark_jobs.imports.simulation import SimulatedTicker

__all__ = ["BooksReport", "BooksRequest", "import_books"]

_TICKS_AT_ONCE = 10_000


@dataclass(frozen=True, slots=True)
class BooksRequest:
    """The arguments of ``relay import``. Captures have no ``ticker``."""

    paths: Sequence[Path]
    ticker: Ticker | None = None
    symbol: str = ""
    capture: CaptureOptions = field(default_factory=CaptureOptions)
    replace: bool = False


@dataclass(slots=True)
class BooksReport:
    """What was read of each ticker and kind, and what became of it."""

    is_dry_run: bool
    series: list[dict[str, Any]] = field(default_factory=list)
    counts: dict[str, Counter[str]] = field(default_factory=dict)

    def as_json(self) -> dict[str, object]:
        """Return it for machines."""
        return {"dry_run": self.is_dry_run, "series": self.series, "counts": self.counts}

    def lines(self) -> Iterator[str]:
        """Yield it for people."""
        for one in self.series:
            yield "{ticker} {kind}: {rows:,} rows from {first} to {last}, {outcome}".format_map(one)
        for ticker, counts in self.counts.items():
            yield f"{ticker or 'not read'}: " + "; ".join(f"{name}: {count:,}" for name, count in counts.items())
        if self.is_dry_run:
            yield "Dry run: nothing was stored."


class _Staging:
    """Holds what the files hold, in a temporary folder. Trades become CSV files, which the import of trades reads."""

    def __init__(self, folder: Path, name: str) -> None:
        self._folder, self._name = folder, name
        self.series: list[StagedSeries] = []
        self._open: dict[tuple[str, str], StagedSeries] = {}
        self.trades: dict[str, Path] = {}
        self.counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._ticks: dict[str, list[CapturedTick]] = {}

    def each_file(self, paths: Sequence[Path]) -> Iterator[Path]:
        """Yield each path once. The rows that follow it become series of their own."""
        for path in {one.resolve(): one for one in paths}.values():
            self._open = {}
            yield path
            for series in self._open.values():
                try:
                    series.flush()
                except ValueError as error:
                    raise SettingsError(f"{path}: {error}; nothing was stored") from error

    def on_row(self, ticker: str, kind: str, body: bytes) -> None:
        if (series := self._open.get((ticker, kind))) is None:
            series = StagedSeries(ticker, KINDS[kind], self._folder / f"series-{len(self.series)}")
            self._open[ticker, kind] = series
            self.series.append(series)
        series.add(body)

    def on_tick(self, ticker: str, tick: CapturedTick) -> None:
        (ticks := self._ticks.setdefault(ticker, [])).append(tick)
        if len(ticks) == _TICKS_AT_ONCE:
            self._write_ticks(ticker)

    def on_count(self, ticker: str, name: str) -> None:
        self.counts[ticker][name] += 1

    def flush(self) -> None:
        self.series = without_overlaps(self.series)
        for ticker in list(self._ticks):
            self._write_ticks(ticker)

    def _write_ticks(self, ticker: str) -> None:
        ticks = self._ticks.pop(ticker)
        if ticker not in self.trades:
            (folder := self._folder / f"trades-{len(self.trades)}").mkdir()
            self.trades[ticker] = folder / f"{self._name}.csv"
            more = ",quote_amount" * (ticks[0].quote_amount is not None) + ",id" * (ticks[0].number is not None)
            self.trades[ticker].write_text(f"time,price,amount,side{more}\n")
        with self.trades[ticker].open("a") as file:
            for number, time_ns, price, amount, taker_buy, quote in ticks:
                cells = format_ns(time_ns), plain_text(price), plain_text(amount), "buy" if taker_buy else "sell"
                file.write(
                    ",".join(cells if quote is None else (*cells, plain_text(quote)))
                    + ("\n" if number is None else f",{number}\n")
                )


def import_books(request: BooksRequest, tables: TableSettings | None) -> BooksReport:
    """Import files, or with no ``tables`` only check them. Each ticker and kind of a file is one commit.

    Raises:
        SettingsError: a file cannot be read, or other books or quotes are stored in its time. Nothing is stored then.
    """
    with tempfile.TemporaryDirectory(prefix="relay-import-") as folder:
        staging = _Staging(Path(folder), request.paths[0].stem)
        _read(request, staging)
        report = BooksReport(tables is None, counts=dict(staging.counts))
        trades = {
            ticker: ImportRequest([path], parse_ticker(ticker), ReadOptions(decimal="point"), replace=request.replace)
            for ticker, path in staging.trades.items()
        }
        checked = {ticker: run_import(one, None) for ticker, one in trades.items()}
        writer = None if tables is None else BulkWriter(tables)
        if writer is not None and tables is not None:
            _prepare(writer, tables, staging.series, replace=request.replace)
        for ticker, one in trades.items():
            found = checked[ticker] if tables is None else run_import(one, tables)
            file, counts = (
                found.files[0],
                ", ".join(f"{count:,} {name}" for name, count in found.counts.items() if count),
            )
            report.series.append(_row(ticker, TICK.name, file.rows, (file.first_ns, file.last_ns), counts))
        for series in staging.series:
            outcome = "checked" if writer is None else series.store(writer, replace=request.replace)
            times = series.span.start_ns, series.span.end_ns - 1
            report.series.append(_row(series.ticker, series.kind.name, series.rows, times, outcome))
    report.series.sort(key=lambda one: (one["ticker"], one["kind"]))
    return report


def _read(request: BooksRequest, staging: _Staging) -> None:
    if (ticker := request.ticker) is None:
        read_captures(staging.each_file(request.paths), request.capture, staging)
    else:
        reader = TardisBooks(ticker, request.symbol, partial(staging.on_row, str(ticker)))
        for path in staging.each_file(request.paths):
            reader.read(path)
        staging.counts |= {str(ticker): reader.counts} if reader.counts else {}
    staging.flush()
    if not staging.series and not staging.trades:
        found = "; ".join(f"{name}: {count}" for counts in staging.counts.values() for name, count in counts.items())
        raise SettingsError(
            f"expected trades, books or quotes in {request.paths[0]}, found none{f' ({found})' * bool(found)}"
        )


def _prepare(writer: BulkWriter, tables: TableSettings, staged: Sequence[StagedSeries], *, replace: bool) -> None:
    """Refuse before anything is stored, then take the tickers away from the simulation."""
    source = FolderSource.of(tables)
    simulated = {
        one.ticker: SimulatedTicker(tables, one.ticker, source) for one in staged if source.simulates(one.ticker)
    }
    for series in staged:
        if series.ticker not in simulated or simulated[series.ticker].is_claimed or source.is_mixed:
            series.outcome(writer.view(series.kind.storage.table, series.ticker), replace=replace)
    for ticker, taken in simulated.items():
        taken.claim(ImportReport(ticker, 0, [], is_dry_run=False))


def _row(ticker: str, kind: str, rows: int, times: tuple[int, int], outcome: str) -> dict[str, Any]:
    first, last = map(format_ns, times)
    return {"ticker": ticker, "kind": kind, "rows": rows, "first": first, "last": last, "outcome": outcome}
