"""Says in words what a grid's totals leave out or should be doubted for. No I/O."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from relay.model.kinds.registry import DERIVATIVE, FUNDING, QUOTE, TICK, kind_word
from relay.model.periods import DAY_NS, MINUTE_NS, SECOND_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import length_ns
from relay.model.times import format_ns
from relay.model.venues import usual_unit
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.listings import Evidence
from relay.tables.assets.plan import AssetPlan
from relay.tables.assets.presence import is_inside
from relay.tables.assets.sizes import jump_notice

__all__ = ["grid_notices", "name_notices", "plan_notices", "value_notices"]

_OUTLIER_FACTOR = 5
_DOMINANCE_FACTOR = 20
"""The limit for a market whose size is the same as that of all contracts of its exchange."""
_MOVE_MIN = 0.002
"""A smaller move may be less than another market's price increment."""
_NO_INTEREST = "its own was neither recorded nor fetched then, and not every exchange serves that of the past"
_STALE_ROWS = 30
"""A silence is doubted once the market usually has so many rows in that time."""


def plan_notices(plan: AssetPlan) -> list[str]:
    """Return which markets are left out or doubted, and which currencies are not converted."""
    notices = [f"{ticker} is left out: {reason}" for ticker, reason in sorted(plan.left_out.items())]
    notices += [f"{market.ticker} {market.earlier_jump}" for market in plan.markets if market.earlier_jump]
    if quote := plan.query.quote:
        kept = sorted(set(map(plan.currency_of, plan.markets)) - {quote})
        notices += [f"prices in {one} are not converted: no market of {one} and {quote} is stored" for one in kept]
    return notices


def grid_notices(grid: AssetGrid, *, only_quotes: bool = False) -> list[str]:
    """Return the plan's notices, and those of each market. Ordinary missing time is only in the rows."""
    notices = plan_notices(grid.plan)
    is_quoted = grid.is_expected("mid")[:, 1:]
    has_interest = grid.is_expected("open_interest")
    lacks_interest = (grid.counts & ~has_interest & has_interest.any(axis=0) & (grid.types != "spot")[:, None])[:, 1:]
    for index, market in enumerate(grid.plan.markets):
        if not grid.counts[index, 1:].any():
            continue
        texts = list(_market_notices(grid, index))
        if is_quoted[index].any() and np.isnan(grid.values["mid"][index]).all():
            texts.append(f"has no quote at any of these times, by the clock {grid.plan.query.clock!r}")
        uncounted = grid.times[1:][lacks_interest[index]]
        if len(uncounted) and not only_quotes:
            first = format_ns(int(uncounted[0]))
            within = f"at {first}" if len(uncounted) == 1 else f"from {first} to {format_ns(int(uncounted[-1]))}"
            texts.append(f"is not in the total of open interest {within}: {_NO_INTEREST}")
        notices += [f"{market.ticker} {text}" for text in texts]
    return [*notices, *_unpriced_interest(grid), *name_notices(grid), *value_notices(grid).values()]


def _unpriced_interest(grid: AssetGrid) -> list[str]:
    """An inverse contract's open interest is a value, which only a price converts to coins."""
    values = grid.values
    is_unpriced = grid.counts & np.isnan(values["open_interest"]) & ~np.isnan(values["open_interest_value"])
    tickers = [ticker for ticker, own in zip(grid.tickers, is_unpriced[:, 1:], strict=True) if own.any()]
    if not tickers:
        return []
    return [
        f"the open interest of {', '.join(tickers)} is null at times without a price; a back-fill has prices only by "
        "the hour, so choose an interval of 1h, or fetch the range"
    ]


def name_notices(grid: AssetGrid) -> list[str]:
    """Name the markets that are combined with others although no price shows that they trade the same coin."""
    counts = grid.counts[:, 1:]
    is_combined = (counts & (counts.sum(axis=0) > 1)).any(axis=1)
    markets = zip(grid.plan.markets, is_combined, strict=True)
    tickers = [market.ticker for market, is_used in markets if is_used and market.evidence is Evidence.NAME]
    if not tickers:
        return []
    return [f"no price shows that these trade the same coin as the others, so they count by name: {', '.join(tickers)}"]


def value_notices(grid: AssetGrid, *, only_funding: bool = False) -> dict[tuple[str, str], str]:
    """Return the doubts that no column shows, by ticker and check. They apply to live samples too."""
    notices = {}
    for index, ticker in enumerate(grid.tickers):
        for check in _FUNDING_CHECKS if only_funding else _CHECKS:
            if text := check(grid, index):
                notices[ticker, check.__name__] = f"{ticker} {text}"
    return notices


def _market_notices(grid: AssetGrid, index: int) -> Iterator[str]:
    market = grid.plan.markets[index]
    times = grid.times[1:]
    counts = grid.counts[index, 1:]
    if jump := jump_notice(grid.times, grid.values["open_interest"][index]):
        yield jump
    diverged = times[grid.is_diverged[index, 1:]]
    if len(diverged):
        yield f"has diverged from the other prices in {len(diverged):,} samples, first at {format_ns(int(diverged[0]))}"
    for from_ns, size in market.sizes[1:]:
        # The market list is read once a day, so the change may be that much older.
        if grid.times[0] < from_ns <= times[-1] + DAY_NS:
            yield f"has changed its contract size to {size:g}, up to a day before {format_ns(from_ns)}"
    if counts[-1] and market.stored.end_ns < times[-1] - DAY_NS and np.isnan(grid.values["price"][index, -1]):
        yield f"has nothing stored after {format_ns(market.stored.end_ns)}; exclude it if you no longer record it"
    for kind in (DERIVATIVE, QUOTE, TICK):
        series = market.series.get(kind.name)
        is_stored = is_inside(RangeArray.of(series.covered if series else ()), times)
        if is_stored.any() and not market.expects(times, kind).any():
            yield f"is in no total of {kind_word(kind.name)}: those rows come from a subscription, not a recording"
    if grid.is_expected("funding_paid")[index, 1:].any() and not _has_settled_rates(grid, index):
        yield "lacks settled rates: their intervals are unknown; fetch them, or import their file with --complete"


def _has_settled_rates(grid: AssetGrid, index: int) -> bool:
    """Return whether a market has such a rate, or has no settlements to take one from."""
    stored = grid.plan.markets[index].series[FUNDING.name].span
    is_stored = (grid.times > stored.start_ns + DAY_NS) & (grid.times < stored.end_ns)
    return not is_stored.any() or not np.isnan(grid.values["settled_funding_rate"][index]).all()


def _unknown_size(grid: AssetGrid, index: int) -> str:
    if not np.count_nonzero((grid.counts[index] & np.isnan(grid.values["contract_size"][index]))[1:]):
        return ""
    if grid.plan.markets[index].sizes:
        return "lacks amounts: the stated value of its candles, trades or open interest contradicts its contract size"
    return "lacks amounts: no market list has its contract size; state it with `relay data set-asset`"


def _interest_outlier(grid: AssetGrid, index: int) -> str:
    """Without candles, this is the only sign of a wrong size in an exchange's own market list."""
    market = grid.plan.markets[index]
    interest = grid.values["open_interest"]
    known = np.flatnonzero(interest[index] > 0)
    if not len(known):
        return ""
    last = interest[:, known[-1]]
    size = grid.values["contract_size"][index, known[-1]]
    others = last[(last > 0) & (grid.types == "perpetual") & (np.arange(len(last)) != index)]
    if size in market.size_verdicts or not len(others):
        return ""
    factor = last[index] / min(max(last[index], others.min()), others.max())
    usual = usual_unit(market.name)
    if usual is not None and size == float(usual.size):
        is_outlier = len(others) > 1 and last[index] >= _DOMINANCE_FACTOR * others.sum()
    else:
        is_outlier = factor >= _OUTLIER_FACTOR or (factor <= 1 / _OUTLIER_FACTOR and market.market_type == "perpetual")
    if not is_outlier:
        return ""
    return f"has {factor:.3g} times the open interest of the nearest market; fetch its bars to check its contract size"


def _changed_interval(grid: AssetGrid, index: int) -> str:
    if grid.times[-1] == grid.times[0]:
        return ""
    intervals = grid.values["funding_interval_seconds"][index]
    known = np.flatnonzero(~np.isnan(intervals))
    changes = known[1:][np.diff(intervals[known]) != 0]
    if not len(changes):
        return ""
    at = format_ns(int(grid.times[changes[-1]]))
    return f"has changed its funding interval to {intervals[changes[-1]] / 3_600:g} h by {at}"


def _unknown_interval(grid: AssetGrid, index: int) -> str:
    is_unknown = np.isnan(grid.values["funding_rate"][index]) & ~np.isnan(grid.values["stated_funding_rate"][index])
    if grid.types[index] != "perpetual" or not np.count_nonzero(is_unknown[1:]):
        return ""
    return "lacks funding rates: their interval is unknown until a settlement is recorded or fetched"


def _stale_derivative(grid: AssetGrid, index: int) -> str:
    """Most exchanges' mute channel of derivative tickers cannot be told from a quiet one, and counts as complete."""
    series = grid.plan.markets[index].series.get(DERIVATIVE.name)
    ages_ns = np.fmax(grid.values["derivative_age_ns"][index, 1:], 0)
    age_ns = ages_ns.max(initial=0)
    if series is None or age_ns <= MINUTE_NS or age_ns * series.rows <= _STALE_ROWS * length_ns(series.covered):
        return ""
    at = format_ns(int(grid.times[1 + ages_ns.argmax()]))
    return f"had no derivative ticker for {age_ns / SECOND_NS:,.0f} s at {at}; its funding and open interest may be old"


def _frozen_derivative(grid: AssetGrid, index: int) -> str:
    """A feed that merges several channels still has rows when that of the prices and the open interest is mute."""
    if grid.times[-1] - grid.times[0] < MINUTE_NS:
        return ""
    marks = grid.values["mark_price"]
    is_repeated = (np.diff(marks[index]) == 0) & (np.diff(grid.values["open_interest"][index]) == 0)
    if not is_repeated.any() or _stale_derivative(grid, index):
        return ""
    changed = np.maximum.accumulate(np.where(np.append(False, is_repeated), 0, np.arange(len(grid.times))))
    places = np.flatnonzero(grid.times - grid.times[changed] >= MINUTE_NS)
    before = marks[:, changed[places]]
    moves = np.abs(marks[:, places] - before)
    have_most_moved = 2 * (moves > _MOVE_MIN * before).sum(axis=0) >= (~np.isnan(moves)).sum(axis=0)
    if not have_most_moved.any():
        return ""
    since = format_ns(int(grid.times[changed[places[have_most_moved][0]]]))
    return f"kept its mark price and open interest from {since} while the other markets moved; they may be old"


_FUNDING_CHECKS = (_stale_derivative, _changed_interval, _unknown_interval)
_CHECKS = (_unknown_size, _interest_outlier, _frozen_derivative, *_FUNDING_CHECKS)
