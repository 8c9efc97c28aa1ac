"""Reads stored verdicts, and warns when a read includes time whose verdict is ``differs``."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from relay.errors import RelayError
from relay.model.ranges import Range, describe, intersect
from relay.model.times import TIME_NS_MAX
from relay.tables.time_limits import check_time_limit
from relay.tables.verify.verdicts import VerifiedDay
from relay_client.common.caller_warnings import warn_caller
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.ticker_lists import Tickers, expand_assets
from relay_client.values.verification import DataDiffersWarning, Verification

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["read_named_verdicts", "read_verdict_summaries", "read_verdicts", "warn_if_differing"]

_CACHE_S = 60


def read_verdicts(
    context: ClientContext, pattern: str, span: Range, *, verdict: str = "", timeout_s: float | None
) -> Flow[Verification]:
    """Read the stored verdicts on the days that touch a range: all, or only those of one sort."""
    context.session.check_usable()
    rows = yield from context.read(
        lambda t: t.read_verdicts(pattern, within=span, verdict=verdict), timeout_s=timeout_s
    )
    days = map(VerifiedDay.of_row, rows.to_pylist())
    return Verification(sorted(days, key=lambda one: (one.ticker, one.span)))


def read_named_verdicts(
    context: ClientContext, tickers: Tickers, span: Range, *, verdict: str = "", timeout_s: float | None
) -> Flow[Verification]:
    """Like :func:`read_verdicts`, for the names that a user gives."""
    days: dict[tuple[str, Range, str], VerifiedDay] = {}
    for pattern in (yield from expand_assets(context, tickers, timeout_s=timeout_s)):
        found = yield from read_verdicts(context, pattern, span, verdict=verdict, timeout_s=timeout_s)
        days |= {(day.ticker, day.span, day.kind): day for day in found}
    return Verification(sorted(days.values(), key=lambda one: (one.ticker, one.span)))


def read_verdict_summaries(
    context: ClientContext, pattern: str, span: Range, *, timeout_s: float | None
) -> Flow[pa.Table]:
    """Read only ``ticker``, ``kind``, ``start_ns`` and ``verdict``, which stays quick for years of many markets."""
    return context.read(lambda t: t.read_verdicts(pattern, within=span, names=["verdict"]), timeout_s=timeout_s)


def warn_if_differing(
    context: ClientContext, ticker: str, kind: str, span: Range, timeout_s: float | None
) -> Flow[str]:
    """Warn if a stored verdict disputes part of a range; return the warning's text, which is otherwise empty."""
    until_s, by_kind, failure = context.differing.get(ticker, (0.0, {}, ""))
    if time.monotonic() >= until_s:
        by_kind = {}
        failure = ""
        try:
            days = yield from read_verdicts(
                context, ticker, Range(0, TIME_NS_MAX), verdict="differs", timeout_s=timeout_s
            )
        except RelayError as error:
            check_time_limit()
            # A failure to read verdicts only causes a warning, so that the rows stay readable.
            days = Verification()
            failure = str(error)
        for day in days:
            by_kind.setdefault(day.kind, []).extend(day.differing)
        context.differing[ticker] = time.monotonic() + _CACHE_S, by_kind, failure
    if failure:
        text = f"{ticker}|{kind} may differ from a witness, for its verdicts cannot be read: {failure}"
    elif differing := intersect(span, by_kind.get(kind, ())):
        text = f"{ticker}|{kind} differs from a witness in {describe(differing)}"
        text += "; `relay verify` of the whole day shows both values"
    else:
        return ""
    warn_caller(text, DataDiffersWarning)
    return text
