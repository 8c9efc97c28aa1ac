"""The exchange's clock of a market, for the calls that order or join its rows."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from relay.model.kinds.registry import QUOTE, TICK
from relay.protocol.v1 import request_pb2
from relay.tables.read.exchange_clock import ESTIMATED, EXCHANGE, UNKNOWN, ExchangeClock, is_undated
from relay.tables.read.rows_before import Times
from relay_client.stored.books.flows import UpdatePages
from relay_client.stored.record_pages import PAGE_ROWS, RecordPages

if TYPE_CHECKING:
    from relay_client.connection.context import ClientContext

__all__ = [
    "CLOCK_COLUMNS",
    "QUOTE_COLUMNS",
    "exchange_clock",
    "to_nullable_time_column",
    "with_exchange_times",
    "with_unestimated_clock_columns",
]

CLOCK_COLUMNS = pa.schema([("exchange_time_ns", pa.int64()), ("quote_clock", pa.string())])
"""The columns for a quote's exchange time, and whether it is stated or estimated. Both are null if it is unknown."""
QUOTE_COLUMNS = pa.schema([*QUOTE.storage.columns, *CLOCK_COLUMNS])


def exchange_clock(context: ClientContext, reply: request_pb2.ProbeReply, ticker: str) -> ExchangeClock:
    """Return the converter between a market's receipt and exchange times. Its methods block on table reads."""
    trades = RecordPages(context, reply, TICK)
    quotes = RecordPages(context, reply, QUOTE)
    books = UpdatePages(context, reply).rows_of(ticker)
    return ExchangeClock(
        lambda span, columns: trades.read(ticker, span, PAGE_ROWS, columns),
        books,
        lambda span, columns: quotes.read(ticker, span, PAGE_ROWS, columns),
    )


def to_nullable_time_column(times: Times) -> pa.Array:
    """Return converted times as a column, with nulls for those that are not known."""
    return pa.array(times, mask=times == UNKNOWN)


def with_exchange_times(quotes: pa.Table | pa.RecordBatch, clock: ExchangeClock) -> pa.Table | pa.RecordBatch:
    """Return quotes with the ``CLOCK_COLUMNS``."""
    return _append_clock_columns(quotes, clock.times_of(quotes), is_undated(quotes))


def with_unestimated_clock_columns(quotes: pa.Table, is_estimated: npt.NDArray[np.bool_]) -> pa.Table:
    """Append the ``CLOCK_COLUMNS``, using only the quotes' own times. Nothing is read or estimated."""
    times = np.where(is_undated(quotes) & ~is_estimated, UNKNOWN, quotes["time_ns"].to_numpy())
    return _append_clock_columns(quotes, times, is_estimated)


def _append_clock_columns(quotes: pa.Table, times: Times, is_estimated: npt.NDArray[np.bool_]) -> pa.Table:
    names = pa.array([EXCHANGE, ESTIMATED]).take(pa.array(is_estimated.astype("int8"), mask=times == UNKNOWN))
    return quotes.append_column("exchange_time_ns", to_nullable_time_column(times)).append_column("quote_clock", names)
