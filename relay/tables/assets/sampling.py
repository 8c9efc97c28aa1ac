"""Reads the grid of an asset from the tables."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import numpy as np

from relay.errors import SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import BOOK, KINDS, QUOTE, TICK
from relay.model.periods import DAY_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.observability.memory import spare_memory_bytes
from relay.protocol.codes import ErrorCode
from relay.tables.assets.feed_readings import read_rows_at, times_of, without_price
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.markets import AssetMarket, unknown_values
from relay.tables.assets.plan import AssetPlan, without_deleted_time
from relay.tables.assets.presence import bridged
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.reads import AssetReads
from relay.tables.assets.states import Readings
from relay.tables.assets.summarized import SummarizedReadings, read_summaries
from relay.tables.assets.sums import trade_terms
from relay.tables.time_limits import bind_current_time_limit

__all__ = ["rows_in_memory_max", "sample_asset"]

_ROW_BYTES = 1_200
"""What a row takes while it is computed and converted to a frame."""
_ROWS_ALWAYS_ALLOWED = 200_000
_MARKETS_AT_ONCE = 2
"""While one market's rows are converted and summed, which takes one core, those of the other are decoded."""


def rows_in_memory_max() -> int:
    """Return how many rows fit into the memory that is available now."""
    return max(_ROWS_ALWAYS_ALLOWED, spare_memory_bytes() // _ROW_BYTES)


def sample_asset(
    reads: AssetReads, plan: AssetPlan, wanted: range, *, only_quotes: bool = False, rows_max: int | None = None
) -> AssetGrid:
    """Return the values of a plan's markets at the times of a grid. Days without any market are left out.

    Raises:
        SettingsError: TOO_MANY_ROWS.
    """
    parts = _present_parts(plan, wanted)
    count = sum(len(part) - 1 for part in parts)
    limit = min(rows_in_memory_max(), rows_max or 2**63)
    if count * len(plan.markets) > limit:
        cause = "" if limit == rows_max else ", which fit into the free memory"
        raise SettingsError(
            f"expected at most {limit:,} rows{cause}, got {count:,} times of {len(plan.markets)} markets; "
            "choose a longer interval or a shorter range, or run `relay job across`",
            code=ErrorCode.TOO_MANY_ROWS,
        )
    span = Range(max(0, parts[0].start - wanted.step), parts[-1].stop)
    while True:
        sampled = _sample(reads, plan, parts, only_quotes=only_quotes)
        # The plan is older than the rows. Time that was deleted in between would seem complete and without trades.
        plan = without_deleted_time(reads, plan, span)
        if plan is sampled.plan:
            return sampled


def _present_parts(plan: AssetPlan, wanted: range) -> list[range]:
    """Return the stretches to sample. Each has one more time at both ends, which shows what was added and removed."""
    step = wanted.step
    grid = range(wanted.start - step, wanted.start + len(wanted) * step, step)
    ends = [Range(at, at + 1) for at in (grid[0], grid[-1])]
    present = bridged(RangeArray.of(plan.present, ends), DAY_NS).inside(Range(grid[0], grid[-1] + 1))
    parts: list[range] = []
    for span in (one for one in present if one not in ends):
        first = max(0, (span.start_ns - 1 - grid.start) // step)
        part = grid[first : -((grid.start - span.end_ns) // step) + 1]
        if parts and part.start <= parts[-1].stop:
            part = range(parts.pop().start, part.stop, step)
        parts.append(part)
    return parts or [grid[:1]]


def _sample(reads: AssetReads, plan: AssetPlan, parts: Sequence[range], *, only_quotes: bool) -> AssetGrid:
    times = np.concatenate([times_of(part) for part in parts])
    query = plan.query
    is_direct = reads.cache_groups(*_sampled_kinds(plan))
    prices = {ticker: reads.sampler(market, query.clock).prices(times) for ticker, market in plan.converters.items()}
    is_summarized = query.clock == "exchange" and not only_quotes
    summaries = [read_summaries(reads.tables, plan.markets, part) if is_summarized else {} for part in parts]

    def read(market: AssetMarket) -> Readings:
        with np.errstate(divide="ignore", invalid="ignore"):
            if only_quotes:
                return reads.sampler(market, query.clock).best_levels(times)
            found = [_read_market(reads, market, query, *pair) for pair in zip(parts, summaries, strict=True)]
        return found[0] if len(found) == 1 else _joined(found)

    if _replays_books(plan) or not is_direct:
        return AssetGrid(plan, times, map(read, plan.markets), prices)
    pool = ThreadPoolExecutor(_MARKETS_AT_ONCE, "sample")
    try:
        return AssetGrid(plan, times, pool.map(bind_current_time_limit(read), plan.markets), prices)
    finally:
        pool.shutdown(cancel_futures=True)


def _joined(parts: Sequence[Readings]) -> Readings:
    names = {name for part in parts for name in part}
    filled = [{name: part.get(name, unknown_values(len(part["last_price"]))) for name in names} for part in parts]
    return {name: np.concatenate([part[name] for part in filled]) for name in names}


def _replays_books(plan: AssetPlan) -> bool:
    """A replay holds the GIL, so a second thread would only add memory."""
    with_books = [market for market in plan.markets if BOOK.name in market.series]
    return any(plan.query.depth_bps or QUOTE.name not in market.series for market in with_books)


def _sampled_kinds(plan: AssetPlan) -> list[Kind]:
    """Return the stored kinds, and those by which any market's exchange clock is estimated."""
    names = {name for market in plan.markets for name in market.series}
    return [kind for kind in KINDS.values() if kind.name in names or kind in (TICK, QUOTE, BOOK)]


def _read_market(
    reads: AssetReads, market: AssetMarket, query: AssetQuery, grid: range, summaries: Mapping[str, SummarizedReadings]
) -> Readings:
    times = times_of(grid)
    states = reads.sampler(market, query.clock)
    read = partial(read_rows_at, reads, market, clock=query.clock)
    found = summaries[market.ticker].completed(read) if market.ticker in summaries else read(grid)
    found |= states.settled(np.append(max(0, grid.start - grid.step), times))
    if query.depth_bps:
        found |= zip(query.depth_columns, states.books(times, query.depth_bps)[len(QUOTE_NUMBERS) :], strict=True)
    places = without_price(found)
    found["last_price"][places] = states.bar_closes(times[places])
    if market.market_type != "spot":
        # The last trade before the range shows the contract size until the first one in it.
        trade = states.last_rows(TICK, ("price", "amount", "quote_amount"), times[:1])
        _, unsized, stated = trade_terms(market, trade["price"], trade["amount"], trade["quote_amount"])
        found["traded_size"] = np.append(stated / unsized, unknown_values(len(times) - 1))
    return found
