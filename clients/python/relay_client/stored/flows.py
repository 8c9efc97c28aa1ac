"""Flows of history requests; the sync and the async client run the same ones."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import cast

from relay.access.owners import extract_owner_tag, owned_id
from relay.errors import PeerError, RelayError, RetryableError, SettingsError
from relay.model.periods import BARS_MAX, align_down_ns, bar_count, check_bar_count
from relay.model.ranges import Range, intersect, length_ns
from relay.model.times import TimeUnit
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import is_uuid_text
from relay.protocol.v1 import request_pb2
from relay_client.common.arguments import callback, checked_period, checked_ticker, flag, seconds, whole
from relay_client.common.arguments import text as checked_text
from relay_client.common.flow import Flow, call, wait
from relay_client.common.lake import import_table_reader
from relay_client.common.times import PeriodLike, SpanLike, TimeLike, parse_range
from relay_client.connection.context import ClientContext, Deadline, unexpected_reply_error, wait_for_reply
from relay_client.engine.control.answers import error_for
from relay_client.engine.stored.plan import HistoryQuery, plan_requests
from relay_client.market_flows import (
    check_readable,
    collect_unknown_ticker,
    is_stored,
    unknown_symbol_error,
    warn_unknown,
)
from relay_client.stored.derived import add_derived_bars
from relay_client.stored.lives import bars_within_lifetime
from relay_client.stored.outcome import Outcome, Progress, Request, RequestStatus
from relay_client.stored.requests import PROGRESS_S, OnProgress, RequestRun, new_request
from relay_client.stored.result import Histories, History
from relay_client.stored.running import with_running_bar
from relay_client.stored.table_reads import StoredCoverage, count_changes, read_history, read_stored_coverage
from relay_client.ticker_lists import expand_tickers, names_several
from relay_client.values.relay_info import RelayInfo

__all__ = [
    "OnProgress",
    "histories",
    "history",
    "history_query",
    "read_listed_history",
    "request_status",
    "submit",
    "wait_for_requests",
]

_UNSERVED_CODES = (ErrorCode.UNKNOWN_EXCHANGE, ErrorCode.UNSUPPORTED_PERIOD, ErrorCode.BLOCKED, ErrorCode.NO_DATA)
"""Errors that mean the exchange cannot serve the bars, so that they may be built from shorter bars or trades."""
_UPDATE_WAIT_S = 10.0
"""How long a call that could be answered from provisional bars waits for newer ones."""
_PLACEHOLDER_TICKER = "BTC/USD.ANY"
"""A placeholder ticker for validating the other arguments of a call with several tickers."""


def history_query(
    context: ClientContext,
    ticker: str,
    *,
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    period: PeriodLike,
    limit: int | None,
    unit: TimeUnit | None,
    refresh: bool = False,
    fetch: bool = True,
    last_bars: int | None = None,
    running: bool = False,
    after_end: bool = False,
) -> HistoryQuery:
    """Return the checked query.

    Raises:
        SettingsError: with the code of the argument that is wrong.
    """
    context.session.check_usable()
    parsed_ticker = checked_ticker(ticker)
    period_seconds = checked_period(period)
    if limit is not None:
        limit = whole("limit", limit, low=1, high=context.settings.rows_per_request_max, code=ErrorCode.INVALID_LIMIT)
    now_ns = time.time_ns()
    if last_bars is not None:
        if (start, last, limit) != (None, None, None):
            raise SettingsError("expected last_bars without start, last and limit", code=ErrorCode.INVALID_RANGE)
        count = whole("last_bars", last_bars, low=1, high=BARS_MAX, code=ErrorCode.INVALID_LIMIT)
        last = f"{count * period_seconds}s"
    if last is not None:
        # ``last`` counts back from the end of the last closed bar, which excludes the running one.
        now_ns = align_down_ns(now_ns, period_seconds)
    start_ns, end_ns = parse_range(start=start, end=end, last=last, unit=unit, now_ns=now_ns)
    refresh = flag("refresh", refresh)
    fetch = flag("fetch", fetch)
    if refresh and not fetch:
        raise SettingsError("expected either refresh=True or fetch=False, got both; leave one out")
    after_end = flag("after_end", after_end)
    query = HistoryQuery(parsed_ticker, period_seconds, start_ns, end_ns, limit, refresh, fetch, after_end=after_end)
    if flag("running", running):
        if not fetch:
            raise SettingsError("expected either running=True or fetch=False, got both: a running bar is not stored")
        query = replace(query, running=end is None or end_ns > align_down_ns(time.time_ns(), period_seconds))
    query.check(rows_max=context.settings.rows_per_request_max)
    if fetch and limit is None:
        try:
            check_bar_count(start_ns, min(end_ns, now_ns), period_seconds)
        except PeerError as error:
            raise SettingsError(str(error), code=error.code) from error
    return query


def history(
    context: ClientContext, query: HistoryQuery, *, timeout_s: float | None, on_progress: OnProgress | None
) -> Flow[History]:
    """Check the tables, request what is missing, wait for it, and read the bars."""
    callback("on_progress", on_progress)
    settings = context.settings
    wait_s = seconds("timeout", timeout_s, settings.history_timeout_seconds)
    deadline = Deadline(wait_s)
    # Use the shorter request timeout here, so that an unreachable gateway is reported early.
    locate_s = min(deadline.remaining_s(), settings.request_timeout_seconds)
    reply = yield from wait_for_reply(context.session.locate(timeout_s=locate_s), context.session)
    located_ns = time.monotonic_ns()
    left_s = deadline.remaining_s()
    # Importing the table libraries takes seconds on a cold machine, which the deadline does not count.
    yield from call(lambda: import_table_reader(reply, settings))
    deadline.reset(left_s)

    def read(outcomes: Sequence[Outcome] = ()) -> History:
        with context.lake.reader(reply) as tables:
            found = read_history(tables, query, outcomes)
            is_simulated = RelayInfo.of(reply).simulates(query.ticker)
            sources = set(found.to_arrow()["source"].unique().to_pylist()) if is_simulated else set()
            # Check the ticker too, since bars built from imported trades do not have the source IMPORT.
            return replace(found, is_simulated=bool(sources - {"IMPORT"}) and not tables.is_imported(query.ticker))

    def plan(known: Sequence[Range]) -> list[Range]:
        return _plan_fetch_ranges(context, query, known, reply.server_time + time.monotonic_ns() - located_ns)

    if not query.fetch:
        found = yield from call(read)
        is_partial = len(found) and any(span.start_ns < _closed_bars_end_ns(reply, query) for span in found.missing)
        return replace(found, status=RequestStatus.PARTIAL) if is_partial else found
    if query.refresh:
        before = yield from call(read)
        outcomes = yield from _fetch(context, reply, query, deadline, on_progress, plan(()), limit=query.limit)
        after = yield from call(lambda: read(outcomes))
        return replace(after, rows_changed=(yield from call(lambda: count_changes(before, after))))
    stored = yield from call(lambda: _stored_state(context, reply, query))
    deadline.check(f"reading the tables took {deadline.elapsed_s()} s")
    if not plan(stored.reusable) or (query.limit is not None and stored.bars_reusable >= query.limit):
        return (yield from call(read))
    is_update = not plan(stored.delivered)
    if is_update:
        # Use at most half of the time left, so that the stored bars can still be read if the update fails.
        deadline = Deadline(min(deadline.remaining_s() / 2, _UPDATE_WAIT_S))
    limit = None if query.limit is None else query.limit - stored.bars_covered
    try:
        outcomes = yield from _fetch(context, reply, query, deadline, on_progress, plan(stored.covered), limit=limit)
    except RelayError as error:
        if is_update:
            return replace((yield from call(read)), warning=f"provisional bars could not be updated: {error}")
        # Imported bars may belong to an exchange that no ingestor serves.
        if error.code != ErrorCode.UNKNOWN_EXCHANGE or not stored.delivered:
            raise
        return replace((yield from call(read)), status=RequestStatus.PARTIAL, warning=f"{error.code}: {error}")
    return (yield from call(lambda: read(outcomes)))


def read_listed_history(
    context: ClientContext, query: HistoryQuery, *, timeout_s: float | None, on_progress: OnProgress | None
) -> Flow[History]:
    """Like :func:`history`, but omit flat bars after a market's end, and raise for an unknown ticker."""
    if query.running:
        closed = partial(read_listed_history, context, timeout_s=timeout_s, on_progress=on_progress)
        return (yield from with_running_bar(context, query, closed, timeout_s=timeout_s))
    read = partial(_read_closed_bars, context, timeout_s=timeout_s, on_progress=on_progress)
    return (yield from bars_within_lifetime(context, query, read))


def _read_closed_bars(
    context: ClientContext, query: HistoryQuery, *, timeout_s: float | None, on_progress: OnProgress | None
) -> Flow[History]:
    try:
        found = yield from history(context, query, timeout_s=timeout_s, on_progress=on_progress)
    except PeerError as error:
        if error.code not in _UNSERVED_CODES or query.refresh:
            raise
        stored = yield from history(context, replace(query, fetch=False), timeout_s=timeout_s, on_progress=None)
        found = yield from add_derived_bars(
            context, replace(stored, warning=f"{error.code}: {error}"), now_ns=time.time_ns()
        )
        if len(found) == len(stored):
            raise
        return replace(found, query=query)
    if not query.refresh:
        found = yield from add_derived_bars(context, found, now_ns=time.time_ns())
    if len(found) or found.coverage or found.provisional:
        return found
    refusal = next((one for one in found.requests if one.error_code == ErrorCode.UNKNOWN_SYMBOL), None)
    if not found.requests:
        yield from check_readable(context, query.ticker, timeout_s=None)
    elif refusal is not None and not (yield from is_stored(context, query.ticker, timeout_s=None)):
        raise unknown_symbol_error(query.ticker, refusal.error_message)
    return found


def histories(
    context: ClientContext,
    tickers: str | Iterable[str],
    query_of: Callable[[str], HistoryQuery],
    *,
    timeout_s: float | None,
    on_progress: OnProgress | None,
) -> Flow[History | Histories]:
    """Return the history of one ticker, or of several over the same range."""
    if not names_several(tickers):
        return (
            yield from read_listed_history(
                context, query_of(cast("str", tickers)), timeout_s=timeout_s, on_progress=on_progress
            )
        )
    first = query_of(_PLACEHOLDER_TICKER)
    settings = context.settings
    names = yield from expand_tickers(
        context,
        tickers,
        kind=None if first.fetch else "ohlc",
        served="ohlc",
        since_ns=first.start_ns,
        period_seconds=first.period_seconds,
        timeout_s=timeout_s,
    )
    queries = [replace(first, ticker=name) for name in names]
    wait_s = seconds("timeout", timeout_s, settings.history_timeout_seconds)
    reply = yield from context.fetch_probe_reply(timeout_s=min(wait_s, settings.request_timeout_seconds))
    deadline = Deadline(wait_s)
    found = Histories()
    unknown = dict[str, PeerError]()
    # Submit the other tickers' requests now, so that they run in parallel. The reads below join those jobs.
    if first.limit is None and first.fetch and not first.refresh:
        for query in queries[1:]:
            stored = yield from call(partial(_stored_state, context, reply, query))
            for span in _plan_fetch_ranges(context, query, stored.covered, reply.server_time)[:1]:
                if _plan_fetch_ranges(context, query, stored.reusable, reply.server_time):
                    deadline.check(f"{query.ticker} was not requested yet")
                    ahead = replace(query, start_ns=span.start_ns, end_ns=span.end_ns)
                    with collect_unknown_ticker(query.ticker, {}):
                        yield from submit(context, ahead, request_id=None, timeout_s=deadline.remaining_s())
    for query in queries:
        deadline.check(f"{len(found)} of {len(queries)} tickers are done")
        with collect_unknown_ticker(query.ticker, unknown):
            read = read_listed_history(context, query, timeout_s=deadline.remaining_s(), on_progress=on_progress)
            found[query.ticker] = yield from read
        if len(unknown) == len(queries):
            raise unknown[names[0]]
        if error := unknown.get(query.ticker):
            empty = yield from history(context, replace(query, fetch=False), timeout_s=None, on_progress=None)
            found[query.ticker] = replace(empty, warning=f"{error.code}: {error}")
    warn_unknown(unknown)
    found.unknown = tuple(unknown)
    return found


def _closed_bars_end_ns(reply: request_pb2.ProbeReply, query: HistoryQuery) -> int:
    return align_down_ns(reply.server_time, query.period_seconds)


def _plan_fetch_ranges(context: ClientContext, query: HistoryQuery, known: Sequence[Range], now_ns: int) -> list[Range]:
    most = context.settings.requests_max
    rows_max = context.settings.rows_per_request_max
    return plan_requests(query, known, now_ns=now_ns, requests_max=most, rows_max=rows_max)


def _stored_state(context: ClientContext, reply: request_pb2.ProbeReply, query: HistoryQuery) -> StoredCoverage:
    with context.lake.reader(reply) as tables:
        return read_stored_coverage(
            tables, query, now_ns=reply.server_time, reuse_s=context.settings.provisional_reuse_seconds
        )


def submit(
    context: ClientContext, query: HistoryQuery, *, request_id: str | None, timeout_s: float | None
) -> Flow[Request]:
    """Submit one request and return once it is durable."""
    span = Range(query.start_ns, query.end_ns)
    message = _build_history_request(context, query, span, limit=query.limit, request_id=request_id)
    answer = yield from wait_for_reply(context.ask(message, timeout_s), context.session)
    if not isinstance(answer, request_pb2.SubmitResponse):
        raise unexpected_reply_error(answer)
    return Request(
        request_id=message.request_id,
        ticker=query.ticker,
        period_seconds=query.period_seconds,
        start_ns=query.start_ns,
        end_ns=query.end_ns,
        limit=query.limit,
        was_known=answer.status == request_pb2.SubmitResponse.DUPLICATE,
        topic=answer.notification_topic,
    )


def request_status(context: ClientContext, request_id: str, *, timeout_s: float | None) -> Flow[Outcome]:
    """Ask for the state of one request."""
    query = request_pb2.RequestStatusQuery(request_id=_checked_id(request_id, context.session.mark))
    answer = yield from wait_for_reply(context.ask(query, timeout_s), context.session)
    if not isinstance(answer, request_pb2.HistoryReadyNotification):
        raise unexpected_reply_error(answer)
    if answer.error_code == ErrorCode.UNKNOWN_REQUEST:
        raise error_for(answer.error_code, answer.error_message)
    return Outcome.of(answer)


def wait_for_requests(
    context: ClientContext, request_ids: Sequence[str], *, timeout_s: float | None, on_progress: OnProgress | None
) -> Flow[list[Outcome]]:
    """Wait for the outcomes of requests."""
    callback("on_progress", on_progress)
    deadline = Deadline(seconds("timeout", timeout_s, context.settings.history_timeout_seconds))
    waited = [
        context.session.watch(_checked_id(r, context.session.mark), timeout_s=deadline.remaining_s())
        for r in request_ids
    ]
    try:
        while not all(w.future.done() for w in waited):
            yield from wait(*(w.future for w in waited), timeout_s=PROGRESS_S if on_progress else None)
            if on_progress is not None:
                done = sum(w.future.done() for w in waited)
                on_progress(Progress(done, len(waited), 0, 0, deadline.elapsed_s()))
        return [Outcome.of(w.future.result()) for w in waited]
    finally:
        context.session.forget(*waited)


def _fetch(
    context: ClientContext,
    reply: request_pb2.ProbeReply,
    query: HistoryQuery,
    deadline: Deadline,
    on_progress: OnProgress | None,
    ranges: Sequence[Range],
    *,
    limit: int | None,
) -> Flow[list[Outcome]]:
    """Submit the ranges of one history and wait for all their outcomes."""
    closed_ns = _closed_bars_end_ns(reply, query)
    period = query.period_seconds
    wanted = Range(query.wanted.start_ns, min(query.end_ns, closed_ns))

    def covered_ns() -> int:
        try:
            with context.lake.reader(reply) as tables:
                covered = tables.coverage(query.ticker, period, within=query.wanted)
        except RetryableError:
            return 0
        return length_ns(intersect(wanted, covered))

    rows = limit or sum(bar_count(span.start_ns, min(span.end_ns, closed_ns), period) for span in ranges)
    wanted_ns = max(0, wanted.end_ns - wanted.start_ns)
    requests = RequestRun(
        context, deadline, on_progress, covered_ns=covered_ns, wanted_ns=wanted_ns, rows=rows, cost=f"{rows:,} bars"
    )
    ends = yield from requests.run([_build_history_request(context, query, span, limit=limit) for span in ranges])
    outcomes = [Outcome.of(end).raise_for_status() for end in ends]
    if query.refresh and not all(end.refresh for end in ends):
        raise PeerError("the manager does not support refresh; upgrade it", code=ErrorCode.NOT_IMPLEMENTED)
    return outcomes


def _build_history_request(
    context: ClientContext, query: HistoryQuery, span: Range, *, limit: int | None, request_id: str | None = None
) -> request_pb2.SubmitHistoricalRequest:
    message = new_request(
        context, query.ticker, span, period_seconds=query.period_seconds, limit=limit, refresh=query.refresh
    )
    if request_id is not None:
        message.request_id = _checked_id(request_id, extract_owner_tag(message.request_id))
    return message


def _checked_id(request_id: object, mark: str) -> str:
    checked = checked_text("request_id", request_id, code=ErrorCode.INVALID_REQUEST_ID)
    if not is_uuid_text(checked):
        raise SettingsError(
            f"expected request_id as a lower-case UUID of 36 characters, got {checked[:80]!r}",
            code=ErrorCode.INVALID_REQUEST_ID,
        )
    return owned_id(mark, checked)
