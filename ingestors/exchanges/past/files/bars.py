"""Emits the bars of an archive's files, parsed by the same code as ``relay import``."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from pathlib import Path

import pyarrow as pa

from ingestors.engine.values import EXACT, FetchedBar
from ingestors.exchanges.archives import ArchiveError
from ingestors.exchanges.past.port import PastTask, rows_record
from ingestors.fetch.engine.batches import bar_message
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.files.rows import OFF_GRID, ROW_COLUMNS, grid_offsets, unique_bars
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, union
from relay.model.tickers import Ticker
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["BarFiles", "read_bars"]

_PRICES = ("open", "high", "low", "close")
_SUMS = ("volume", "quote_volume", "buy_volume", "trades")
_ROWS_MAX = 500_000
_ROWS_AT_ONCE = 1_000
"""Rows are converted in batches of this size, because conversion holds the GIL and delays live ticks."""
_EIGHT_DECIMALS = pa.decimal128(38, 8)


class BarFiles:
    """The ``FileReader`` for bars. Only the periods that have a bar are recorded as complete."""

    def __init__(self, task: PastTask, _ranges: Sequence[Range]) -> None:
        self._task = task

    async def read(self, path: Path, span: Range, wanted: Sequence[Range]) -> Counter[str]:  # noqa: ARG002 - rows prove the time
        """Emit a file's wanted bars as one record."""
        record, left_out = await asyncio.to_thread(self._read_bars_record, path, wanted)
        await self._task.emit(record)
        return left_out

    async def finish(self) -> None:
        """Do nothing: each file is independent."""

    def _read_bars_record(self, path: Path, wanted: Sequence[Range]) -> tuple[PastRows, Counter[str]]:
        ticker = self._task.listing.ticker
        period_seconds = self._task.period_seconds
        period_ns = period_seconds * SECOND_NS
        found, left_out = read_bars(path, ticker, period_seconds)
        bars = [bar for bar in found if intersect(Range(bar.start_ns, bar.start_ns + 1), wanted)]
        messages = (bar_message(bar, str(ticker), period_seconds) for bar in bars)
        proved = union(Range(bar.start_ns, bar.start_ns + period_ns) for bar in bars)
        return rows_record("", messages, proved), left_out


def read_bars(path: Path, ticker: Ticker, period_seconds: int) -> tuple[list[FetchedBar], Counter[str]]:
    """Return a file's bars by time, each once, and how many were left out, by reason.

    Raises:
        ArchiveError, SettingsError: the file is damaged.
    """
    file = MarketFile(path, ticker, ReadOptions(kind="ohlc", volume_unit="base"), skip_bad_rows=True)
    parts = [ROW_COLUMNS["bars"].empty_table()]
    for rows in file.batches():
        parts.append(rows)
        if sum(map(len, parts)) > _ROWS_MAX:
            raise ArchiveError(f"expected at most {_ROWS_MAX:,} candles in a file")
    unique, clashes = unique_bars(pa.concat_tables(parts))
    on_grid = unique.filter(grid_offsets(unique["time"], period_seconds) == 0)
    # Restore all-zero columns: the reader treats them as absent, but these files always have them.
    whole = on_grid.select(["time", *_PRICES, *_SUMS])
    for name in _SUMS:
        if whole[name].null_count == len(whole):
            whole = whole.set_column(whole.column_names.index(name), name, whole[name].fill_null(0))
    whole = whole.drop_null()
    left_out = Counter({OFF_GRID: len(unique) - len(on_grid), "bars that contradict each other": len(clashes)})
    left_out["bars with an empty cell"] = len(on_grid) - len(whole)
    return [bar for part in whole.to_batches(_ROWS_AT_ONCE) for bar in _to_fetched_bars(part)], file.skipped + left_out


def _to_fetched_bars(rows: pa.RecordBatch) -> Iterator[FetchedBar]:
    prices = [_column_to_decimals(rows[name]) for name in _PRICES]
    volumes, values, bought = (_column_to_decimals(rows[name]) for name in _SUMS[:-1])
    sold = map(EXACT.subtract, volumes, bought, strict=False)
    counts = rows["trades"].to_numpy().tolist()
    return map(
        FetchedBar, rows["time"].to_numpy().tolist(), *prices, volumes, values, bought, sold, counts, strict=False
    )


def _column_to_decimals(column: pa.Array) -> list[Decimal]:
    # Reduce to 8 decimals if possible: with all 18, the prices of a batch would not fit one integer scale.
    with suppress(pa.ArrowInvalid):
        column = column.cast(_EIGHT_DECIMALS)
    return list(map(Decimal, column.cast(pa.string()).to_numpy(zero_copy_only=False)))
