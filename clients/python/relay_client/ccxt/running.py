"""Builds the current, unclosed candles from live trades, so that polling them sends no request to the exchange."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from relay.model.periods import MILLISECOND_NS, align_down_ns

__all__ = ["RunningCandles"]


class RunningCandles:
    """Builds the current candle of each period from live trades.

    A candle is available only if the trades have been received without a gap since before its start.
    """

    def __init__(self) -> None:
        self._candles: dict[int, list[Any] | None] = {}
        self._last_ns: int | None = None

    def add(self, time_ns: int, price: Decimal, amount: Decimal) -> None:
        """Update each period's candle with the next trade."""
        if self._last_ns is not None and time_ns < self._last_ns:
            self.forget()
        for period, candle in self._candles.items():
            start_ns = align_down_ns(time_ns, period)
            if self._last_ns is not None and self._last_ns < start_ns:
                self._candles[period] = [start_ns, price, price, price, price, amount]
            elif candle is not None:
                candle[2:] = max(candle[2], price), min(candle[3], price), price, candle[5] + amount
        self._last_ns = time_ns

    def forget(self) -> None:
        """Discard all candles, because trades may have been missed."""
        self._candles = dict.fromkeys(self._candles)
        self._last_ns = None

    def get(self, period_seconds: int, start_ns: int) -> list[Any] | None:
        """Return the candle that starts at ``start_ns``, if available. Candles of this period are built from now on."""
        candle = self._candles.setdefault(period_seconds, None)
        return [start_ns // MILLISECOND_NS, *map(float, candle[1:])] if candle and candle[0] == start_ns else None
