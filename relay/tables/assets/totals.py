"""Combines the markets of a grid: totals, the best bid and offer, and the spread of funding. No I/O.

A combined value is null where a market that should have contributed is missing. That of the others stands beside it.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from relay.errors import SettingsError
from relay.model.kinds.registry import FUNDING
from relay.model.kinds.storage import STORED_TIME
from relay.tables.assets.frames import NAMES, listed_names, nullable, time_columns
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.markets import Flags, Floats
from relay.tables.assets.settlements import paid_until_ns
from relay.tables.assets.units import IN_CURRENCY, SETTLED_VALUES
from relay.tables.read.rows_before import Times

__all__ = [
    "TOTAL_COLUMNS",
    "all_total_rows",
    "best_quote_rows",
    "funding_paid_rows",
    "funding_spread_rows",
    "total_rows",
]

TOTAL_COLUMNS = pa.schema(
    [
        ("time", STORED_TIME),
        *((name, pa.string()) for name in ("asset", "value", "unit")),
        *((name, pa.float64()) for name in ("total", "partial", "change")),
        ("is_sample", pa.bool_()),
        ("markets", pa.int64()),
        *((name, NAMES) for name in ("absent", "diverged", "added", "removed")),
        ("time_ns", pa.int64()),
    ]
)
_NOT_SUMMED = ("mid", "funding_rate", *SETTLED_VALUES)


def total_rows(grid: AssetGrid, name: str) -> pa.Table:
    """Return the total of a value at each time; one for each currency if the value is in a currency."""
    if name not in (summed := _summed_values(grid)):
        advice = "; pass its distance as depth_bps" if "_depth_" in str(name) else ""
        raise SettingsError(f"expected a value that has a total ({', '.join(summed)}), got {name!a:.80}{advice}")
    expected = grid.is_expected(name)
    if name not in IN_CURRENCY:
        return _totals(grid, name, grid.plan.query.asset, expected)
    currencies = np.unique(grid.currencies[expected.any(axis=1)]).tolist()
    parts = [_totals(grid, name, one, expected & (grid.currencies == one)[:, None]) for one in currencies]
    return _by_time([TOTAL_COLUMNS.empty_table(), *parts])


def all_total_rows(grid: AssetGrid) -> pa.Table:
    """Return the totals of all values that some market offers."""
    parts = [total_rows(grid, name) for name in _summed_values(grid) if grid.is_expected(name).any()]
    return _by_time([TOTAL_COLUMNS.empty_table(), *parts])


def best_quote_rows(grid: AssetGrid) -> pa.Table:
    """Return the highest bid and the lowest ask of the spot markets, and of the perpetuals, in each currency."""
    expected = grid.is_expected("mid") & (grid.types != "future")[:, None]
    is_quoted = expected.any(axis=1)
    groups = sorted(set(zip(grid.types[is_quoted].tolist(), grid.currencies[is_quoted].tolist(), strict=True)))
    if not groups:
        return _best_quotes(grid, "", "", expected)[:0]
    return _by_time([_best_quotes(grid, *group, expected) for group in groups])


def funding_spread_rows(grid: AssetGrid) -> pa.Table:
    """Return the widest difference between the funding rates of two exchanges at each time.

    A market without derivative tickers takes part with the rate of its last settlement.
    """
    is_announced = grid.is_expected("funding_rate")
    is_settled = grid.is_expected("settled_funding_rate") & ~is_announced
    for index, market in enumerate(grid.plan.markets):
        if market.has_all_early_funding:
            is_settled[index] &= grid.times >= market.series[FUNDING.name].span.start_ns
    rates = np.where(is_settled, grid.values["settled_funding_rate"], np.nan)
    rates = np.where(is_announced, grid.values["funding_rate"], rates)
    exchanges = np.unique([market.name.exchange for market in grid.plan.markets], return_inverse=True)[1]
    highest = _index_of_highest(rates)
    lowest = _index_of_highest(-rates)
    # If one exchange has both extremes, the widest pair has one of them.
    other_lowest = _index_of_highest(np.where(exchanges[:, None] != exchanges[highest], -rates, np.nan))
    other_highest = _index_of_highest(np.where(exchanges[:, None] != exchanges[lowest], rates, np.nan))
    is_wider = _at(rates, other_highest) - _at(rates, lowest) > _at(rates, highest) - _at(rates, other_lowest)
    highest = np.where(is_wider, other_highest, highest)
    lowest = np.where(is_wider, lowest, other_lowest)
    spreads = _at(rates, highest) - _at(rates, lowest)
    absent = (is_announced | is_settled) & np.isnan(rates)
    columns = {
        "spread": _unless_absent(spreads, absent),
        "partial_spread": nullable(spreads),
        "highest_rate": nullable(_at(rates, highest)),
        "highest_ticker": _tickers(grid, highest),
        "lowest_rate": nullable(_at(rates, lowest)),
        "lowest_ticker": _tickers(grid, lowest),
    }
    rows = _summary(grid, columns, is_announced | is_settled, absent)
    return rows.append_column("settled", listed_names(grid.tickers, is_settled[:, 1:]))


def funding_paid_rows(grid: AssetGrid) -> pa.Table:
    """Return for each market with settlements the sum of the funding that was paid in the grid's steps.

    The last steps are left out while their settlements are still to be fetched.
    """
    end = max(2, int(grid.times.searchsorted(paid_until_ns(grid.plan.markets, int(grid.times[-1])), "right")))
    expected = grid.is_expected("funding_paid")[:, 1:end]
    rows = np.flatnonzero(expected.any(axis=1))
    paid = grid.values["funding_paid"][rows, 1:end]
    for row, market in enumerate(grid.plan.markets[index] for index in rows.tolist()):
        if market.has_all_early_funding:
            paid[row, grid.times[1:end] < market.listed_ns] = 0
    is_known = ~np.isnan(paid)
    partial = np.where(is_known.any(axis=1), paid.sum(axis=1, where=is_known), np.nan)
    return pa.table(
        {
            "asset": pa.repeat(grid.plan.query.asset, len(rows)),
            "ticker": pa.array(grid.tickers).take(rows),
            "paid": nullable(np.where(is_known.all(axis=1), partial, np.nan)),
            "partial_paid": nullable(partial),
            "steps": is_known.sum(axis=1),
            "missing_steps": (~is_known).sum(axis=1),
            "until": pa.repeat(pa.scalar(int(grid.times[:end][-1]) // 1_000, STORED_TIME), len(rows)),
        }
    )


def _summed_values(grid: AssetGrid) -> list[str]:
    return [name for name in grid.combined_values if name not in _NOT_SUMMED]


def _totals(grid: AssetGrid, name: str, unit: str, expected: Flags) -> pa.Table:
    values = grid.values[name]
    absent = expected & np.isnan(values)
    partial = _sums(values, expected & ~absent)
    # A market whose contract size changes is removed and added, since nothing shows that its amounts are comparable.
    is_resized = np.abs(grid.values["contract_size"] / _previous(grid.values["contract_size"]) - 1) > 0.01
    continued = expected & np.roll(expected, 1, axis=1) & ~is_resized
    is_sample = expected & (grid.values["is_sample"] == 1) & name.endswith("_liquidations")
    columns = {
        "value": pa.repeat(name, len(partial)),
        "unit": pa.repeat(unit, len(partial)),
        "total": _unless_absent(partial, absent),
        "partial": nullable(partial),
        "change": nullable(_sums(values - _previous(values), continued)),
        "is_sample": pa.array(is_sample.any(axis=0)),
    }
    return _summary(grid, columns, expected, absent, continued)


def _best_quotes(grid: AssetGrid, market_type: str, currency: str, quoted: Flags) -> pa.Table:
    expected = quoted & ((grid.types == market_type) & (grid.currencies == currency))[:, None]
    absent = expected & np.isnan(grid.values["bid_price"]) & np.isnan(grid.values["ask_price"])
    count = len(grid.times)
    columns = {"market_type": pa.repeat(market_type, count), "quote": pa.repeat(currency, count)}
    for side, sign in (("bid", 1), ("ask", -1)):
        prices = np.where(expected, grid.values[f"{side}_price"], np.nan)
        best = _index_of_highest(sign * prices)
        columns[f"{side}_price"] = _unless_absent(_at(prices, best), absent)
        columns[f"partial_{side}_price"] = nullable(_at(prices, best))
        columns[f"{side}_amount"] = nullable(_at(grid.values[f"{side}_amount"], best))
        columns[f"{side}_ticker"] = _tickers(grid, best)
    return _summary(grid, columns, expected, absent)


def _summary(
    grid: AssetGrid, columns: dict[str, pa.Array], expected: Flags, absent: Flags, continued: Flags | None = None
) -> pa.Table:
    """Return a table of some columns, and of those that say which markets they cover."""
    before = np.roll(expected, 1, axis=1)
    continued = expected & before if continued is None else continued
    flags = {
        "absent": absent,
        "diverged": expected & grid.is_diverged,
        "added": expected & ~continued,
        "removed": before & ~continued,
    }
    columns = time_columns(grid, grid.times) | columns | {"markets": pa.array(expected.sum(axis=0))}
    columns |= {name: listed_names(grid.tickers, own) for name, own in flags.items()}
    columns["time_ns"] = columns.pop("time_ns")
    return pa.table(columns)[1:]


def _by_time(parts: Sequence[pa.Table]) -> pa.Table:
    return pa.concat_tables(parts).sort_by("time_ns")


def _previous(values: Floats) -> Floats:
    return np.roll(values, 1, axis=1)


def _sums(values: Floats, is_added: Flags) -> Floats:
    return np.where(is_added.any(axis=0), values.sum(axis=0, where=is_added), np.nan)


def _unless_absent(values: Floats, absent: Flags) -> pa.Array:
    return nullable(np.where(absent.any(axis=0), np.nan, values))


def _index_of_highest(values: Floats) -> Times:
    """Return the row of each column's highest value; -1 if none is known."""
    is_unknown = np.isnan(values)
    return np.where(is_unknown.all(axis=0), -1, np.where(is_unknown, -np.inf, values).argmax(axis=0))


def _at(values: Floats, rows: Times) -> Floats:
    return np.where(rows < 0, np.nan, values[rows, np.arange(len(rows))])


def _tickers(grid: AssetGrid, rows: Times) -> pa.Array:
    return pa.array(grid.tickers).take(pa.array(rows, mask=rows < 0))
