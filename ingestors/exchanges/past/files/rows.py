"""Emits the funding, open interest and price candles of archive files, parsed by the same code as ``relay import``."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from decimal import Decimal
from pathlib import Path
from typing import Any, ClassVar

from ingestors.engine.values import Listing
from ingestors.exchanges.past.port import PastTask, rows_record
from ingestors.fetch.engine.funding import Settlement, funding_rows_and_coverage
from relay.files.options import ReadOptions
from relay.files.reader import MarketFile
from relay.files.series import SeriesOptions, SeriesReader
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import FUNDING, INDEX, MARK, OPEN_INTEREST
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, union

__all__ = ["FundingFiles", "IndexFiles", "MarkFiles", "OpenInterestFiles"]

_RECORD_ROWS_MAX = 2_000


class _FixedIntervalFileReader:
    """The ``FileReader`` for rows at fixed intervals. Only the intervals that have a row are recorded as complete."""

    kind: ClassVar[Kind]

    def __init__(self, task: PastTask, _ranges: Sequence[Range]) -> None:
        self._task = task

    async def read(self, path: Path, span: Range, wanted: Sequence[Range]) -> Counter[str]:  # noqa: ARG002 - rows prove the time
        step_ns = self.kind.row_seconds * SECOND_NS
        messages, left_out = await asyncio.to_thread(_read_distinct_rows, path, self._task.listing, self.kind)
        on_grid = (one for one in messages if not one.timestamp % step_ns)
        kept = [one for one in on_grid if intersect(Range(one.timestamp, one.timestamp + step_ns), wanted)]
        for start in range(0, len(kept), _RECORD_ROWS_MAX):
            rows = kept[start : start + _RECORD_ROWS_MAX]
            proved = union(Range(one.timestamp, one.timestamp + step_ns) for one in rows)
            await self._task.emit(rows_record("", rows, proved))
        return left_out

    async def finish(self) -> None:
        """Do nothing: each file is independent."""


class OpenInterestFiles(_FixedIntervalFileReader):
    """Reads open interest. A sample is stored at the time that it describes, even if the file labels it earlier."""

    kind = OPEN_INTEREST


class MarkFiles(_FixedIntervalFileReader):
    """Reads one-minute candles of the mark price."""

    kind = MARK


class IndexFiles(_FixedIntervalFileReader):
    """Reads one-minute candles of the index price."""

    kind = INDEX


class FundingFiles:
    """The ``FileReader`` for funding. Completeness is derived from neighboring settlements, across files."""

    def __init__(self, task: PastTask, ranges: Sequence[Range]) -> None:
        self._task = task
        self._ranges = ranges
        self._listed: list[Settlement] = []
        self._stated_ns: dict[int, int] = {}

    async def read(self, path: Path, span: Range, wanted: Sequence[Range]) -> Counter[str]:  # noqa: ARG002 - see finish
        """Collect a file's settlements in memory, for :meth:`finish` to emit. There are few of them."""
        messages, left_out = await asyncio.to_thread(_read_distinct_rows, path, self._task.listing, FUNDING)
        self._listed += [Settlement(one.timestamp, Decimal(one.rate), one.is_special) for one in messages]
        self._stated_ns |= {one.timestamp: one.interval_seconds * SECOND_NS for one in messages if not one.is_special}
        return left_out

    async def finish(self) -> None:
        """Emit the settlements as if an API had returned them."""
        for within in self._ranges:
            found, proved = funding_rows_and_coverage(
                set(self._listed), within, settled_ns=0, stated_ns=self._stated_ns
            )
            while len(found) > _RECORD_ROWS_MAX:
                await self._task.emit(rows_record("", found[:_RECORD_ROWS_MAX], ()))
                del found[:_RECORD_ROWS_MAX]
            await self._task.emit(rows_record("", found, proved))


def _read_distinct_rows(path: Path, listing: Listing, kind: Kind) -> tuple[list[Any], Counter[str]]:
    """Return a file's rows by time, each once, and how many were left out, by reason."""
    options = ReadOptions(kind=kind.name, symbol=listing.exchange_id)
    file = MarketFile(path, listing.ticker, options, skip_bad_rows=True)
    found: dict[int, Any] = {}
    contradicted = set()
    for rows in SeriesReader(file, listing.ticker, SeriesOptions(skip_off_grid=True)).tables():
        for row in rows.to_pylist():
            message = kind.message(**kind.storage.series_fields(row))
            if found.setdefault(row["number"], message) != message:
                contradicted.add(row["number"])
    left_out = file.skipped + Counter({"times with rows that contradict each other": len(contradicted)})
    return [message for number, message in found.items() if number not in contradicted], left_out
