"""Sums one market's stored trades by period, with the details that a comparison with candles needs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

import numpy as np
import pyarrow as pa

from relay.model.candles.comparison import Bar, ClosingTrade, TradeDetails
from relay.model.candles.conventions import CandleConventions
from relay.model.candles.shifted_trades import SHIFT_MAX_NS, EdgeTrades
from relay.model.periods import MINUTE_NS, SECOND_NS, origin_seconds
from relay.tables.rows.tickers import rows_by_ticker
from relay.tables.rows.trade_sums import TRADE_COLUMNS, merge_trade_sums, run_starts, sums_to_bar_columns, trade_sums

__all__ = ["SUMMED_COLUMNS", "PeriodSums"]

SUMMED_COLUMNS = (*TRADE_COLUMNS, "is_block")


class PeriodSums:
    """Sums pages of trades into bars. The pages must not overlap, and may be added in any order."""

    def __init__(self, period_seconds: int, conventions: CandleConventions) -> None:
        self.conventions = conventions
        self._period_ns = period_seconds * SECOND_NS
        self._origin_ns = origin_seconds(period_seconds) * SECOND_NS
        self._sums: list[pa.Table] = []
        self._sums_without_blocks: list[pa.Table] = []
        self._made: dict[int, Bar] | None = None
        self._block_starts = set[int]()
        self._closing: dict[int, list[ClosingTrade]] = {}
        self._near_edges: list[pa.Table] = []

    def add(self, trades: pa.Table) -> None:
        """Add a page that is not empty."""
        starts = self._period_starts(trades["time_ns"])
        self._add_summed(trades, starts, trade_sums(trades, run_starts(starts)))

    @staticmethod
    def add_markets(markets: Mapping[str, PeriodSums], trades: pa.Table) -> None:
        """Add a page of several markets with the same period, sorted by ticker. One sum costs far less than many."""
        if not (parts := dict(rows_by_ticker(trades))):
            return
        starts = next(iter(markets.values()))._period_starts(trades["time_ns"])
        firsts = np.union1d(run_starts(starts), [rows.start for rows in parts.values()])
        sums = trade_sums(trades, firsts)
        for ticker, rows in parts.items():
            own = slice(*firsts.searchsorted([rows.start, rows.stop]))
            markets[ticker]._add_summed(trades[rows], starts[rows], sums[own])

    def _add_summed(self, trades: pa.Table, starts: np.ndarray, sums: pa.Table) -> None:
        self._sums.append(sums)
        self._made = None
        if self._period_ns == MINUTE_NS:
            self._add_trades_near_edges(trades, starts)
        if self.conventions.aggregate_ns:
            self._add_closing_trades(trades, starts, sums)
        if self.conventions.omits_blocks:
            self._add_non_block_trades(trades, starts, sums)

    def bars(self) -> dict[int, Bar]:
        """Return the bars by their start, ascending."""
        if self._made is None:
            self._made = self._bars(self._sums)
        return self._made

    def details(self) -> TradeDetails:
        """Return the details of closing and block trades that the comparison with candles needs."""
        bars = self._bars(self._sums_without_blocks) if self._block_starts else {}
        return TradeDetails(self._closing, {at: bars.get(at) for at in self._block_starts})

    def edge_trades(self) -> Callable[[int], EdgeTrades]:
        """Return a function that gives the trades near the start of a minute. The period must be a minute."""
        if not self._near_edges:
            return lambda _: EdgeTrades()
        trades = pa.concat_tables(self._near_edges).sort_by("time_ns").combine_chunks()
        times_ns = trades["time_ns"].to_numpy()

        def near(edge_ns: int) -> EdgeTrades:
            first, middle, end = times_ns.searchsorted([edge_ns - SHIFT_MAX_NS, edge_ns, edge_ns + SHIFT_MAX_NS])
            amounts = trades["amount"]
            return EdgeTrades(amounts[first:middle].to_pylist()[::-1], amounts[middle:end].to_pylist())

        return near

    def _add_trades_near_edges(self, trades: pa.Table, starts: np.ndarray) -> None:
        offsets_ns = trades["time_ns"].to_numpy() - starts
        is_near = (offsets_ns < SHIFT_MAX_NS) | (offsets_ns >= MINUTE_NS - SHIFT_MAX_NS)
        if is_near.any():
            self._near_edges.append(trades.select(("time_ns", "amount")).filter(is_near))

    def _add_closing_trades(self, trades: pa.Table, starts: np.ndarray, sums: pa.Table) -> None:
        lasts_ns = sums["last_ns"].to_numpy().repeat(sums["trades"].to_numpy())
        is_closing = trades["time_ns"].to_numpy() >= lasts_ns - self.conventions.aggregate_ns
        rows = trades.select(ClosingTrade._fields).filter(is_closing).to_pylist()
        for start_ns, row in zip(starts[is_closing].tolist(), rows, strict=True):
            self._closing.setdefault(start_ns, []).append(ClosingTrade(**row))

    def _add_non_block_trades(self, trades: pa.Table, starts: np.ndarray, sums: pa.Table) -> None:
        if trades["is_block"].null_count == len(trades):
            self._sums_without_blocks.append(sums)
            return
        is_block = trades["is_block"].fill_null(fill_value=False).to_numpy()
        self._block_starts.update(starts[is_block].tolist())
        if not is_block.any():
            self._sums_without_blocks.append(sums)
        elif not is_block.all():
            self._sums_without_blocks.append(trade_sums(trades.filter(~is_block), run_starts(starts[~is_block])))

    def _bars(self, parts: Sequence[pa.Table]) -> dict[int, Bar]:
        if not parts:
            return {}
        sums = pa.concat_tables(parts).sort_by("first_ns")
        sums = merge_trade_sums(sums, run_starts(self._period_starts(sums["first_ns"])))
        starts = self._period_starts(sums["first_ns"]).tolist()
        return dict(zip(starts, pa.table(sums_to_bar_columns(sums)).to_pylist(), strict=True))

    def _period_starts(self, times: pa.ChunkedArray) -> np.ndarray:
        times_ns = times.to_numpy()
        return np.asarray(times_ns - (times_ns - self._origin_ns) % self._period_ns)
