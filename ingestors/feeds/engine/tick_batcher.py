"""Collects a ticker's published trades into tick batches for the log."""

from __future__ import annotations

from typing import NamedTuple

from ingestors.feeds.engine.values import LiveTrade, TradeMark
from relay.protocol.tick_batch import BACKFILL, BATCH_PREFIX, HEADER, ROW, ROWS_MAX, TAKER_BUY

__all__ = ["TickBatcher", "TradeRecord"]


class TradeRecord(NamedTuple):
    """A log record of consecutive trades, and the highest time among them."""

    value: bytes
    first: TradeMark
    last: TradeMark
    newest_ns: int
    received_ns: int = 0
    """When the last trade was received. Only a lane sets it."""


class TickBatcher:
    """Batches only consecutive trade ids, so that each acknowledgement covers one range of ids."""

    def __init__(self, epoch: int) -> None:
        self._header = HEADER.pack(BATCH_PREFIX, epoch)
        self._trades: list[LiveTrade] = []
        self._rows: list[bytes] = []

    def add(self, trade: LiveTrade, sequence: int, published_ns: int, *, is_backfill: bool) -> TradeRecord | None:
        """Add a trade with its stamp; return the previous batch if the trade starts a new one."""
        fits = 0 < len(self._trades) < ROWS_MAX and trade.number == self._trades[-1].number + 1
        previous = None if fits else self.take()
        self._rows.append(
            ROW.pack(
                *(trade.number, trade.time_ns, trade.price, trade.amount, trade.received_ns, published_ns, sequence),
                -1 if trade.sequence is None else trade.sequence,
                trade.price_decimals,
                trade.amount_decimals,
                trade.taker_buy * TAKER_BUY | is_backfill * BACKFILL,
            )
        )
        self._trades.append(trade)
        return previous

    def take(self) -> TradeRecord | None:
        """Return the open batch, if there is one."""
        if not self._trades:
            return None
        trades = self._trades
        rows = self._rows
        self._trades = []
        self._rows = []
        first, last = ((trade.number, trade.time_ns) for trade in (trades[0], trades[-1]))
        return TradeRecord(self._header + b"".join(rows), first, last, max(trade.time_ns for trade in trades))
