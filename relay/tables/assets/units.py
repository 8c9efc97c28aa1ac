"""Converts one market's samples to common units: coins, prices of one coin, and funding for one period. No I/O."""

from __future__ import annotations

from collections import defaultdict

import numpy as np

from relay.model.exchanges import facts_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, DERIVATIVE, FUNDING, LIQUIDATION, OPEN_INTEREST, QUOTE, TICK
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.venues import is_inverse_future
from relay.tables.assets.markets import AssetMarket, Floats, unknown_values
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.states import Readings, first_known
from relay.tables.read.rows_before import Times

__all__ = ["IN_CURRENCY", "SETTLED_VALUES", "expected_kinds", "in_common_units"]

_PRICES = ("price", "mid", "bid_price", "ask_price", "mark_price", "index_price")
IN_CURRENCY = (*_PRICES, "quote_volume", "open_interest_value")
"""The values that are in a market's quote currency."""
SETTLED_VALUES = ("settled_funding_rate", "funding_paid")
_OVERDUE_NS = 15 * MINUTE_NS
_TRADE_TOLERANCE = 0.01
_INTEREST_TOLERANCE = 0.3
"""A fetched value of open interest is up to five minutes older than the price that it is compared with."""


def in_common_units(market: AssetMarket, query: AssetQuery, times: Times, readings: Readings) -> Readings:
    """Return a market's values. Readings that are not given count as unknown."""
    unknown = unknown_values(len(times))
    own = defaultdict(lambda: unknown, readings)
    _drop_stale_tickers(own, times)
    own["mid"] = (own["bid_price"] + own["ask_price"]) / 2
    own["price"] = first_known(first_known(own["mid"], own["mark_price"]), own["last_price"])
    mark = first_known(own["mark_price"], own["price"])
    is_inverse = is_inverse_future(market.name)
    sizes = _confirmed_sizes(market.sizes_at(times), own, own["contract_value"] / (1 if is_inverse else mark))
    for size, is_confirmed in market.size_verdicts.items():
        if not is_confirmed:
            sizes[sizes == size] = np.nan
    coins = sizes * market.multiplier

    values = {name: own[name] / market.multiplier for name in _PRICES}
    for name, price in (("bid_amount", own["bid_price"]), ("ask_amount", own["ask_price"]), ("open_interest", mark)):
        values[name] = own[name] * coins / (price if is_inverse else 1)
    for name in ("volume", "long_liquidations", "short_liquidations", *query.depth_columns):
        values[name] = own[name] * coins
    values["quote_volume"] = own["quote_volume"] * sizes
    values["open_interest_value"] = own["open_interest"] * sizes * (1 if is_inverse else mark)
    values["spread_bps"] = (own["ask_price"] - own["bid_price"]) / own["mid"] * 10_000
    values["contract_size"] = sizes
    values["derivative_age_ns"] = own["derivative_age_ns"]
    is_sample = (own["sampled_liquidations"] > 0) | (not facts_of(market.ticker).has_all_liquidations)
    values["is_sample"] = np.asarray(is_sample & (times >= market.first_ns(LIQUIDATION)), np.float64)
    return values | _funding(own, times, query.funding_period_ns / SECOND_NS)


def expected_kinds(market: AssetMarket, query: AssetQuery) -> dict[str, tuple[Kind, ...]]:
    """Return for each value that is combined over markets the kinds with which this one is missing without it."""
    interest = (DERIVATIVE, OPEN_INTEREST) if market.has_open_interest else (OPEN_INTEREST,)
    return {
        "mid": (QUOTE, BOOK),
        "funding_rate": (DERIVATIVE,) if market.market_type == "perpetual" else (),
        **dict.fromkeys(("open_interest", "open_interest_value"), interest),
        **dict.fromkeys(("volume", "quote_volume"), (TICK,)),
        **dict.fromkeys(("long_liquidations", "short_liquidations"), (LIQUIDATION,)),
        **dict.fromkeys(query.depth_columns, (BOOK,)),
        **dict.fromkeys(SETTLED_VALUES, () if query.clock == "receipt" else (FUNDING,)),
    }


def _drop_stale_tickers(own: Readings, times: Times) -> None:
    """Most mute channels look complete. But a working one announces the next settlement soon after the last."""
    age_ns = own["derivative_age_ns"]
    overdue_ns = first_known(times - own["funding_time_ns"], age_ns - own["funding_interval_seconds"] * SECOND_NS)
    if not (is_overdue := overdue_ns > _OVERDUE_NS).any():
        return
    own["funding_rate"] = np.where(is_overdue, np.nan, own["funding_rate"])
    # A feed that merges several channels may still have its prices.
    for name in ("mark_price", "index_price", "open_interest"):
        own[name] = np.where(is_overdue & (age_ns > _OVERDUE_NS), np.nan, own[name])


def _confirmed_sizes(listed: Floats, own: Readings, by_interest: Floats) -> Floats:
    """Return the contract size, unless the stated value of the last trades or of the open interest contradicts it."""
    by_trades = first_known(own["stated_quote_volume"] / own["quote_volume"], own["traded_size"])
    if np.isnan(by_trades).all():
        return np.where(np.abs(by_interest / listed - 1) > _INTEREST_TOLERANCE, np.nan, listed)
    last = np.maximum.accumulate(np.where(by_trades > 0, np.arange(len(listed)), 0))
    # A size of 1 proves nothing, because a file may give its trades in coins while other kinds count contracts.
    inferred = np.where(np.abs(by_trades[last] - 1) > _TRADE_TOLERANCE, by_trades[last], np.nan)
    sizes = first_known(listed, inferred)
    is_refuted = np.abs((by_trades / sizes)[last] - 1) > _TRADE_TOLERANCE
    is_refuted |= np.abs(by_interest / sizes - 1) > _INTEREST_TOLERANCE
    return np.where(is_refuted, np.nan, sizes)


def _funding(own: Readings, times: Times, period_seconds: float) -> Readings:
    seconds = own["funding_interval_seconds"]
    # Some exchanges' intervals are polled. One that ends before the next settlement is out of date.
    seconds = np.where(own["funding_time_ns"] - times > seconds * SECOND_NS + 5 * MINUTE_NS, np.nan, seconds)
    return {
        "funding_rate": own["funding_rate"] * (period_seconds / seconds),
        "funding_interval_seconds": seconds,
        "stated_funding_rate": own["funding_rate"],
        "settled_funding_rate": own["settled_rate_per_second"] * period_seconds,
        "funding_paid": own["funding_paid"],
    }
