"""Fetches the past of an asset's markets: their funding, open interest and prices."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from math import gcd

from relay.errors import PeerError, RetryableError
from relay.model.contracts import is_contract
from relay.model.kinds.registry import FUNDING, OPEN_INTEREST
from relay.model.periods import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import BARS
from relay.tables.assets.query import AssetQuery
from relay_client.assets.recording import choose_asset
from relay_client.common.concurrent_flows import run_together
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.stored.fetching import fetch_rows
from relay_client.stored.flows import histories, history_query

__all__ = ["fetch_asset"]

_PERIODS_NS = (HOUR_NS, 15 * MINUTE_NS, 5 * MINUTE_NS, MINUTE_NS)
"""The periods of bars that all exchanges have, or that the platform makes from theirs."""
_FETCHES_AT_ONCE = 10
_UNSERVED = (ErrorCode.NOT_IMPLEMENTED, ErrorCode.UNSUPPORTED_PERIOD, ErrorCode.BEFORE_LISTING)


def fetch_asset(context: ClientContext, query: AssetQuery, times: range, timeout_s: float | None) -> Flow[list[str]]:
    """Return once the tables have what the exchanges serve of some times, with the reason for each failure."""
    if not times:
        return []
    wanted = (BARS, FUNDING.name, OPEN_INTEREST.name)
    choice = yield from choose_asset(context, query.asset, wanted, timeout_s, since_ns=times.start)
    failures = list(choice.notices)

    def attempt(ticker: str, name: str, fetch: Flow[object]) -> Flow[None]:
        try:
            yield from fetch
        except (PeerError, RetryableError) as error:
            if error.code in (ErrorCode.TIMEOUT, ErrorCode.CANCELLED):
                raise
            if error.code not in _UNSERVED:
                failures.append(f"the {name} of {ticker} could not be fetched: {error}")

    fetches = [
        (ticker, *fetch)
        for markets in choice.kinds.values()
        for ticker, kinds in markets.items()
        if query.is_allowed(ticker) and not query.is_excluded(ticker)
        for fetch in _fetches(context, ticker, kinds, times, timeout_s)
    ]
    # In this order, the fetches that run together are mostly of different exchanges.
    fetches.sort(key=lambda one: (one[1], one[0]))
    yield from run_together((attempt(*one) for one in fetches), count_max=_FETCHES_AT_ONCE)
    return sorted(failures)


def _fetches(
    context: ClientContext, ticker: str, kinds: Sequence[str], times: range, timeout_s: float | None
) -> Iterator[tuple[str, Flow[object]]]:
    """Each range begins before the first time, whose values come from the last bar, sample and settlement."""
    period_ns = next((one for one in _PERIODS_NS if not gcd(times.step, times.start) % one), MINUTE_NS)
    first_ns = times.start - times.step
    if BARS in kinds:
        query_of = partial(
            history_query,
            context,
            start=times.start // period_ns * period_ns - period_ns,
            end=times[-1] // period_ns * period_ns,
            last=None,
            unit="ns",
            period=period_ns // SECOND_NS,
            limit=None,
        )
        yield "bars", histories(context, ticker, query_of, timeout_s=timeout_s, on_progress=_show_nothing)
    fetch = partial(fetch_rows, context, ticker, timeout_s=timeout_s, on_progress=_show_nothing)
    if is_contract(ticker) and FUNDING.name in kinds:
        yield "funding", fetch(FUNDING, Range(first_ns - DAY_NS, times[-1] + 1))
    if is_contract(ticker) and OPEN_INTEREST.name in kinds:
        yield "open interest", fetch(OPEN_INTEREST, Range(first_ns - HOUR_NS, times[-1] + 1))


def _show_nothing(_progress: object) -> None:
    """A terminal has room for one progress bar, not for one of each fetch."""
