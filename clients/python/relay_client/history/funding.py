"""Reads a perpetual's funding history, after having the platform fetch what the table lacks."""

from __future__ import annotations

import time
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from relay.errors import RetryableError
from relay.protocol.codes import ErrorCode
from relay.protocol.kinds.registry import FUNDING
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range
from relay.protocol.v1.request_pb2 import SubmitHistoricalRequest
from relay_client.common.arguments import checked_ticker, flag, seconds
from relay_client.common.flow import Flow, wait
from relay_client.connection.context import ClientContext, Deadline
from relay_client.engine.control.answers import error_for
from relay_client.engine.stored.plan import merge_closest
from relay_client.history.outcome import Outcome
from relay_client.history.requests import RequestRun, new_request
from relay_client.history.stored_records import StoredRecords
from relay_client.history.tick_flows import read_records, read_reports
from relay_client.ticker_lists import takes_lists

if TYPE_CHECKING:
    from relay_client.common.lake import Tables

__all__ = ["read_funding"]

_POLL_S = 0.25


@takes_lists
def read_funding(
    context: ClientContext, ticker: str, span: Range, *, limit: int | None, fetch: bool, timeout_s: float | None
) -> Flow[StoredRecords[Any]]:
    """Return the settlements of a range."""
    ticker, warning = checked_ticker(ticker), ""
    if flag("fetch", fetch):
        warning = yield from _fetch(context, ticker, span, timeout_s=timeout_s)
    read = partial(read_records, last=None, limit=limit, unit="ns", timeout_s=timeout_s)
    found: StoredRecords[Any] = yield from read(context, ticker, FUNDING.name, start=span.start_ns, end=span.end_ns)
    return replace(found, warning=warning) if warning else found


def _fetch(context: ClientContext, ticker: str, span: Range, *, timeout_s: float | None) -> Flow[str]:
    """Return once the missing settlements are stored, or with a warning if they could not be fetched."""
    deadline = Deadline(seconds("timeout", timeout_s, context.settings.history_timeout_seconds))
    report = (yield from read_reports(context, FUNDING, [ticker], span, timeout_s=timeout_s))[ticker]
    past = [one for one in report.missing_ranges if one.start_ns < time.time_ns() - NANOSECONDS]
    ranges = merge_closest(past, count_max=context.settings.requests_max)
    requests = [new_request(context, ticker, one, type=SubmitHistoricalRequest.FUNDING) for one in ranges]
    ends = (yield from RequestRun(context, deadline).run(requests)) if requests else []
    for end in ends:
        if end.error_code:
            if report.stored:
                return f"{end.error_code}: {end.error_message}"
            Outcome.of(end).raise_for_status()
            raise error_for(end.error_code, f"{ticker}: {end.error_message}")
    # The job ends when the log has the settlements. Their spans reach the tables after them.
    origins = {end.error_message for end in ends} - {""}
    while origins and origins - (
        yield from context.read(partial(_origins, ticker=ticker, span=span), timeout_s=timeout_s)
    ):
        if not deadline.left_s():
            text = f"the funding of {ticker} was fetched, but is not stored yet; is the job for ticks running?"
            raise RetryableError(text, code=ErrorCode.TIMEOUT)
        yield from wait(Future(), timeout_s=_POLL_S)
    return ""


def _origins(tables: Tables, *, ticker: str, span: Range) -> set[str]:
    origins = tables.read_spans_of(FUNDING, [ticker], within=span)["origin"].to_pylist()
    return {origin.rpartition("/")[0] for origin in origins}
