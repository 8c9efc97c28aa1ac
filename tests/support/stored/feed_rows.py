"""The rows and spans that the archive stores of steady feeds. Uses only what release 0.3.0 has, too."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.evidence import Span, SpanSource
from relay.model.kinds.registry import KINDS
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.schema import OHLC_COLUMNS
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store

SECOND_NS = 10**9
FEEDS = ("tick", "quote", "book")
_FILLINGS = {
    pa.types.is_string: "UPDATE",
    pa.types.is_boolean: False,
    pa.types.is_integer: 0,
    pa.types.is_decimal: Decimal(1),
    pa.types.is_list: [],
}


def some_tickers(count: int) -> list[str]:
    return [f"C{number}/USDT.BINANCE" for number in range(count)]


def feed_rows(kind: str, tickers: Sequence[str], times_ns: Sequence[int], first: int) -> pa.Table:
    """Return a row of each ticker at each time, numbered from ``first``."""
    storage = KINDS[kind].storage
    times = np.tile(np.asarray(times_ns), len(tickers))
    given = {
        "ticker": np.repeat(np.asarray(tickers, object), len(times_ns)),
        storage.number: np.tile(np.arange(first, first + len(times_ns)), len(tickers)),
        "time": times // 1_000,
        "time_ns": times,
        "received_ns": times,
    }
    return _filled(storage.columns, given)


def bar_rows(tickers: Sequence[str], starts_ns: Sequence[int], *, is_fetched: bool = True) -> pa.Table:
    """Return a 1m bar of each ticker at each start."""
    starts = np.tile(np.asarray(starts_ns), len(tickers))
    given = {
        "ticker": np.repeat(np.asarray(tickers, object), len(starts_ns)),
        "period_seconds": np.full(len(starts), 60),
        "start": starts // 1_000,
        "fetched_at_ns": starts + 600 * SECOND_NS,
        "is_fetched": np.full(len(starts), is_fetched),
    }
    return _filled(OHLC_COLUMNS, given)


def gap_rows(ticker: str) -> pa.Table:
    """Return a gap message of a ticker."""
    return _filled(KINDS["gap"].storage.columns, {"ticker": np.asarray([ticker], object)})


def feed_spans(kind: str, tickers: Sequence[str], last: int, last_ns: int, origin: str = "feed") -> pa.Table:
    """Return what the feeds' heartbeats say half a second after their last row."""
    span = Span(last_ns, last_ns + SECOND_NS // 2, last=last)
    return spans_table(span_row(ticker, span, source=SpanSource.FEED, origin=origin, kind=kind) for ticker in tickers)


def archive(tables: Any, kind: str, tickers: Sequence[str], times_ns: Sequence[int], first: int) -> int:
    """Commit spans and rows as one micro-batch of the archive does; return the number of data files."""
    name = KINDS[kind].storage.table
    written = store(FeedBatch(tables.version(name), feed_rows(kind, tickers, times_ns, first)), Policy.APPEND)
    tables.merge_spans(feed_spans(kind, tickers, first + len(times_ns) - 1, times_ns[-1]))
    tables.commit_series(name, [written])
    return len(written.files)


def _filled(columns: pa.Schema, given: dict[str, np.ndarray]) -> pa.Table:
    count = len(given["ticker"])

    def column(field: pa.Field) -> pa.Array:
        if field.name in given:
            return pa.array(given[field.name]).cast(field.type)
        if field.nullable:
            return pa.nulls(count, field.type)
        value = next(value for is_kind, value in _FILLINGS.items() if is_kind(field.type))
        return pa.repeat(pa.scalar(value, field.type), count)

    return pa.table(list(map(column, columns)), schema=columns)
