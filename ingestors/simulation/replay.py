"""Recorded trades or candles served in place of the model for one ticker."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from copy import copy
from dataclasses import dataclass, replace
from decimal import Context, Decimal, Inexact, InvalidOperation
from functools import cached_property
from pathlib import Path
from typing import Any

from ingestors.released import add_aliases
from ingestors.simulation.books.model import ModelBook
from ingestors.simulation.books.recorded import RecordedBook
from ingestors.simulation.candle_builder import candles_of_trades, rolled_up
from ingestors.simulation.grids import Grid
from ingestors.simulation.records import BookSource, Candle, SimulatedListing, SimulatedTrade, VisibilityCutoff
from relay.errors import SettingsError
from relay.files.options import ReadOptions
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.scaled import decimals_needed
from relay.model.tickers import Ticker, parse_ticker

__all__ = ["ReplayedMarket", "TradeRow", "load_replayed", "replayed_trades"]

_EXACT = Context(prec=200, traps=[Inexact, InvalidOperation])


@dataclass(frozen=True, slots=True)
class TradeRow:
    """A trade as recorded."""

    trade_id: int
    time_ns: int
    price: Decimal
    size: Decimal
    taker_buy: bool


class ReplayedMarket:
    """A market made of a file's rows.

    Bars without a row stay absent: a file cannot say whether nothing was traded or nothing was recorded.

    Args:
        ticker: the ticker under which the market is served.
        listing: the market's precisions; its history starts at the first row.
        end_ns: the end of the recorded data, at which the exchange's clock stops.
        trades: ascending by (time, id); candles are made of them.
        candles: ascending by start; served at their period, rolled up at multiples of it.
        period_seconds: the candles' period, 0 without candles.
        live_ns: where a live replay starts; rows up to then are history. By default just before the first row.
        book: without one, the model makes a book around the trades.
    """

    fills_empty = False

    def __init__(
        self,
        *,
        ticker: Ticker,
        listing: SimulatedListing,
        end_ns: int,
        trades: Sequence[SimulatedTrade] = (),
        candles: Sequence[Candle] = (),
        period_seconds: int = 0,
        live_ns: int | None = None,
        book: RecordedBook | None = None,
    ) -> None:
        self._book = book
        self.ticker = ticker
        self.listing = listing
        self.end_ns = end_ns
        self.period_seconds = period_seconds
        self._trades = list(trades)
        self._candles = list(candles)
        self._times_ns = [trade.time_ns for trade in trades]
        self._starts_ns = [candle.start_ns for candle in candles]
        self._ids = [trade.trade_id for trade in trades]
        self.live_ns = self.start_ns - 1 if live_ns is None else live_ns

    @cached_property
    def book(self) -> BookSource:
        """The recorded order book, or else one generated from the trades."""
        return self._book or ModelBook(self)

    @property
    def times_ns(self) -> Sequence[int]:
        """The times of the trades, ascending. Empty for a replayed market of candles."""
        return self._times_ns

    @property
    def start_ns(self) -> int:
        """Time of the first row."""
        books_ns = self._book.times_ns[:1] if self._book else []
        return min([*self._times_ns[:1], *self._starts_ns[:1], *books_ns], default=self.end_ns)

    def with_listing_no_later_than(self, time_ns: int) -> ReplayedMarket:
        """Return a copy that is listed by ``time_ns``, even if that is before its first row."""
        other = copy(self)
        other.listing = replace(self.listing, listed_ns=min(self.listing.listed_ns, time_ns))
        return other

    def candles(self, grid: Grid, *, start_ns: int, end_ns: int, visible: VisibilityCutoff) -> list[Candle]:
        """Return the candles that start in [start_ns, end_ns); none when they can't be made from the rows."""
        if not self._candles:
            edges = grid.edges_ns(start_ns, end_ns)
            if not edges:
                return []
            until_ns = min(visible.until_ns, edges[-1])
            return candles_of_trades(self.trades(self.position_at(edges[0]), self.position_at(until_ns)), edges)
        return self._recorded_candles(grid, start_ns, min(end_ns, visible.until_ns))

    def _recorded_candles(self, grid: Grid, start_ns: int, end_ns: int) -> list[Candle]:
        step_ns = grid.step_ns(grid.floor_ns(start_ns), 1) - grid.floor_ns(start_ns)
        if step_ns == self.period_seconds * SECOND_NS:
            return self._candles[bisect_left(self._starts_ns, start_ns) : bisect_left(self._starts_ns, end_ns)]
        if step_ns % (self.period_seconds * SECOND_NS):
            return []
        edges = grid.edges_ns(start_ns, end_ns)
        if not edges:
            return []
        parts = self._candles[bisect_left(self._starts_ns, edges[0]) : bisect_left(self._starts_ns, edges[-1])]
        return rolled_up(parts, edges)

    def position_at(self, time_ns: int) -> int:
        """Return how many trades lie before a time."""
        return bisect_left(self._times_ns, time_ns)

    def position_of(self, trade_id: int) -> int:
        """Return how many trades have a smaller id."""
        return bisect_left(self._ids, trade_id)

    def trades(self, start: int, end: int) -> list[SimulatedTrade]:
        """Return the trades at positions [start, end)."""
        return self._trades[max(start, 0) : max(end, 0)]


def load_replayed(path: Path, ticker: str, options: ReadOptions | None = None) -> ReplayedMarket:
    """Read a file of trades or candles (``docs/files.md``) to be served as a ticker.

    An exchange's API always has ids and sides. Trades without ids are numbered from 1, and a trade without a side is a
    buy unless its price fell.

    Raises:
        SettingsError: the file cannot be read; says what was expected and what was found.
        PeerError: INVALID_TICKER.
    """
    parsed = parse_ticker(ticker)
    # Imported late, because it loads pyarrow and pandas, which a simulation without a file does not need.
    from relay.files.reader import MarketFile

    file = MarketFile(path, parsed, options)
    rows = file.read().to_pylist()
    if file.plan.kind == "bars":
        return _market_from_candles(parsed, rows, file.period_seconds or 60)
    trades: list[TradeRow] = []
    for number, row in enumerate(rows, start=1):
        is_uptick = not trades or row["price"] >= trades[-1].price
        taker_buy = is_uptick if row["taker_buy"] is None else row["taker_buy"]
        trades.append(
            TradeRow(number if rows[0]["id"] < 0 else row["id"], row["time"], row["price"], row["amount"], taker_buy)
        )
    return replayed_trades(parsed, trades)


def replayed_trades(
    ticker: Ticker,
    rows: Sequence[TradeRow],
    *,
    live_ns: int | None = None,
    book: RecordedBook | None = None,
    contract_size: Decimal | None = None,
) -> ReplayedMarket:
    """Build a replayed market from trades, a book, or both. Trades with the same id are deduplicated.

    Args:
        rows: in any order.
        live_ns: where a live replay starts; rows up to then are history.
    """
    least = book.decimals if book else (0, 0)
    price_decimals = max(least[0], decimals_needed(row.price for row in rows))
    size_decimals = max(least[1], decimals_needed(row.size for row in rows))
    by_id = {
        row.trade_id: SimulatedTrade(
            row.trade_id,
            row.time_ns,
            _decimal_to_units(row.price, price_decimals),
            _decimal_to_units(row.size, size_decimals),
            row.taker_buy,
        )
        for row in rows
    }
    trades = sorted(by_id.values(), key=lambda trade: (trade.time_ns, trade.trade_id))
    times_ns = [*(trade.time_ns for trade in trades), *(book.times_ns if book else ())]
    end_ns = (max(times_ns) // MINUTE_NS + 1) * MINUTE_NS  # the minute of the last row counts as complete
    listing = SimulatedListing(
        ticker.symbol, price_decimals, size_decimals, min(times_ns), contract_size=contract_size, is_replayed=True
    )
    return ReplayedMarket(ticker=ticker, listing=listing, end_ns=end_ns, trades=trades, live_ns=live_ns, book=book)


def _market_from_candles(ticker: Ticker, rows: Sequence[dict[str, Any]], period_seconds: int) -> ReplayedMarket:
    def decimals(*names: str) -> int:
        return decimals_needed(row[name] for row in rows for name in names if row[name] is not None)

    if any(row["volume"] is None for row in rows):
        raise SettingsError(
            "expected bars with a volume in the base asset, as exchanges send; use relay import instead"
        )
    price_decimals = decimals("open", "high", "low", "close", "vwap")
    size_decimals = max(decimals("volume", "buy_volume"), decimals("quote_volume", "buy_quote_volume") - price_decimals)
    listing = SimulatedListing(ticker.symbol, price_decimals, size_decimals, rows[0]["time"], is_replayed=True)
    # The exchange's clock stops inside a last bar that the file marks as unfinished.
    end_ns = rows[-1]["time"] + period_seconds * SECOND_NS // (2 if rows[-1]["is_unfinished"] else 1)
    candles = [_row_to_candle(row, listing) for row in rows]
    return ReplayedMarket(ticker=ticker, listing=listing, end_ns=end_ns, candles=candles, period_seconds=period_seconds)


def _row_to_candle(row: dict[str, Any], listing: SimulatedListing) -> Candle:
    def optional_units(number: Decimal | None, decimals: int) -> int | None:
        return None if number is None else _decimal_to_units(number, decimals)

    price = listing.price_decimals
    size = listing.size_decimals
    quote = listing.quote_decimals
    return Candle(
        start_ns=row["time"],
        open_units=_decimal_to_units(row["open"], price),
        high_units=_decimal_to_units(row["high"], price),
        low_units=_decimal_to_units(row["low"], price),
        close_units=_decimal_to_units(row["close"], price),
        volume_units=_decimal_to_units(row["volume"], size),
        quote_units=optional_units(row["quote_volume"], quote),
        trades=row["trades"],
        buy_volume_units=optional_units(row["buy_volume"], size),
        buy_quote_units=optional_units(row["buy_quote_volume"], quote),
        vwap_units=optional_units(row["vwap"], price),
    )


def _decimal_to_units(number: Decimal, decimals: int) -> int:
    """Return the exact units, of any size, because a value beyond 64 bits must reach the client unchanged."""
    return int(number.scaleb(decimals, _EXACT))


add_aliases(globals())
