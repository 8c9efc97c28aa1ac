"""Alerts: the pattern of a command or a form, the markets of an asset's spread, and the warning without a notifier."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Literal

from relay.errors import PeerError, SettingsError
from relay.model.exchanges import facts_of
from relay.model.kinds.registry import DERIVATIVE
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.patterns.series import FUNDING_SPREAD, SERIES_NAMES
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import trigger_pb2
from relay_client.common.arguments import checked_ticker
from relay_client.common.flow import Flow
from relay_client.pattern_builder import PatternBuilder, SeriesSubject, Subject, when

if TYPE_CHECKING:
    from relay_client.common.lake import Tables
    from relay_client.connection.context import ClientContext

__all__ = [
    "NO_NOTIFIER",
    "WATCHED",
    "NotifierWarning",
    "alert_subject",
    "crossing",
    "unstated_intervals",
    "with_asset_markets",
]

WATCHED = ("price", *SERIES_NAMES)
"""What an alert can watch."""
NO_NOTIFIER = (
    "the platform runs no notifier; unless you run `relay notify` yourself, firings are only stored as events. "
    "To get them in a chat or by mail, set RELAY_UP_NOTIFY_URLS"
)
_RECENT_NS = 5 * MINUTE_NS
"""The tables learn of a recording only after a while, so one that they had within this time counts."""


class NotifierWarning(UserWarning):
    """A trigger was registered with ``notify=True`` on a platform that runs no notifier."""


def alert_subject(markets: Sequence[str], watched: str, funding_period: str | None) -> Subject | SeriesSubject:
    """Return what an alert watches: a value of one market, or the funding spread of an asset or of several markets."""
    first, *others = markets
    if watched == FUNDING_SPREAD:
        named = first if _is_asset(first) and not others else checked_ticker(first)
        return when(named).funding_spread(*map(checked_ticker, others), funding_period=funding_period or "8h")
    if others:
        raise SettingsError(f"expected one market for {watched}, got {len(markets)}; add an alert for each")
    if funding_period is not None:
        raise SettingsError(f"expected a funding period only for {FUNDING_SPREAD}, got one for {watched}; leave it out")
    market = when(checked_ticker(first))
    return market if watched == "price" else market.series(watched)


def crossing(
    subject: Subject | SeriesSubject, direction: Literal["above", "below", "either"], level: str
) -> PatternBuilder:
    """Return the pattern of an alert."""
    crosses = {"above": subject.crosses_above, "below": subject.crosses_below, "either": subject.crosses}
    return crosses[direction](level)


def with_asset_markets(
    context: ClientContext, pattern: PatternBuilder, *, allowed: Sequence[str] = ("*",), timeout_s: float | None
) -> Flow[PatternBuilder]:
    """Return a pattern in which each funding spread of an asset names the perpetuals that are recorded for it.

    Args:
        allowed: patterns of the only markets that may count.
    """
    steps = [trigger_pb2.PatternStep.FromString(step) for step in pattern.steps]
    for series in _series_conditions(steps):
        if series.series == FUNDING_SPREAD and _is_asset(series.ticker) and not series.other_tickers:
            context.session.check_usable()
            read = partial(_recorded_perpetuals, asset=series.ticker, allowed=tuple(allowed))
            first, *others = yield from context.read(read, timeout_s=timeout_s)
            series.ticker = first
            series.other_tickers.extend(others)
    return replace(pattern, steps=tuple(step.SerializeToString(deterministic=True) for step in steps))


def unstated_intervals(pattern: trigger_pb2.Pattern) -> str:
    """Return a warning if a funding spread has markets whose rates cannot be converted yet; else an empty text."""
    spreads = [one for one in _series_conditions(pattern.steps) if one.series == FUNDING_SPREAD]
    tickers = {ticker for one in spreads for ticker in (one.ticker, *one.other_tickers)}
    unstated = sorted(ticker for ticker in tickers if not facts_of(ticker).states_funding_interval)
    if not unstated:
        return ""
    return (
        f"the spread leaves out {', '.join(unstated)} until the next settlement, "
        "because the exchange does not state the interval of its funding"
    )


def _is_asset(name: str) -> bool:
    return "/" not in name


def _series_conditions(steps: Sequence[trigger_pb2.PatternStep]) -> Iterator[trigger_pb2.SeriesCondition]:
    for step in steps:
        yield step.series
        yield step.repeat.condition.series
        yield from (member.series for member in step.n_of_m.conditions)


def _recorded_perpetuals(tables: Tables, *, asset: str, allowed: tuple[str, ...]) -> list[str]:
    """Take them from the stored mapping, because another coin of the same name would raise false alarms."""
    import numpy as np

    from relay.tables.assets.plan import plan_asset
    from relay.tables.assets.query import AssetQuery

    now_ns = time.time_ns()
    recent = Range(now_ns - _RECENT_NS, now_ns)
    plan = plan_asset(tables, replace(AssetQuery.of(asset), allowed=allowed), recent)
    times = np.arange(recent.start_ns, recent.end_ns + 1, MINUTE_NS)
    perpetuals = [one for one in plan.markets if one.market_type == "perpetual"]
    recorded = [one for one in perpetuals if (one.counts_at(times) & one.expects(times, DERIVATIVE)).any()]
    if len({one.name.exchange for one in recorded}) < 2:
        found = ", ".join(one.ticker for one in recorded) or "none"
        raise PeerError(
            f"expected recorded perpetuals of {plan.query.asset} on at least two exchanges, each with the kind "
            f"`derivative`, found {found}; "
            f"run `relay record add {plan.query.asset}` and wait two minutes, or name the markets",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return sorted(one.ticker for one in recorded)
