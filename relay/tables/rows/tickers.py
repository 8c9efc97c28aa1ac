"""Splits rows that are sorted by ticker."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

__all__ = ["rows_by_ticker"]


def rows_by_ticker(rows: pa.Table) -> Iterator[tuple[str, slice]]:
    """Yield each ticker with the indexes of its rows."""
    runs = pc.run_end_encode(rows["ticker"].combine_chunks())
    start = 0
    for ticker, end in zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True):
        yield ticker, slice(start, end)
        start = end
