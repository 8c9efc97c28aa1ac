"""The bars of all tickers, and their state as bytes."""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import msgspec

from relay.errors import StorageError
from spark_jobs.bars.engine.accumulator import SummedTrades
from spark_jobs.bars.engine.ticker_bars import TickerBars
from spark_jobs.bars.engine.trade_numbers import decode_numbers, encode_numbers
from spark_jobs.bars.engine.values import BarHeartbeat, BarRules, BarTrade, GapNotice, RecomputeRequest, TradeBuiltBar

__all__ = ["BarBuilder"]

_MAGIC = b"MRBARS3\n"
_DECODER = msgspec.json.Decoder(dict[str, TickerBars], dec_hook=decode_numbers)
_OLD_FORMAT_DECODERS: dict[bytes, Callable[[bytes], Any]] = {
    # Older formats keep each bucket's whole last bar. Version 1 is msgpack, which large sums overflow; 2 is JSON.
    b"MRBARS1\n": msgspec.msgpack.decode,
    b"MRBARS2\n": msgspec.json.decode,
}


class BarBuilder:
    """Builds the bars of many tickers from log records. Each ticker's records must arrive in log order.

    Args:
        periods: which periods a ticker's bars are made for, in seconds.
    """

    def __init__(self, rules: BarRules, periods: Callable[[str], Iterable[int]]) -> None:
        self._rules = rules
        self._periods = periods
        self._tickers: dict[str, TickerBars] = {}
        self._changed_tickers: set[str] = set()
        self._stopped_tickers: set[str] = set()

    @property
    def tickers(self) -> Mapping[str, TickerBars]:
        """State by ticker."""
        return self._tickers

    def update_periods(self, ticker: str) -> None:
        """Update the periods of a ticker's bars."""
        state = self._tickers.get(ticker)
        if state is not None:
            state.update_periods(self._periods(ticker))

    def invalidate(self, ticker: str) -> None:
        """Note that records of a ticker were lost, so that its unfinished bars are built from the tables."""
        for series in self._tickers[ticker].series.values():
            series.invalidate()

    def move(self, ticker: str) -> None:
        """Reset a ticker's offsets, because its records have moved to another partition."""
        state = self._tickers[ticker]
        state.trade_offset = state.gap_offset = -1

    def adopt(self, state: TickerBars) -> None:
        """Take a ticker over from another builder."""
        self._tickers[state.ticker] = state
        self._changed_tickers.add(state.ticker)
        if state.is_down:
            self._stopped_tickers.add(state.ticker)

    def due_ns(self) -> int | None:
        """Return when :meth:`on_clock` next has a bar to close, or None."""
        ends = (
            start + series.period_ns + self._rules.lateness_ns
            for ticker in self._stopped_tickers
            for series in self._tickers[ticker].series.values()
            for start in (*series.open, *series.touched, *series.stored)
        )
        return min(ends, default=None)

    def forget(self, ticker: str) -> None:
        """Drop a ticker's state; its next record starts it again."""
        self._tickers.pop(ticker, None)
        self._changed_tickers.discard(ticker)
        self._stopped_tickers.discard(ticker)

    def on_trade(self, ticker: str, trade: BarTrade) -> None:
        """Add a trade to the ticker's bars."""
        self._changed_tickers.add(ticker)
        self._get_or_create_state(ticker).on_trade(trade, self._rules)

    def on_run(self, ticker: str, run: SummedTrades) -> None:
        """Add a run of already summed trades to the ticker's bars."""
        self._changed_tickers.add(ticker)
        self._get_or_create_state(ticker).on_run(run, self._rules)

    def on_gap(self, ticker: str, gap: GapNotice, *, offset: int) -> None:
        """Apply a gap message."""
        self._get_or_create_state(ticker).on_gap(gap, offset=offset)

    def on_heartbeat(self, ticker: str, heartbeat: BarHeartbeat) -> list[TradeBuiltBar | RecomputeRequest]:
        """Apply a heartbeat; return the bars that it closes."""
        state = self._get_or_create_state(ticker)
        made = state.on_heartbeat(heartbeat, self._rules)
        if state.is_down:
            self._stopped_tickers.add(ticker)
        else:
            self._stopped_tickers.discard(ticker)
        return made

    def on_clock(self, now_ns: int) -> list[tuple[int, TradeBuiltBar | RecomputeRequest]]:
        """Close the bars of stopped feeds by the clock; each comes with the offset of its feed's last record."""
        made: list[tuple[int, TradeBuiltBar | RecomputeRequest]] = []
        for ticker in sorted(self._stopped_tickers):
            state = self._tickers[ticker]
            offset = max(state.trade_offset, state.gap_offset)
            made += [(offset, one) for one in state.on_clock(now_ns, self._rules)]
        return made

    def running(self, tickers: Iterable[str] | None = None) -> list[TradeBuiltBar]:
        """Return the open bars that have changed since they were last returned, of these tickers or of all."""
        moving = sorted(self._changed_tickers if tickers is None else self._changed_tickers.intersection(tickers))
        self._changed_tickers.difference_update(moving)
        return [bar for ticker in moving for bar in self._tickers[ticker].running()]

    def encode(self) -> bytes:
        """Serialize the state as magic, CRC-32 of the body (u32 LE) and a JSON body.

        JSON allows sums beyond 64 bits.
        """
        body = msgspec.json.encode(self._tickers, enc_hook=encode_numbers)
        return _MAGIC + zlib.crc32(body).to_bytes(4, "little") + body

    def restore(self, state: bytes) -> None:
        """Replace the state with one that :meth:`encode` has returned.

        Raises:
            StorageError: the state is truncated, damaged, or of an unknown version.
        """
        head = state[: len(_MAGIC)]
        body = state[len(_MAGIC) + 4 :]
        if head != _MAGIC and head not in _OLD_FORMAT_DECODERS:
            raise StorageError(f"expected the state of bars to begin with {_MAGIC!r}, got {head!r}")
        if zlib.crc32(body).to_bytes(4, "little") != state[len(_MAGIC) : len(_MAGIC) + 4]:
            raise StorageError("the state of bars is damaged: its checksum does not fit")
        try:
            self._tickers = _DECODER.decode(
                body if head == _MAGIC else _upgrade_state_format(_OLD_FORMAT_DECODERS[head](body))
            )
        except (msgspec.MsgspecError, ValueError) as error:
            raise StorageError(f"the state of bars is not as this version writes it: {error}") from error
        self._changed_tickers = set(self._tickers)
        self._stopped_tickers = {ticker for ticker, state in self._tickers.items() if state.is_down}
        for ticker in self._tickers:
            self.update_periods(ticker)

    def _get_or_create_state(self, ticker: str) -> TickerBars:
        state = self._tickers.get(ticker)
        if state is None:
            state = self._tickers[ticker] = TickerBars(ticker)
            state.update_periods(self._periods(ticker))
        return state


def _upgrade_state_format(tickers: dict[str, Any]) -> bytes:
    """Convert a decoded state of format 1 or 2 to the JSON of the current format."""
    for ticker in tickers.values():
        for series in ticker["series"].values():
            for bucket in (*series["open"].values(), *series["closed"].values()):
                if bucket["published"] is not None:
                    bar = TradeBuiltBar(*bucket["published"])
                    bucket["published"] = (bar.trades, bar.incomplete, bar.revision)
    return msgspec.json.encode(tickers)
