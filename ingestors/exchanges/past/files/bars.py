"""Emits the bars of an archive's files, which the importer's reader reads."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from decimal import Decimal
from pathlib import Path

import pyarrow as pa

from ingestors.engine.history.batches import bar_message
from ingestors.engine.values import EXACT, FetchedBar
from ingestors.exchanges.past.port import PastTask, rows_record
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.files.rows import OFF_GRID, grid_offsets, unique_bars
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, intersect, union
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["BarFiles"]


class BarFiles:
    """A :class:`~ingestors.exchanges.past.files.source.FileReader`. A bar proves its own period, and nothing else."""

    def __init__(self, task: PastTask, _ranges: Sequence[Range]) -> None:
        self._task = task

    async def read(self, path: Path, span: Range, wanted: Sequence[Range]) -> Counter[str]:  # noqa: ARG002 - rows prove the time
        """Emit a file's wanted bars as one record."""
        record, left_out = await asyncio.to_thread(self._record, path, wanted)
        await self._task.emit(record)
        return left_out

    async def finish(self) -> None:
        """Do nothing: each file is independent."""

    def _record(self, path: Path, wanted: Sequence[Range]) -> tuple[PastRows, Counter[str]]:
        ticker = self._task.listing.ticker
        period_seconds = self._task.period_seconds
        period_ns = period_seconds * NANOSECONDS
        file = MarketFile(path, ticker, ReadOptions(kind="ohlc", volume_unit="base"), skip_bad_rows=True)
        unique, clashes = unique_bars(pa.concat_tables(file.batches()))
        on_grid = unique.filter(grid_offsets(unique["time"], period_seconds) == 0)
        bars = []
        for row in on_grid.to_pylist():
            if not intersect(Range(row["time"], row["time"] + 1), wanted):
                continue
            # The reader takes a volume of 0 in every row for an absent one, but these files always have it.
            volume, value, bought = (row[name] or Decimal(0) for name in ("volume", "quote_volume", "buy_volume"))
            prices = row["open"], row["high"], row["low"], row["close"]
            sold = EXACT.subtract(volume, bought)
            bars.append(FetchedBar(row["time"], *prices, volume, value, bought, sold, row["trades"] or 0))
        messages = (bar_message(bar, str(ticker), period_seconds) for bar in bars)
        proved = union(Range(bar.start_ns, bar.start_ns + period_ns) for bar in bars)
        left_out = Counter({OFF_GRID: len(unique) - len(on_grid), "bars that contradict each other": len(clashes)})
        return rows_record("", messages, proved), file.skipped + left_out
