"""All assets that have derivative tickers, at one time: their spreads of funding, and the values of each market."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import compress

import numpy as np
import pyarrow as pa

from relay.errors import PeerError
from relay.model.kinds.registry import BOOK, DERIVATIVE, FUNDING, QUOTE, TICK
from relay.model.periods import DAY_NS, HOUR_NS, HOUR_SECONDS
from relay.model.ranges import Range, subtract
from relay.model.times import format_ns
from relay.model.venues import is_inverse_future
from relay.protocol.codes import ErrorCode
from relay.tables.assets.bulk_reads import PreparedSampler, read_bars_by_ticker, read_last_tickers, read_settlements
from relay.tables.assets.feed_readings import without_price
from relay.tables.assets.frames import SAMPLE_COLUMNS
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.markets import AssetMarket, unknown_values
from relay.tables.assets.notices import value_notices
from relay.tables.assets.paid_funding import ranked, ranking_row
from relay.tables.assets.plan import AssetPlan, AssetReads, plan_all_assets
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.settlements import Settlements, paid_until_ns
from relay.tables.assets.sizes import with_size_checked_by
from relay.tables.assets.states import Readings, first_known
from relay.tables.port import TableReader

__all__ = ["market_overview", "rank_by_funding_spread"]

_PAID_DAYS = (7, 30)
_VALUES = ("price", "basis_bps", "funding_rate", "open_interest", "open_interest_value")
_EXPECTED_VALUES = ("funding_rate", "open_interest", "open_interest_value")
_OVERVIEW_COLUMNS = pa.schema(
    [
        *map(SAMPLE_COLUMNS.field, ("time", "asset", "ticker", "exchange", "market_type", "quote", *_VALUES)),
        *map(SAMPLE_COLUMNS.field, ("basis_against", "is_diverged", "missing", "evidence", "time_ns")),
        *((name, pa.float64()) for name in ("price_change_24h", "quote_volume_24h")),
        *((f"funding_paid_{days}d", pa.float64()) for days in _PAID_DAYS),
    ]
)


def rank_by_funding_spread(tables: TableReader, template: AssetQuery, at_ns: int) -> tuple[pa.Table, list[str]]:
    """Return a row for each asset with a funding rate, the widest spread first, and the notices.

    Raises:
        PeerError: UNKNOWN_SYMBOL, if there is none.
    """
    reads = AssetReads(tables)
    plans = _plans_with_funding(reads, template, at_ns)
    plans = [replace(plan, markets=[one for one in plan.markets if one.market_type != "spot"]) for plan in plans]
    settlements = read_settlements(reads, _markets_of(plans), Range(at_ns, at_ns + 1))
    grids = list(_grids(reads, plans, at_ns, settlements, with_settled=True))
    notices = [text for grid in grids for text in value_notices(grid, only_funding=True).values()]
    return ranked(list(map(ranking_row, grids))), notices


def market_overview(tables: TableReader, template: AssetQuery, at_ns: int) -> tuple[pa.Table, list[str]]:
    """Return a row for each market of those assets, and the notices.

    Besides values of ``across``, it has the price's change and the traded value in the last 24 hours, which come from
    bars of an hour, and the funding that was paid in the last 7 and 30 days.
    """
    reads = AssetReads(tables)
    plans = _plans_with_funding(reads, template, at_ns)
    markets = _markets_of(plans)
    hour_ns = at_ns // HOUR_NS * HOUR_NS
    with_bars = [one.ticker for one in markets if any(bars.period_seconds == HOUR_SECONDS for bars in one.bars)]
    bars = read_bars_by_ticker(reads, with_bars, HOUR_SECONDS, Range(max(0, hour_ns - DAY_NS - 2 * HOUR_NS), hour_ns))
    plans = [replace(plan, markets=[_with_checked_size(one, bars) for one in plan.markets]) for plan in plans]
    settlements = read_settlements(reads, markets, Range(at_ns - (_PAID_DAYS[-1] + 1) * DAY_NS, at_ns + 1))
    columns = defaultdict[str, list[object]](list)
    notices = []
    for grid in _grids(reads, plans, at_ns, settlements, with_settled=False):
        more = _day_values(grid, bars, hour_ns) | _paid_values(grid, settlements, at_ns)
        for name, values in _market_columns(grid, more).items():
            columns[name] += compress(values, grid.counts[:, -1])
        notices += [f"{ticker} is left out: {why}" for ticker, why in grid.plan.left_out.items()]
        notices += value_notices(grid).values()
    arrays = [pa.array(columns[field.name], field.type, from_pandas=True) for field in _OVERVIEW_COLUMNS]
    return pa.table(arrays, _OVERVIEW_COLUMNS), notices


def _market_columns(grid: AssetGrid, more: Readings) -> dict[str, Sequence[object]]:
    """Return the values of a grid's last time as lists. A table for each asset would take several times as long."""
    markets = grid.plan.markets
    time_ns = int(grid.times[-1])
    shared = {"time": time_ns // 1_000, "time_ns": time_ns, "asset": grid.plan.query.asset}
    is_absent = np.stack([grid.is_absent(name)[:, -1] for name in _EXPECTED_VALUES], axis=1).tolist()
    against = map([*grid.tickers, "index"].__getitem__, grid.basis_against[:, -1])
    return {
        **{name: [value] * len(markets) for name, value in shared.items()},
        **{name: grid.values[name][:, -1].tolist() for name in _VALUES},
        **{name: values.tolist() for name, values in more.items()},
        "ticker": grid.tickers,
        "exchange": [market.name.exchange for market in markets],
        "market_type": grid.types.tolist(),
        "quote": grid.currencies.tolist(),
        "basis_against": [None if kind == "spot" else one for kind, one in zip(grid.types, against, strict=True)],
        "is_diverged": grid.is_diverged[:, -1].tolist(),
        "missing": [list(compress(_EXPECTED_VALUES, flags)) for flags in is_absent],
        "evidence": [str(market.evidence) for market in markets],
    }


def _plans_with_funding(reads: AssetReads, template: AssetQuery, at_ns: int) -> list[AssetPlan]:
    """Return the assets that have a funding rate then. If none has, those whose rates come from a subscription."""
    times = np.array([at_ns])
    plans = plan_all_assets(reads, template, Range(at_ns, at_ns + 1))
    found = [plan for plan in plans if any(one.expects(times, DERIVATIVE, FUNDING)[0] for one in plan.markets)]
    found = found or [plan for plan in plans if any(DERIVATIVE.name in one.series for one in plan.markets)]
    if not found:
        raise PeerError(
            f"expected derivative tickers that are stored by {format_ns(at_ns)}, found none; "
            "run `relay record add --top 20`, and wait two minutes",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return found


def _markets_of(plans: Sequence[AssetPlan]) -> list[AssetMarket]:
    return [market for plan in plans for market in plan.markets]


def _grids(
    reads: AssetReads,
    plans: Sequence[AssetPlan],
    at_ns: int,
    settlements: Mapping[str, Settlements],
    *,
    with_settled: bool,
) -> Iterator[AssetGrid]:
    # A grid begins with the time before its first. Repeating the time saves a read of each market.
    times = np.array([at_ns, at_ns])
    tickers = read_last_tickers(reads, _markets_of(plans), at_ns)
    reads.cache_groups(DERIVATIVE)
    prices: dict[str, np.ndarray] = {}

    def read(market: AssetMarket) -> Readings:
        if not market.counts_at(times)[0]:
            return {}
        sampler = PreparedSampler(reads, market, at_ns, tickers.get(market.ticker), settlements.get(market.ticker))
        found = sampler.contract(times)
        if with_settled:
            found |= sampler.settled(np.full(3, at_ns))
        if not market.series.keys().isdisjoint((QUOTE.name, BOOK.name, TICK.name)) or np.isnan(found["mark_price"][0]):
            found |= sampler.best_levels(times) | {"last_price": unknown_values(len(times))}
            if len(without_price(found)):
                found["last_price"] = first_known(sampler.last_trades(times), sampler.bar_closes(times))
        return found

    for plan in plans:
        for ticker in plan.converters.keys() - prices.keys():
            prices[ticker] = reads.sampler(plan.converters[ticker], "exchange").prices(times)
        yield AssetGrid(plan, times, map(read, plan.markets), prices)


def _with_checked_size(market: AssetMarket, bars: Mapping[str, Readings]) -> AssetMarket:
    return with_size_checked_by(market, bars[market.ticker]) if market.ticker in bars else market


def _day_values(grid: AssetGrid, bars: Mapping[str, Readings], hour_ns: int) -> Readings:
    """Return the change since the close of 24 whole hours ago, and the value of the newest 24 bars."""
    changes = unknown_values(len(grid.tickers))
    values = unknown_values(len(grid.tickers))
    for index, market in enumerate(grid.plan.markets):
        if (own := bars.get(market.ticker)) is None:
            continue
        starts = own["start_ns"]
        for close in own["close"][starts == hour_ns - DAY_NS - HOUR_NS]:
            changes[index] = grid.values["price"][index, -1] * market.multiplier / close - 1
        # The bar of the last hour may not have been fetched yet.
        end_ns = hour_ns if starts[-1] == hour_ns - HOUR_NS else hour_ns - HOUR_NS
        if _has_all_bars(market, Range(end_ns - DAY_NS, end_ns)):
            prices = 1 if is_inverse_future(market.name) else own["close"]
            estimates = own["volume"] * prices * grid.values["contract_size"][index, -1]
            traded = estimates if is_inverse_future(market.name) else first_known(own["quote_volume"], estimates)
            values[index] = traded[(starts >= end_ns - DAY_NS) & (starts < end_ns)].sum()
    return {"price_change_24h": changes, "quote_volume_24h": values}


def _has_all_bars(market: AssetMarket, span: Range) -> bool:
    own = next(bars for bars in market.bars if bars.period_seconds == HOUR_SECONDS)
    return not subtract(span, [*own.covered, *own.provisional, *own.from_ticks])


def _paid_values(grid: AssetGrid, settlements: Mapping[str, Settlements], at_ns: int) -> Readings:
    markets = grid.plan.markets
    end_ns = paid_until_ns(markets, at_ns)
    found = {f"funding_paid_{days}d": unknown_values(len(markets)) for days in _PAID_DAYS}
    # Each sum is that of the steps since its start.
    edges = end_ns - np.array([*reversed(_PAID_DAYS), 0]) * DAY_NS
    for index, market in enumerate(markets):
        if market.ticker in settlements:
            sums = settlements[market.ticker].paid(edges)[::-1].cumsum()
            for values, paid in zip(found.values(), sums, strict=True):
                values[index] = paid
    return found
