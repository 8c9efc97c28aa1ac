"""Binance's public archive: a zipped CSV file for each day and month, with a SHA-256 checksum beside it."""

from __future__ import annotations

import asyncio
import zipfile
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

import structlog

from ingestors.engine.values import BarsPage, FetchedBar, Listing
from ingestors.exchanges.archives import ArchiveError, ArchiveFile
from ingestors.exchanges.binance.rest import INTERVALS
from ingestors.exchanges.binance.settings import BinanceSettings
from ingestors.exchanges.binance.socket import BinanceStream
from ingestors.exchanges.definition import AdapterContext
from ingestors.exchanges.past.files.downloads import Downloads
from ingestors.exchanges.past.files.source import NEIGHBORS_NS, FileSource, days_of, months_of
from ingestors.exchanges.past.port import PastSource, PastTask
from ingestors.fetch.engine.values import BarsWanted
from relay.errors import PeerError, SettingsError
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS
from relay.model.ranges import Range
from relay.model.sources import archive_source
from relay.model.times import parse_iso_ns
from relay.protocol.codes import ErrorCode

if TYPE_CHECKING:
    from ingestors.fetch.engine.past_trades import TradeColumns

__all__ = ["BinanceArchive", "daily_trades", "monthly_bar_sources", "spot_bars"]

_LOG = structlog.get_logger(__name__)
_TRADES_MIN_NS = HOUR_NS
"""A daily file is downloaded only if this much of the day is requested. For less, the API is cheaper."""
_FILE_BARS_MIN = 3_000
"""The fewest bars for which a file is used: a file costs two requests, and an API page holds 1,000 bars."""
_FIRST_NS = parse_iso_ns("2017-07-01T00:00:00Z")
_SINGLE_COLUMNS = "id,price,amount,-,time,buyer_maker,-"
_AGGREGATED_COLUMNS = "id,price,amount,-,-,time,buyer_maker,-"
_DAMAGED_FILE_ERRORS = (
    zipfile.BadZipFile,
    zlib.error,
    EOFError,
    ValueError,
    RuntimeError,
    OSError,
    SettingsError,
    ArchiveError,
)


def daily_trades(context: AdapterContext[BinanceSettings]) -> list[PastSource]:
    """Return the source of a spot market's trades that needs no API to find their ids, if the archive is on."""
    config = context.config
    if not config.own.archive_url:
        return []
    what = f"{config.own.stream}s"
    root = f"{config.url('archive_url').rstrip('/')}/data/spot/daily/{what}"

    def files(task: PastTask, within: Range) -> Sequence[ArchiveFile]:
        symbol = quote(task.listing.native_symbol, safe="")
        return [ArchiveFile(f"{root}/{symbol}/{symbol}-{what}-{day}.zip", span) for day, span in days_of(within)]

    source = FileSource(
        BinanceArchive.source,
        "trades",
        "trades:NumberedTradeFiles",
        Downloads(config, context.counters, context.transport, has_checksums=True),
        files,
        first_ns=_FIRST_NS,
        delay_ns=12 * HOUR_NS,
        reach_ns=NEIGHBORS_NS,
        is_newest_first=False,
    )
    return [source]


def spot_bars(context: AdapterContext[BinanceSettings]) -> list[PastSource]:
    """Return the source of a spot market's candles that needs no API, if the archive is on."""
    config = context.config
    return (
        monthly_bar_sources(context, f"{config.url('archive_url').rstrip('/')}/data/spot")
        if config.own.archive_url
        else []
    )


def monthly_bar_sources(context: AdapterContext[BinanceSettings], root: str) -> list[PastSource]:
    """Return the source of the candles below a URL such as ``…/data/spot``."""

    def files(task: PastTask, within: Range) -> Sequence[ArchiveFile]:
        symbol = quote(task.listing.native_symbol, safe="")
        interval = INTERVALS[task.period_seconds]
        name = f"{root}/monthly/klines/{symbol}/{interval}/{symbol}-{interval}"
        return [ArchiveFile(f"{name}-{day:%Y-%m}.zip", span) for day, span in months_of(within)]

    source = FileSource(
        BinanceArchive.source,
        "candles",
        "bars:BarFiles",
        Downloads(context.config, context.counters, context.transport, has_checksums=True),
        files,
        first_ns=_FIRST_NS,
        delay_ns=8 * DAY_NS,
        is_newest_first=False,
    )
    return [source]


class BinanceArchive:
    """Implements :class:`~ingestors.exchanges.archives.FileArchive`.

    Args:
        url: the root URL of the files, such as ``…/data/spot``.
    """

    source = archive_source("binance")

    def __init__(self, url: str, downloads: Downloads, *, stream: BinanceStream) -> None:
        self._url = url
        self._downloads = downloads
        self._stream = stream

    def trade_files(self, listing: Listing, within: Range, *, now_ns: int) -> Sequence[ArchiveFile]:
        symbol = quote(listing.native_symbol, safe="")
        kind = f"{self._stream}s"
        found: list[ArchiveFile] = []
        for month in _monthly_files(f"{kind}/{symbol}/{symbol}-{kind}", within, now_ns):
            days = [day for day in month.parts if _overlap_ns(day.span, within) >= _TRADES_MIN_NS]
            found += [month] if _is_mostly_requested(month, within, now_ns) else days
        return found

    async def trades(self, listing: Listing, file: ArchiveFile) -> AsyncGenerator[TradeColumns]:
        # Import on a thread: pyarrow takes a third of a second to load, and this event loop carries live ticks.
        reader = await asyncio.to_thread(import_module, "ingestors.exchanges.past.files.trades")
        columns = _SINGLE_COLUMNS if self._stream == "trade" else _AGGREGATED_COLUMNS
        async with self.download_verified(file) as path:
            blocks = reader.runs_in_file_order(path, listing, columns)
            while (block := await asyncio.to_thread(next, blocks, None)) is not None:
                for run in block:
                    yield run

    def bars(self, listing: Listing, within: Range, *, now_ns: int) -> _ArchiveBarPages:
        return _ArchiveBarPages(self, listing, within, now_ns)

    async def check(self, listing: Listing, *, now_ns: int) -> str:
        end_ns = (now_ns // DAY_NS - 1) * DAY_NS
        [file] = self.trade_files(listing, Range(end_ns - DAY_NS, end_ns), now_ns=now_ns)
        try:
            await self._downloads.head(f"{self._url}/{file.path}.CHECKSUM")
        except (ArchiveError, PeerError) as error:
            raise PeerError(f"expected {file.path} in the archive, got {error!r}", code=ErrorCode.NO_DATA) from error
        return file.path.rpartition("/")[2]

    @asynccontextmanager
    async def download_verified(self, file: ArchiveFile) -> AsyncIterator[Path]:
        """Download and verify a file.

        Raises:
            ArchiveError: the download fails, or the file is damaged, even if that is only found while reading it.
        """
        url = f"{self._url}/{file.path}"
        try:
            download = await self._downloads.get(url)
            # Do not cache the file: a month of trades takes gigabytes, and is read only once.
            self._downloads.forget(url)
            yield download.path
        except (PeerError, *_DAMAGED_FILE_ERRORS) as error:
            self._downloads.on_damaged(url)
            _LOG.warning("archive_file_skipped", file=file.path, reason=str(error)[:200])
            raise ArchiveError(f"{file.path}: {error}") from error


class _ArchiveBarPages:
    """Serves pages of candles from archive files, with one file in memory at a time."""

    def __init__(self, archive: BinanceArchive, listing: Listing, within: Range, now_ns: int) -> None:
        self._archive = archive
        self._ticker = listing.ticker
        self._symbol = quote(listing.native_symbol, safe="")
        self._within = within
        self._now_ns = now_ns
        self._path = ""
        self._rows = dict[int, FetchedBar]()
        self._failures = 0

    async def page(self, wanted: BarsWanted) -> BarsPage | None:
        period_ns = wanted.period_seconds * SECOND_NS
        rows = list[FetchedBar]()
        # The API sends a row for every bucket, so the files can replace it only if they lack no row.
        for start_ns in range(wanted.window.start_ns, wanted.window.end_ns, period_ns)[: wanted.rows_max]:
            if start_ns not in self._rows:
                await self._load_file_for_time(start_ns, wanted.period_seconds)
            if start_ns not in self._rows:
                return None
            rows.append(self._rows[start_ns])
        return BarsPage(tuple(rows)) if rows else None

    async def _load_file_for_time(self, start_ns: int, period_seconds: int) -> None:
        interval = INTERVALS[period_seconds]
        name = f"klines/{self._symbol}/{interval}/{self._symbol}-{interval}"
        months = _monthly_files(name, Range(start_ns, start_ns + 1), self._now_ns)
        for file in (file for month in months for file in (month, *month.parts)):
            count = (file.span.end_ns - file.span.start_ns) // (period_seconds * SECOND_NS)
            is_worth = _FILE_BARS_MIN <= count <= 100_000 and _is_mostly_requested(file, self._within, self._now_ns)
            # Give up after three failures, because an unreachable archive would cost a timeout for each file.
            if is_worth and file.span.start_ns <= start_ns < file.span.end_ns and self._failures < 3:
                if file.path != self._path:
                    self._path = file.path
                    self._rows = {}
                    await self._read(file, period_seconds)
                return

    async def _read(self, file: ArchiveFile, period_seconds: int) -> None:
        reader = await asyncio.to_thread(import_module, "ingestors.exchanges.past.files.bars")
        try:
            async with self._archive.download_verified(file) as path:
                bars, _ = await asyncio.to_thread(reader.read_bars, path, self._ticker, period_seconds)
                self._rows = {bar.start_ns: bar for bar in bars}
                self._failures = 0
        except ArchiveError:
            self._failures += 1


def _monthly_files(name: str, within: Range, now_ns: int) -> Iterator[ArchiveFile]:
    """Yield the monthly files that overlap a range, each with the daily files of its finished days."""
    for month, span in months_of(Range(within.start_ns, min(within.end_ns, now_ns))):
        days = [ArchiveFile(f"daily/{name}-{day}.zip", part) for day, part in days_of(span) if part.end_ns <= now_ns]
        yield ArchiveFile(f"monthly/{name}-{month:%Y-%m}.zip", span, days)


def _overlap_ns(one: Range, other: Range) -> int:
    return min(one.end_ns, other.end_ns) - max(one.start_ns, other.start_ns)


def _is_mostly_requested(file: ArchiveFile, within: Range, now_ns: int) -> bool:
    """Return whether a file's period is over and at least three quarters of it are requested."""
    length_ns = file.span.end_ns - file.span.start_ns
    return file.span.end_ns <= now_ns and 4 * _overlap_ns(file.span, within) >= 3 * length_ns
