"""Emits the trades of an archive's files, parsed and sorted by the same code as ``relay import``."""

from __future__ import annotations

import asyncio
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray
from pyarrow.fs import LocalFileSystem

from ingestors.engine.values import Listing
from ingestors.exchanges.archives import ArchiveError
from ingestors.exchanges.past.port import PastTask, with_unit
from ingestors.exchanges.trade_parsing import Scale
from ingestors.fetch.engine.past_trades import TradeColumns, TradeIdRangeCursor, unnumbered_records
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.files.rows import ROW_COLUMNS, unique_trades
from relay.files.source import OtherMarketError
from relay.files.staging import Staging
from relay.files.trade_values import cut_to_milliseconds
from relay.model.exchanges import facts_of
from relay.model.periods import MILLISECOND_NS
from relay.model.ranges import Range, intersect
from relay.model.scaled import INT64_MAX, plain_text
from relay.model.times import format_ns
from relay.tables.rows.decimal_columns import as_scaled

__all__ = ["NumberedTradeFiles", "UnnumberedTradeFiles", "runs_in_file_order"]

_COLUMNS = ["time", "id", "price", "amount", "taker_buy", "order", "exchange_trade_id"]


class UnnumberedTradeFiles:
    """A :class:`~ingestors.exchanges.past.files.source.FileReader` for trades without consecutive ids.

    Without consecutive ids, missing trades cannot be detected. So a day is recorded as complete if its file is intact,
    has no bad row and has no trade of another day.
    """

    def __init__(self, task: PastTask, _ranges: Sequence[Range]) -> None:
        self._task = task

    async def read(self, path: Path, span: Range, wanted: Sequence[Range]) -> Counter[str]:
        """Emit a file's wanted trades, with times cut to the millisecond as on the exchange's socket."""
        from_ns = span.start_ns
        async for rows in _iterate_in_thread(_sorted_trades(path, self._task.listing, span)):
            trades = cut_to_milliseconds(rows)
            until_ns = trades["time"][-1].as_py() + MILLISECOND_NS
            await self._emit(trades, intersect(Range(from_ns, until_ns), wanted))
            from_ns = until_ns
        await self._emit(ROW_COLUMNS["trades"].empty_table(), intersect(Range(from_ns, span.end_ns), wanted))
        return Counter()

    async def finish(self) -> None:
        """Do nothing: each file is independent."""

    async def _emit(self, rows: pa.Table, ranges: Sequence[Range]) -> None:
        times = rows["time"].to_numpy()
        for within in ranges:
            start, end = times.searchsorted([within.start_ns, within.end_ns]).tolist()
            trades, ids = await asyncio.to_thread(self._without_repeats, rows.slice(start, end - start))
            for record in unnumbered_records(trades, ids, within):
                await self._task.emit(with_unit(record, self._task.listing))

    def _without_repeats(self, rows: pa.Table) -> tuple[TradeColumns, list[str]]:
        ids = rows["exchange_trade_id"]
        if ids.null_count or not len(rows):
            return _to_trade_columns(rows, self._task.listing), []
        _, firsts = np.unique(ids.combine_chunks().dictionary_encode().indices.to_numpy(), return_index=True)
        rows = rows.take(firsts)
        return _to_trade_columns(rows, self._task.listing), rows["exchange_trade_id"].to_pylist()


class NumberedTradeFiles:
    """The ``FileReader`` for trades with consecutive ids. It must be given the oldest file first.

    Only consecutive ids prove completeness, so the time after a file's last trade is proved by the next file.
    """

    def __init__(self, task: PastTask, ranges: Sequence[Range]) -> None:
        self._task = task
        self._walks = [
            TradeIdRangeCursor(within, 0, INT64_MAX, quiet_until_ns=0, is_start_proved=False) for within in ranges
        ]

    async def read(self, path: Path, span: Range, wanted: Sequence[Range]) -> Counter[str]:  # noqa: ARG002 - ids prove the time
        """Emit a file's trades without duplicates. An id that two different trades share is left out."""
        try:
            async for rows in _iterate_in_thread(_sorted_trades(path, self._task.listing)):
                for run in await asyncio.to_thread(_sorted_runs, rows, self._task.listing):
                    await self._emit_run(run)
                if not self._walks:
                    break
        except OtherMarketError:
            # This is no error for a dated future: several expiries share one file, which omits any that had no trades
            # that day.
            if self._task.listing.expires_ns is None:
                raise
        return Counter()

    async def finish(self) -> None:
        """Do nothing: the time after the last trade stays unproved."""

    async def _emit_run(self, run: TradeColumns) -> None:
        for walk in self._walks:
            records = list(walk.take(run))
            if walk.is_done:
                records.append(walk.finish())
            for record in records:
                await self._task.emit(with_unit(record, self._task.listing))
        self._walks = [walk for walk in self._walks if not walk.is_done]


def runs_in_file_order(path: Path, listing: Listing, columns: str) -> Iterator[list[TradeColumns]]:
    """Yield the runs of consecutive ids in each block of a file that is too large to sort. A bad row ends a run.

    Args:
        columns: the role of each column, in the syntax of ``--columns``.

    Raises:
        ArchiveError, SettingsError: the file is damaged.
    """
    options = ReadOptions(kind="tick", columns=columns, volume_unit="base")
    for rows in MarketFile(path, listing.ticker, options, skip_bad_rows=True).batches():
        yield _consecutive_runs(
            rows.filter(rows["taker_buy"].is_valid()) if rows["taker_buy"].null_count else rows, listing
        )


def _sorted_runs(rows: pa.Table, listing: Listing) -> list[TradeColumns]:
    return _consecutive_runs(rows if rows["id"].null_count else unique_trades(rows)[0], listing)


def _consecutive_runs(rows: pa.Table, listing: Listing) -> list[TradeColumns]:
    if rows["id"].null_count:
        raise ArchiveError("expected an id for each trade")
    numbers = rows["id"].to_numpy()
    trades = _to_trade_columns(rows, listing)
    cuts = [0, *(np.flatnonzero(np.diff(numbers) != 1) + 1).tolist(), len(numbers)]
    parts = ((start, end) for start, end in pairwise(cuts) if start < end)
    return [trades.part(start, end)._replace(first=int(numbers[start])) for start, end in parts]


async def _iterate_in_thread(chunks: Iterator[pa.Table]) -> AsyncIterator[pa.Table]:
    while (chunk := await asyncio.to_thread(next, chunks, None)) is not None:
        yield chunk


def _sorted_trades(path: Path, listing: Listing, span: Range | None = None) -> Iterator[pa.Table]:
    """Yield a file's trades by time, after all are checked and buffered on disk. No second is split between tables.

    Raises:
        ArchiveError, SettingsError: a row is bad, has no side, or lies outside the span.
    """
    unit = ""
    if listing.ticker.settle and facts_of(listing.ticker.exchange).has_contract_sizes:
        asset = listing.ticker.quote if listing.unit.is_inverse else listing.ticker.base
        unit = plain_text(listing.unit.size) + asset
    options = ReadOptions(kind="tick", symbol=listing.exchange_id, volume_unit=unit)
    folder = tempfile.mkdtemp(dir=path.parent)
    with closing(Staging(LocalFileSystem(), folder, key="time")) as staging:
        for rows in MarketFile(path, listing.ticker, options).batches():
            times = pc.min_max(rows["time"]).as_py()
            if span is not None and not span.start_ns <= times["min"] <= times["max"] < span.end_ns:
                stray_ns = times["min"] if times["min"] < span.start_ns else times["max"]
                raise ArchiveError(f"expected trades of {span}, found one of {format_ns(stray_ns)}")
            if rows["taker_buy"].null_count:
                raise ArchiveError("expected a side for each trade")
            staging.append(rows.select(_COLUMNS))
        staging.end_file()
        for chunk in staging.chunks():
            for rows in chunk.read().values():
                if len(rows):
                    yield rows.sort_by([("time", "ascending"), ("order", "ascending")])


def _to_trade_columns(rows: pa.Table, listing: Listing) -> TradeColumns:
    scale = Scale.of(listing)
    prices, price_decimals = _units(rows["price"], scale.price_decimals)
    amounts, amount_decimals = _units(rows["amount"], scale.amount_decimals)
    times = rows["time"].to_numpy()
    return TradeColumns(0, times, prices, amounts, rows["taker_buy"].to_numpy(), price_decimals, amount_decimals)


def _units(numbers: pa.ChunkedArray, decimals_min: int) -> tuple[NDArray[np.int64], int]:
    """Return scaled integers with the market's decimals, or as many more as the values need."""
    if (scaled := as_scaled(numbers.combine_chunks(), decimals_min)) is None:
        raise ArchiveError(f"expected numbers of at most {INT64_MAX} units")
    return scaled
