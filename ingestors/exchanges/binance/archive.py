"""Binance's public archive: a zipped CSV file for each day and month, with a SHA-256 checksum beside it."""

from __future__ import annotations

import asyncio
import hashlib
import tempfile
import zipfile
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from importlib import import_module
from pathlib import Path
from typing import IO, TYPE_CHECKING
from urllib.parse import quote

import httpx
import structlog

from ingestors.engine.history.values import BarsWanted
from ingestors.engine.values import BarsPage, Listing
from ingestors.exchanges.archives import ArchiveError, ArchiveFile
from ingestors.exchanges.binance.rest import INTERVALS, bars_page
from ingestors.exchanges.binance.settings import BinanceSettings
from ingestors.exchanges.binance.socket import BinanceStream
from ingestors.exchanges.definition import AdapterContext
from ingestors.exchanges.network import USER_AGENT
from ingestors.exchanges.past.files.downloads import Downloads
from ingestors.exchanges.past.files.source import HOUR_NS, NEIGHBORS_NS, FileSource, days_of
from ingestors.exchanges.past.port import PastSource, PastTask
from ingestors.exchanges.trade_parsing import Scale, ticks_ns
from relay.errors import PeerError
from relay.observability import Counters
from relay.protocol.codes import ErrorCode
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range
from relay.protocol.sources import archive_source
from relay.protocol.times import parse_iso_ns

if TYPE_CHECKING:
    from ingestors.engine.history.past_trades import TradeColumns

__all__ = ["BinanceArchive", "daily_trades"]

_LOG = structlog.get_logger(__name__)
_DAY_NS = 86_400 * NANOSECONDS
_TRADES_MIN_NS = 3_600 * NANOSECONDS
"""For less of a day, the API's pages cost less than the day's file."""
_FILE_BARS_MIN = 3_000
"""A file takes two requests, and a page of the API holds a thousand bars."""
_FILE_BYTES_MAX = 32 * 2**30
_BARS_BYTES_MAX = 64 * 2**20
_DAMAGE = (zipfile.BadZipFile, zlib.error, EOFError, ValueError, RuntimeError, OSError)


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
        first_ns=parse_iso_ns("2017-07-01T00:00:00Z"),
        delay_ns=12 * HOUR_NS,
        reach_ns=NEIGHBORS_NS,
        is_newest_first=False,
    )
    return [source]


class BinanceArchive:
    """Implements :class:`~ingestors.exchanges.archives.FileArchive`.

    Args:
        url: of the market's files, such as ``…/data/spot``.
        folder: holds a file until its checksum is verified and it is read.
    """

    source = archive_source("binance")

    def __init__(
        self, url: str, transport: httpx.AsyncBaseTransport, *, stream: BinanceStream, folder: Path, counters: Counters
    ) -> None:
        self._url = url
        self._stream = stream
        self._folder = folder
        self._counters = counters
        self._http = httpx.AsyncClient(transport=transport, timeout=30, headers={"User-Agent": USER_AGENT})

    def trade_files(self, listing: Listing, within: Range, *, now_ns: int) -> Sequence[ArchiveFile]:
        symbol = quote(listing.native_symbol, safe="")
        kind = f"{self._stream}s"
        found: list[ArchiveFile] = []
        for month in _months(f"{kind}/{symbol}/{symbol}-{kind}", within, now_ns):
            days = [day for day in month.parts if _overlap_ns(day.span, within) >= _TRADES_MIN_NS]
            found += [month] if _is_whole(month, within, now_ns) else days
        return found

    async def trades(self, listing: Listing, file: ArchiveFile) -> AsyncGenerator[TradeColumns, None]:
        # pyarrow takes a third of a second to load, and this loop carries the live ticks.
        reader = await asyncio.to_thread(import_module, "ingestors.exchanges.binance.archive_trades")
        async with self.opened(file) as text:
            blocks = reader.read_trades(text, is_aggregated=self._stream != "trade", scale=Scale.of(listing))
            while (block := await asyncio.to_thread(next, blocks, None)) is not None:
                for run in block:
                    yield run

    def bars(self, listing: Listing, within: Range, *, now_ns: int) -> _Bars:
        return _Bars(self, quote(listing.native_symbol, safe=""), within, now_ns)

    async def check(self, listing: Listing, *, now_ns: int) -> str:
        end_ns = (now_ns // _DAY_NS - 1) * _DAY_NS
        [file] = self.trade_files(listing, Range(end_ns - _DAY_NS, end_ns), now_ns=now_ns)
        try:
            async for _ in self._chunks(f"{self._url}/{file.path}.CHECKSUM", 1_000):
                pass
        except (httpx.HTTPError, ValueError) as error:
            raise PeerError(f"expected {file.path} in the archive, got {error!r}", code=ErrorCode.NO_DATA) from error
        return file.path.rpartition("/")[2]

    async def close(self) -> None:
        await self._http.aclose()

    @asynccontextmanager
    async def opened(self, file: ArchiveFile) -> AsyncIterator[IO[bytes]]:
        """Download and verify a file, and open its text.

        Raises:
            ArchiveError: also for damage that is found while the text is read.
        """
        try:
            self._folder.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryFile(dir=self._folder) as packed:
                await self._download(f"{self._url}/{file.path}", packed)
                with zipfile.ZipFile(packed) as content:
                    [name] = content.namelist()
                    with content.open(name) as text:
                        yield text
            self._counters.add("archive.files")
        except (httpx.HTTPError, *_DAMAGE) as error:
            self._counters.add("archive.files_failed")
            _LOG.warning("archive_file_skipped", file=file.path, reason=str(error)[:200])
            raise ArchiveError(f"{file.path}: {error}") from error

    async def _download(self, url: str, target: IO[bytes]) -> None:
        stated = bytearray()
        digest = hashlib.sha256()
        async for chunk in self._chunks(f"{url}.CHECKSUM", 1_000):
            stated += chunk
        async for chunk in self._chunks(url, _FILE_BYTES_MAX):
            await asyncio.to_thread(digest.update, chunk)
            await asyncio.to_thread(target.write, chunk)
        if not stated.lower().startswith(digest.hexdigest().encode()):
            raise ValueError("its checksum differs")

    async def _chunks(self, url: str, bytes_max: int) -> AsyncIterator[bytes]:
        async with self._http.stream("GET", url) as response:
            if response.status_code != 200:
                raise ValueError(f"HTTP {response.status_code}")
            async for chunk in response.aiter_bytes(2**20):
                if (bytes_max := bytes_max - len(chunk)) < 0:
                    raise ValueError("it is too large")
                yield chunk


class _Bars:
    """Keeps the rows of one file at a time."""

    def __init__(self, archive: BinanceArchive, symbol: str, within: Range, now_ns: int) -> None:
        self._archive = archive
        self._symbol = symbol
        self._within = within
        self._now_ns = now_ns
        self._path = ""
        self._rows = dict[int, bytes]()
        self._failures = 0

    async def page(self, wanted: BarsWanted) -> BarsPage | None:
        period_ns = wanted.period_seconds * NANOSECONDS
        rows = list[bytes]()
        # The API sends a row for every bucket, so only an unbroken series is certain to be its answer.
        for start_ns in range(wanted.window.start_ns, wanted.window.end_ns, period_ns)[: wanted.rows_max]:
            if start_ns not in self._rows:
                await self._load(start_ns, wanted.period_seconds)
            if start_ns not in self._rows:
                return None
            rows.append(self._rows[start_ns])
        page = bars_page([row.decode("ascii", "replace").split(",") for row in rows])
        return page if rows and not page.bad else None

    async def _load(self, start_ns: int, period_seconds: int) -> None:
        interval = INTERVALS[period_seconds]
        name = f"klines/{self._symbol}/{interval}/{self._symbol}-{interval}"
        months = _months(name, Range(start_ns, start_ns + 1), self._now_ns)
        for file in (file for month in months for file in (month, *month.parts)):
            count = (file.span.end_ns - file.span.start_ns) // (period_seconds * NANOSECONDS)
            is_worth = _FILE_BARS_MIN <= count <= 100_000 and _is_whole(file, self._within, self._now_ns)
            # An archive that cannot be reached would cost a timeout for each file.
            if is_worth and file.span.start_ns <= start_ns < file.span.end_ns and self._failures < 3:
                if file.path != self._path:
                    self._path = file.path
                    self._rows = {}
                    await self._read(file)
                return

    async def _read(self, file: ArchiveFile) -> None:
        try:
            async with self._archive.opened(file) as text:
                self._rows = await asyncio.to_thread(_rows_by_start, text)
                self._failures = 0
        except ArchiveError:
            self._failures += 1


def _rows_by_start(text: IO[bytes]) -> dict[int, bytes]:
    content = text.read(_BARS_BYTES_MAX)
    if len(content) == _BARS_BYTES_MAX:
        raise ValueError("it is too large")
    lines = [line for line in content.splitlines() if line[:1].isdigit()]
    rows = {ticks_ns(int(line.partition(b",")[0])): line for line in lines}
    if len(rows) < len(set(lines)):
        raise ValueError("it has two different rows for one time")
    return rows


def _months(name: str, within: Range, now_ns: int) -> Iterator[ArchiveFile]:
    """Yield the months that touch a range, each with those of its days that have ended."""
    month = datetime.fromtimestamp(within.start_ns // NANOSECONDS // 86_400 * 86_400, UTC).replace(day=1)
    while _ns(month) < min(within.end_ns, now_ns):
        following = (month + timedelta(days=32)).replace(day=1)
        days = [
            ArchiveFile(f"daily/{name}-{day:%Y-%m-%d}.zip", Range(_ns(day), _ns(day) + _DAY_NS))
            for day in (month + timedelta(days=index) for index in range((following - month).days))
            if _ns(day) + _DAY_NS <= now_ns
        ]
        yield ArchiveFile(f"monthly/{name}-{month:%Y-%m}.zip", Range(_ns(month), _ns(following)), days)
        month = following


def _ns(time: datetime) -> int:
    return int(time.timestamp()) * NANOSECONDS


def _overlap_ns(one: Range, other: Range) -> int:
    return min(one.end_ns, other.end_ns) - max(one.start_ns, other.start_ns)


def _is_whole(file: ArchiveFile, within: Range, now_ns: int) -> bool:
    """Return whether a file has ended and nearly all of it is wanted."""
    length_ns = file.span.end_ns - file.span.start_ns
    return file.span.end_ns <= now_ns and 4 * _overlap_ns(file.span, within) >= 3 * length_ns
