"""Samples the states of one market, in its own units: best levels, depth, prices, funding and open interest."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property, partial

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.bars import prices_near_mid
from relay.model.books.confirmation import StoredQuotes
from relay.model.books.levels import Bounds, PriceLevels, known_counts
from relay.model.books.samples import cursors_at_times
from relay.model.books.stored import BookCursor
from relay.model.kinds.kind import Kind
from relay.model.kinds.openinterest.value import SAMPLE_SECONDS
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import BOOK, DERIVATIVE, FUNDING, MARK, OPEN_INTEREST, QUOTE, TICK
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.model.venues import is_inverse_future
from relay.tables.assets.markets import AssetMarket, Flags, Floats, bar_ends, unknown_values
from relay.tables.assets.presence import is_inside
from relay.tables.assets.settlements import SETTLEMENT_COLUMNS, SETTLEMENT_REACH_NS, Settlements
from relay.tables.read.exchange_clock import UNKNOWN, ExchangeClock
from relay.tables.read.quote_joins import QUOTE_REACH_NS, QuoteLookup, QuoteSources, quotes_at
from relay.tables.read.rows_before import Times
from relay.tables.rows.decimal_columns import as_floats
from relay.tables.values import StoredSeries
from relay.tables.verify.reads import MarketReads

__all__ = [
    "CONTRACT_VALUES",
    "FUNDING_INTERVALS_SECONDS",
    "SETTLING_NS",
    "Readings",
    "StateSampler",
    "book_depths",
    "first_known",
    "float_column",
    "settlement_arrays",
]

Readings = dict[str, Floats]
CONTRACT_VALUES = (
    "mark_price",
    "index_price",
    "open_interest",
    "funding_rate",
    "funding_interval_seconds",
    "funding_time_ns",
)
FUNDING_INTERVALS_SECONDS = (3_600, 7_200, 14_400, 28_800)
SETTLING_NS = 5 * MINUTE_NS
"""Within this time of a settlement, an exchange announces the next."""

_TRADE_AGE_MAX_NS = 5 * MINUTE_NS
"""How long the last trade, or the close of a bar, gives the price."""
_SKIPPED_BARS_MIN = 5_000
"""With fewer bars between two times, reading on costs less than a read for each."""


def float_column(rows: pa.Table, name: str) -> Floats:
    """Return a column of numbers as floats, which may be read-only."""
    column = rows[name]
    floats = as_floats(column) if pa.types.is_decimal(column.type) else column.cast(pa.float64(), safe=False)
    return np.asarray(floats.to_numpy(), np.float64)


def settlement_arrays(rows: pa.Table) -> tuple[Times, Floats, Floats, Flags]:
    """Return the arguments of :class:`Settlements`, given rows of funding."""
    is_special = np.asarray(rows["is_special"].fill_null(fill_value=False).to_numpy(), np.bool_)
    return rows["time_ns"].to_numpy(), float_column(rows, "rate"), float_column(rows, "interval_seconds"), is_special


def first_known(preferred: Floats, other: Floats) -> Floats:
    """Return the preferred values, and the others where those are not known."""
    return np.where(np.isnan(preferred), other, preferred)


class StateSampler:
    """Reads the last state up to and including each of some ascending times.

    Args:
        clock: ``exchange``, ``receipt``, or ``stored`` for whichever of the two times a row has.
    """

    def __init__(self, reads: MarketReads, market: AssetMarket, clock: str) -> None:
        self._reads = reads
        self._market = market
        self._clock = clock
        self._lookups: dict[str, QuoteLookup] = {}

    def best_levels(self, times: Times) -> Readings:
        """Return the quotes, or the book's best levels where they are missing."""
        found = self.last_rows(QUOTE, QUOTE_NUMBERS, times)
        places = np.flatnonzero(np.isnan(found.pop("age_ns")))
        for name, values in zip(QUOTE_NUMBERS, self.books(times[places], ()), strict=True):
            found[name][places] = values
        return found

    def books(self, times: Times, depth_bps: Sequence[int]) -> Floats:
        """Return a row for each number of a quote, and then for the depth of bids and asks within each distance."""
        found = np.full((len(times), len(QUOTE_NUMBERS) + 2 * len(depth_bps)), np.nan)
        places = np.flatnonzero(times >= self._market.first_ns(BOOK))
        if not len(places):
            return found.T
        quotes = StoredQuotes(self._reads.reader(QUOTE))
        by_receipt = self._clock == "receipt"
        cursors = cursors_at_times(self._reads.reader(BOOK), times[places].tolist(), quotes, by_receipt=by_receipt)
        is_inverse = is_inverse_future(self._market.name)
        for place, cursor in zip(places, cursors, strict=False):
            if cursor is not None and cursor.is_complete:
                depths = book_depths(cursor.levels, cursor.bounds, depth_bps, is_inverse=is_inverse)
                found[place] = [*_best_levels(cursor), *depths]
        return found.T

    def contract(self, times: Times) -> Readings:
        """Return the derivative tickers. Fetched mark prices and open interest stand in where those are missing."""
        found = self.last_rows(DERIVATIVE, CONTRACT_VALUES, times)
        found["derivative_age_ns"] = found.pop("age_ns")
        if MARK.name in self._market.series and np.isnan(found["mark_price"]).any():
            found["mark_price"] = first_known(found["mark_price"], self._fetched_marks(times))
        found["contract_value"] = unknown_values(len(times))
        if OPEN_INTEREST.name in self._market.series:
            fetched = self.last_rows(OPEN_INTEREST, ("amount", "quote_amount"), times)
            amounts = np.where(fetched["age_ns"] < SAMPLE_SECONDS * SECOND_NS, fetched["amount"], np.nan)
            amounts[amounts == 0] = np.nan
            found["open_interest"] = first_known(found["open_interest"], amounts)
            found["contract_value"] = fetched["quote_amount"] / amounts
        seconds = found["funding_interval_seconds"]
        due = found["funding_time_ns"]
        is_unstated = np.isnan(seconds) & (due > 0)
        if is_unstated.any():
            seconds[is_unstated] = self._settled_intervals(times[is_unstated], due[is_unstated])
        is_unstated &= np.isnan(seconds)
        if is_unstated.any():
            seconds[is_unstated] = self._announced_intervals(times[is_unstated], due[is_unstated].astype(np.int64))
        return found

    def settled(self, edges: Times) -> Readings:
        """Return the last settlement's rate at each time after the first, and the funding paid since the one before."""
        if (settlements := self.settlements(Range(int(edges[0]), int(edges[-1]) + 1))) is None:
            return {}
        rates, seconds, _ = settlements.last(edges[1:])
        return {"settled_rate_per_second": rates / seconds, "funding_paid": settlements.paid(edges)}

    def settlements(self, within: Range) -> Settlements | None:
        """Return the settlements that the times of a range need. They have no time of receipt."""
        if FUNDING.name not in self._market.series or self._clock == "receipt":
            return None
        wider = Range(max(0, within.start_ns - SETTLEMENT_REACH_NS), within.end_ns)
        pages = list(self._reads.pages(FUNDING, wider, SETTLEMENT_COLUMNS))
        rows = pa.concat_tables(pages) if pages else FUNDING.storage.columns.empty_table()
        return Settlements(*settlement_arrays(rows), self._market.funded)

    def bar_closes(self, times: Times) -> Floats:
        """Return the close of the bar that has ended last, if it has just ended. Of several, the longest is read."""
        closes = unknown_values(len(times))
        if self._clock == "receipt":
            return closes
        stored = sorted(self._market.bars, key=lambda one: -one.period_seconds)
        all_ends = [_recent_bar_ends(bars, times) for bars in stored]
        newest = np.max(all_ends, axis=0, initial=0)
        for bars, ends in zip(stored, all_ends, strict=True):
            period_ns = bars.period_seconds * SECOND_NS
            places = np.flatnonzero(np.isnan(closes) & (ends == newest) & (ends > 0))
            jumps = np.flatnonzero(np.diff(ends[places]) // period_ns > _SKIPPED_BARS_MIN) + 1
            for close in filter(len, np.split(places, jumps)):
                closes[close] = self._closes(bars, ends[close] - period_ns)
        return closes

    def last_trades(self, times: Times) -> Floats:
        """Return the price of the last trade, if it is recent."""
        trades = self.last_rows(TICK, ("price",), times)
        return np.where(trades["age_ns"] <= _TRADE_AGE_MAX_NS, trades["price"], np.nan)

    def prices(self, times: Times) -> Floats:
        """Return the mid price; else the mark price; else that of the last trade or bar."""
        prices = unknown_values(len(times))
        for source in (self._mids, self._marks, self._fetched_marks, self.last_trades, self.bar_closes):
            places = np.flatnonzero(np.isnan(prices))
            if len(places):
                prices[places] = source(times[places])
        return np.where(prices > 0, prices, np.nan)

    def last_rows(self, kind: Kind, names: Sequence[str], times: Times) -> Readings:
        """Return some columns of a kind's last row at each time, and ``age_ns``. Missing time has no values."""
        found = {name: unknown_values(len(times)) for name in (*names, "age_ns")}
        series = self._market.series.get(kind.name)
        if series is None or (kind.no_feed and self._clock == "receipt"):
            return found
        is_near = (times > series.span.start_ns - 5 * MINUTE_NS) & (times <= series.span.end_ns + QUOTE_REACH_NS)
        if is_near.any():
            rows = self._look_up(kind, names, times[is_near])
            for name in names:
                found[name][is_near] = float_column(rows, name)
            ages = times[is_near] - rows["time_ns"].fill_null(0).to_numpy()
            found["age_ns"][is_near] = np.where(rows["time_ns"].is_valid(), ages, np.nan)
        return found

    def _settled_intervals(self, times: Times, due: Floats) -> Floats:
        """Return the interval of the last stored settlement, where the next is as far from it.

        That also holds after the fetched time, which never reaches the present.
        """
        if (series := self._market.series.get(FUNDING.name)) is None or not series.covered:
            return unknown_values(len(times))
        stored_times = np.minimum(times, series.covered[-1].end_ns - 1)
        if (settlements := self.settlements(Range(int(stored_times[0]), int(stored_times[-1]) + 1))) is None:
            return unknown_values(len(times))
        _, seconds, ages_ns = settlements.last(stored_times)
        step_ns = due - (stored_times - ages_ns)
        return np.where(np.abs(step_ns - seconds * SECOND_NS) < MINUTE_NS, seconds, np.nan)

    def _announced_intervals(self, times: Times, due: Times) -> Floats:
        """Return the seconds from the last settlement to the next, unless the next has been moved since then."""
        seconds = unknown_values(len(times))
        for interval in FUNDING_INTERVALS_SECONDS:
            began = due - interval * SECOND_NS
            places = np.flatnonzero(np.isnan(seconds) & (began - SETTLING_NS <= times))
            places = places[self._is_announced(began[places], began[places] - SETTLING_NS)]
            places = places[self._is_announced(due[places], np.minimum(times, began + SETTLING_NS)[places])]
            seconds[places] = interval
        return seconds

    def _is_announced(self, due: Times, times: Times) -> Flags:
        """Return whether each settlement was the next one at its time. The times need not ascend."""
        distinct, places = np.unique(times, return_inverse=True)
        announced = self.last_rows(DERIVATIVE, ("funding_time_ns",), distinct)["funding_time_ns"]
        return np.asarray(np.abs(announced[places] - due) < SECOND_NS)

    def _closes(self, bars: StoredSeries, starts: Times) -> Floats:
        within = Range(int(starts[0]), int(starts[-1]) + 1)
        rows, _, _ = self._reads.tables.read_bars_since(bars.ticker, bars.period_seconds, within=within)
        rows = rows.select(("start", "close", "is_final", "incomplete"))
        rows = rows.filter(pc.field("is_final") & ~pc.field("incomplete"))
        stored = np.append(rows["start"].cast(pa.int64()).to_numpy() * 1_000, -1)
        places = stored[:-1].searchsorted(starts)
        closes = np.append(float_column(rows, "close"), np.nan)
        found: Floats = np.where(stored[places] == starts, closes[places], np.nan)
        return found

    def _mids(self, times: Times) -> Floats:
        best = self.best_levels(times)
        return (best["bid_price"] + best["ask_price"]) / 2

    def _marks(self, times: Times) -> Floats:
        return self.last_rows(DERIVATIVE, ("mark_price",), times)["mark_price"]

    def _fetched_marks(self, times: Times) -> Floats:
        """A candle has the time of its start, and its close is known a minute later."""
        candles = self.last_rows(MARK, ("close",), times - MINUTE_NS)
        return np.where(candles["age_ns"] < MINUTE_NS, candles["close"], np.nan)

    def _look_up(self, kind: Kind, names: Sequence[str], times: Times) -> pa.Table:
        lookup = self._lookup(kind)
        if self._clock == "receipt":
            return lookup.last_quotes_received_by(times, partial(self._reads.pages, kind), names)
        if self._clock == "exchange" and kind is QUOTE:
            return quotes_at(times, QuoteSources(lookup, self._exchange_clock, self._reads.reader(BOOK)))
        rows = lookup.before(times + 1, names)
        is_undated = rows["time_ns"].fill_null(-1).to_numpy() == rows["received_ns"].fill_null(0).to_numpy()
        has_delays = not self._market.series.keys().isdisjoint((TICK.name, BOOK.name))
        if self._clock == "stored" or kind is not DERIVATIVE or not (has_delays and is_undated.any()):
            return rows
        received = self._exchange_clock.to_receipt(times + 1)
        return lookup.before(np.where(is_undated & (received != UNKNOWN), received, times + 1), names)

    def _lookup(self, kind: Kind) -> QuoteLookup:
        if kind.name not in self._lookups:
            series = self._market.series[kind.name]
            row_ns = (series.span.end_ns - series.span.start_ns) // max(1, series.rows)
            self._lookups[kind.name] = QuoteLookup(partial(self._reads.rows_before, kind), series.covered, row_ns)
        return self._lookups[kind.name]

    @cached_property
    def _exchange_clock(self) -> ExchangeClock:
        return self._reads.quote_sources([]).clock


def _best_levels(cursor: BookCursor) -> list[float]:
    price_unit, amount_unit = (10**decimals for decimals in cursor.levels.decimals)
    best = cursor.levels.best()
    numbers = []
    for price, amount in (best[:2], best[2:]):
        numbers += [price / price_unit, amount / amount_unit] if amount else [np.nan, np.nan]
    return numbers


def book_depths(levels: PriceLevels, bounds: Bounds, depth_bps: Sequence[int], *, is_inverse: bool) -> list[float]:
    """Return the amounts of bids and of asks within each distance from the mid; NaN beyond the known range.

    Those of an inverse contract are divided by their prices.
    """
    return [one for points in depth_bps for one in _depths(levels, bounds, points, is_inverse=is_inverse)]


def _depths(levels: PriceLevels, bounds: Bounds, points: int, *, is_inverse: bool) -> list[float]:
    price_unit, amount_unit = (10**decimals for decimals in levels.decimals)
    limits = prices_near_mid(levels.best(), bounds, points)
    depths = []
    for is_ask, limit in zip((False, True), limits, strict=True):
        if limit is None:
            depths.append(np.nan)
        elif is_inverse:
            near = levels.side(is_ask, 0, known_counts(levels, limits)[is_ask])
            depths.append(sum(amount / price for price, amount in near) * price_unit / amount_unit)
        else:
            depths.append(levels.amount_to(is_ask, limit) / amount_unit)
    return depths


def _recent_bar_ends(bars: StoredSeries, times: Times) -> Times:
    """Return the end of the last bar before each time; 0 unless it is stored and recent."""
    period_ns = bars.period_seconds * SECOND_NS
    ends = times // period_ns * period_ns
    return np.where((times - ends <= _TRADE_AGE_MAX_NS) & is_inside(bar_ends(bars), ends), ends, 0)
