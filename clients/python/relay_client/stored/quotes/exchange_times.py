"""The exchange's clock of a market, for the calls that order or join its rows."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pyarrow as pa

from relay.model.kinds.registry import QUOTE, TICK
from relay.protocol.v1 import request_pb2
from relay.tables.read.exchange_clock import ExchangeClock
from relay.tables.read.quote_times import CLOCK_COLUMNS
from relay_client.stored.books.flows import UpdatePages
from relay_client.stored.record_pages import PAGE_ROWS, RecordPages

if TYPE_CHECKING:
    from relay_client.connection.context import ClientContext

__all__ = ["QUOTE_COLUMNS", "exchange_clock"]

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
