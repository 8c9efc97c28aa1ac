"""Flows that compare the stored markets of an asset."""

from __future__ import annotations

import time
from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from relay.errors import SettingsError
from relay.model.periods import MINUTE_NS, SECOND_NS, format_period
from relay.model.ranges import Range
from relay.model.time_arguments import parse_interval_ns
from relay.model.times import TimeUnit
from relay.tables.assets.query import AssetQuery
from relay_client.assets.fetching import fetch_asset
from relay_client.assets.results import AssetSamples, AssetSummary, AssetWarning
from relay_client.common.arguments import flag
from relay_client.common.caller_warnings import warn_caller
from relay_client.common.flow import Flow
from relay_client.common.times import SpanLike, TimeLike, from_ns, parse_range, parse_time_ns
from relay_client.connection.context import ClientContext
from relay_client.market_flows import has_simulated_rows

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.assets.grid import AssetGrid
    from relay.tables.assets.plan import AssetPlan
    from relay_client.common.lake import Tables

__all__ = [
    "asset_times",
    "read_asset",
    "read_funding_spreads",
    "read_listings",
    "read_live_plan",
    "read_overview",
    "spread_time_ns",
    "spread_time_or_range",
    "warned",
]

_NOTICES_MAX = 5
_STORING_NS = MINUTE_NS
"""By default a range ends this long ago, because newer rows may not be stored and would make every total null."""


def asset_times(
    start: TimeLike | None, end: TimeLike | None, last: SpanLike | None, unit: TimeUnit | None, every: SpanLike
) -> range:
    """Return the multiples of an interval in a call's range."""
    from relay.model.books.samples import grid_of

    span = Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns() - _STORING_NS))
    return grid_of(span, parse_interval_ns(every))


def spread_time_ns(at: TimeLike | None, unit: TimeUnit | None = None) -> int:
    """Return the time of a table of funding spreads."""
    if at is None:
        return (time.time_ns() - _STORING_NS) // SECOND_NS * SECOND_NS
    return parse_time_ns(at, unit=unit, what="at")


def spread_time_or_range(
    at: TimeLike | None, start: TimeLike | None, end: TimeLike | None, last: SpanLike | None, unit: TimeUnit | None
) -> int | Range:
    """Return the range of a table of funding spreads if one is given, and otherwise its time."""
    if start is None and last is None:
        if end is not None:
            raise SettingsError("expected start or last with end, got neither; pass at for a single time")
        return spread_time_ns(at, unit)
    if at is not None:
        raise SettingsError("expected either at or a range, got both; pass end instead of at")
    return Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=spread_time_ns(None)))


def read_asset(
    context: ClientContext,
    query: AssetQuery,
    times: range,
    *,
    only_quotes: bool = False,
    rows_max: int | None = None,
    fetch: bool = False,
    timeout_s: float | None,
) -> Flow[AssetSamples]:
    """Read an asset's markets at the times of a grid, after fetching their past if ``fetch`` says so."""
    from relay.tables.assets.notices import grid_notices
    from relay.tables.assets.plan import AssetReads, plan_asset
    from relay.tables.assets.sampling import sample_asset

    def read(tables: Tables) -> tuple[AssetGrid, list[str]]:
        plan = plan_asset(tables, query, Range(min(times.start, times.stop), times.stop))
        grid = sample_asset(AssetReads(tables), plan, times, only_quotes=only_quotes, rows_max=rows_max)
        return grid, grid_notices(grid, only_quotes=only_quotes)

    context.session.check_usable()
    failures = (yield from fetch_asset(context, query, times, timeout_s)) if flag("fetch", fetch) else []
    grid, notices = yield from context.read(read, timeout_s=timeout_s)
    is_simulated = yield from _is_any_simulated(context, grid.tickers, timeout_s)
    return AssetSamples((*failures, *notices), is_simulated, grid)


def warned[Result: (AssetSamples, AssetSummary)](result: Result) -> Result:
    """Return a result after a warning of its notices, which a frame would no longer have."""
    if result.warning:
        warn_caller(result.warning, AssetWarning)
    return result


def read_live_plan(
    context: ClientContext, query: AssetQuery, *, timeout_s: float | None
) -> Flow[tuple[AssetPlan, bool]]:
    """Return an asset's stored markets, and whether their feeds are simulated."""
    from relay.tables.assets.plan import plan_live_asset

    context.session.check_usable()
    plan = yield from context.read(partial(plan_live_asset, query=query, now_ns=time.time_ns()), timeout_s=timeout_s)
    info = yield from context.probe(timeout_s=timeout_s)
    return plan, info.is_simulated


def read_funding_spreads(
    context: ClientContext, template: AssetQuery, when: int | Range, *, timeout_s: float | None
) -> Flow[AssetSummary]:
    """Read the spread of funding of all stored assets: of their rates at a time, or of what was paid in a range."""
    from relay.tables.assets.overview import rank_by_funding_spread
    from relay.tables.assets.paid_funding import rank_by_paid_funding

    def rank(tables: Tables) -> tuple[pa.Table, list[str]]:
        if isinstance(when, Range):
            return rank_by_paid_funding(tables, template, when)
        return rank_by_funding_spread(tables, template, when)

    context.session.check_usable()
    rows, notices = yield from context.read(rank, timeout_s=timeout_s)
    is_simulated = yield from _is_any_simulated(context, rows["highest_ticker"].drop_null().to_pylist(), timeout_s)
    title = f"funding spreads for {format_period(template.funding_period_ns // SECOND_NS)}"
    if isinstance(when, Range):
        title = f"mean {title} from {from_ns(when.start_ns):%Y-%m-%d %H:%M:%S}"
    return AssetSummary(title, _first_notices(notices), is_simulated, rows, "asset")


def read_overview(
    context: ClientContext, template: AssetQuery, at_ns: int, *, timeout_s: float | None
) -> Flow[AssetSummary]:
    """Read a row for each market of the assets that have derivative tickers."""
    from relay.tables.assets.overview import market_overview

    context.session.check_usable()
    rows, notices = yield from context.read(
        partial(market_overview, template=template, at_ns=at_ns), timeout_s=timeout_s
    )
    is_simulated = yield from _is_any_simulated(context, rows["ticker"].to_pylist()[:1], timeout_s)
    return AssetSummary("markets", _first_notices(notices), is_simulated, rows, "ticker")


def read_listings(context: ClientContext, asset: str, *, timeout_s: float | None) -> Flow[pa.Table]:
    """Read which asset each stored market trades; of all assets if none is named."""
    from relay.tables.assets.listings import listing_rows
    from relay.tables.assets.plan import current_listings

    context.session.check_usable()
    return listing_rows((yield from context.read(partial(current_listings, asset=asset), timeout_s=timeout_s)))


def _first_notices(notices: list[str]) -> str:
    if len(notices) > _NOTICES_MAX:
        more = f"and {len(notices) - _NOTICES_MAX:,} more, which `across` shows for each asset"
        return "; ".join([*notices[:_NOTICES_MAX], more])
    return "; ".join(notices)


def _is_any_simulated(context: ClientContext, tickers: Iterable[str], timeout_s: float | None) -> Flow[bool]:
    for ticker in tickers:
        if (yield from has_simulated_rows(context, ticker, timeout_s)):
            return True
    return False
