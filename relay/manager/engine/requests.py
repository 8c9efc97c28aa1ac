"""Validates a history request, aligns and clips its range, and creates its job."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from relay.errors import PeerError
from relay.manager.engine.model import HistoryRequest, Job, JobKind, JobState
from relay.model.kinds.registry import KINDS, series_kind
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns, bar_count, check_period
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.times import check_time_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.released import request_type_and_kind
from relay.protocol.topics import is_uuid_text, request_topic, response_topic
from relay.protocol.v1 import request_pb2

__all__ = [
    "ADD_EXCHANGE",
    "REQUEST_ROWS_MAX",
    "RequestRules",
    "charged_rows",
    "check_admission",
    "fetch_range",
    "is_same_request",
    "new_history_job",
    "notification_topic",
    "read_request",
    "wanted_range",
]

ADD_EXCHANGE = (
    "add others to the setting ingestor.exchanges and restart the ingestors "
    "(for relay up: set RELAY_UP_EXCHANGES, and start it again)"
)
REQUEST_ROWS_MAX = 1_000_000
_Submit = request_pb2.SubmitHistoricalRequest
_KINDS = {
    _Submit.BARS: JobKind.HISTORICAL,
    _Submit.PAST: JobKind.PAST,
    _Submit.PAST_COST: JobKind.PAST_COST,
    _Submit.RUNNING_BAR: JobKind.RUNNING_BAR,
}
_ANSWER_NS = 60 * SECOND_NS
"""The deadline of a request for the running bar; no client waits longer."""
_WITHOUT_PERIOD = (JobKind.PAST, JobKind.PAST_COST)


@dataclass(frozen=True, slots=True)
class RequestRules:
    """The configurable limits of a request."""

    rows_max: int = REQUEST_ROWS_MAX
    deadline_ns: int = 900 * SECOND_NS


def read_request(message: request_pb2.SubmitHistoricalRequest, *, job_id: str, now_ns: int) -> HistoryRequest:
    """Validate a message and return its request, with the ticker normalized.

    Args:
        message: as the client sent it.
        job_id: of the job that would answer it.

    Raises:
        PeerError: with the code that the answer carries.
    """
    if not is_uuid_text(message.request_id):
        raise PeerError(
            f"expected request_id as a lower-case UUID of 36 characters, got {message.request_id[:80]!r}",
            code=ErrorCode.INVALID_REQUEST_ID,
        )
    client_id = message.client_id if message.HasField("client_id") else None
    if client_id is not None and not is_uuid_text(client_id):
        raise PeerError(
            f"expected client_id as a lower-case UUID of 36 characters, got {client_id[:80]!r}; or leave it out",
            code=ErrorCode.INVALID_CLIENT_ID,
        )
    request_type, data_kind = request_type_and_kind(message)
    if (kind := _KINDS.get(request_type)) is None:
        raise PeerError(f"expected a request type from 0 to {max(_KINDS)}, got {message.type}")
    if kind is not JobKind.HISTORICAL and message.HasField("limit"):
        raise PeerError("expected a limit only in a request for bars", code=ErrorCode.INVALID_LIMIT)
    if kind in _WITHOUT_PERIOD and message.period_seconds:
        raise PeerError("expected a period only in a request for bars", code=ErrorCode.INVALID_PERIOD)
    request = HistoryRequest(
        request_id=message.request_id,
        job_id=job_id,
        client_id=client_id,
        ticker=str(parse_ticker(message.ticker)),
        period_seconds=0 if kind in _WITHOUT_PERIOD else check_period(message.period_seconds),
        start_ns=check_time_ns(message.start_time, what="start_time"),
        end_ns=check_time_ns(message.end_time, what="end_time"),
        limit=message.limit if message.HasField("limit") else None,
        submitted_ns=now_ns,
        refresh=message.refresh,
        kind=kind,
        trade_number=message.trade.number if message.HasField("trade") else -1,
        trade_ns=message.trade.timestamp,
        data_kind=series_kind(data_kind).name if kind in _WITHOUT_PERIOD else "",
        released_type=0 if request_type == message.type else message.type,
    )
    _check_range(request)
    return request


def _check_range(request: HistoryRequest) -> None:
    if request.end_ns <= request.start_ns:
        raise PeerError(
            f"expected start_time before end_time, got {request.start_ns} and {request.end_ns}",
            code=ErrorCode.INVALID_RANGE,
        )
    if request.limit == 0:
        raise PeerError(
            "expected a limit of at least 1, got 0; leave it out for all bars", code=ErrorCode.INVALID_LIMIT
        )
    wanted = wanted_range(request)
    if request.kind is JobKind.HISTORICAL and not bar_count(wanted.start_ns, wanted.end_ns, request.period_seconds):
        raise PeerError(
            f"no bar of {request.period_seconds} s starts in [{request.start_ns}, {request.end_ns}); widen the range",
            code=ErrorCode.INVALID_RANGE,
        )


def check_admission(request: HistoryRequest, *, exchanges: Collection[str], rules: RequestRules, now_ns: int) -> None:
    """Raise when a new request cannot be served.

    Raises:
        PeerError: UNKNOWN_EXCHANGE with the known ones, or TOO_MANY_ROWS with the advice to split.
    """
    exchange = parse_ticker(request.ticker).exchange
    if exchange not in exchanges:
        raise PeerError(
            f"unknown exchange {exchange}; known are {', '.join(sorted(exchanges)) or 'none yet'}; {ADD_EXCHANGE}",
            code=ErrorCode.UNKNOWN_EXCHANGE,
        )
    if request.kind is JobKind.HISTORICAL and (rows := charged_rows(request, now_ns=now_ns)) > rules.rows_max:
        raise PeerError(
            f"expected at most {rules.rows_max} rows a request, got a range of {rows}; "
            f"split it into {-(-rows // rules.rows_max)} requests",
            code=ErrorCode.TOO_MANY_ROWS,
        )


def charged_rows(request: HistoryRequest, *, now_ns: int) -> int:
    """Return the rows that a request counts against the limits. Except for bars, they are estimated from its range."""
    if request.kind in (JobKind.PAST_COST, JobKind.RUNNING_BAR):
        return 1
    fetch = fetch_range(request, now_ns=now_ns)
    rows = bar_count(fetch.start_ns, fetch.end_ns, request.period_seconds or KINDS[request.data_kind].row_seconds)
    return min(rows, request.limit or rows)


def wanted_range(request: HistoryRequest) -> Range:
    """Return what the client asked for: from the first bar start that is in the range to its end as submitted."""
    if request.kind is not JobKind.HISTORICAL:
        return Range(request.start_ns, request.end_ns)
    return Range(align_up_ns(request.start_ns, request.period_seconds), request.end_ns)


def fetch_range(request: HistoryRequest, *, now_ns: int) -> Range:
    """Return the whole bars to fetch: ends on the grid, clipped to bars that are closed now."""
    if request.kind in _WITHOUT_PERIOD:
        return Range(request.start_ns, max(request.start_ns, min(request.end_ns, now_ns)))
    if request.kind is JobKind.RUNNING_BAR:
        start_ns = align_down_ns(request.start_ns, request.period_seconds)
        return Range(start_ns, start_ns + request.period_seconds * SECOND_NS)
    start_ns = align_up_ns(request.start_ns, request.period_seconds)
    end_ns = min(align_up_ns(request.end_ns, request.period_seconds), align_down_ns(now_ns, request.period_seconds))
    return Range(start_ns, max(start_ns, end_ns))


def new_history_job(request: HistoryRequest, *, rules: RequestRules, now_ns: int) -> Job:
    """Return a new job for a request that no running job answers."""
    return Job(
        job_id=request.job_id,
        kind=request.kind,
        state=JobState.CHECKING if request.kind in (JobKind.HISTORICAL, JobKind.PAST) else JobState.QUEUED,
        ticker=request.ticker,
        exchange=parse_ticker(request.ticker).exchange,
        created_ns=now_ns,
        client_id=request.client_id or "",
        period_seconds=request.period_seconds,
        fetch=fetch_range(request, now_ns=now_ns),
        limit=request.limit,
        refresh=request.refresh,
        deadline_ns=now_ns + (_ANSWER_NS if request.kind is JobKind.RUNNING_BAR else rules.deadline_ns),
        trade_number=request.trade_number,
        trade_ns=request.trade_ns,
        data_kind=request.data_kind,
    )


def is_same_request(left: HistoryRequest, right: HistoryRequest) -> bool:
    """Return whether two requests of one id ask the same."""

    def asked(r: HistoryRequest) -> tuple[object, ...]:
        return r.client_id, r.ticker, r.period_seconds, r.start_ns, r.end_ns, r.limit, r.refresh, r.kind, r.data_kind

    return asked(left) == asked(right)


def notification_topic(request: HistoryRequest) -> str:
    """Return where the outcome is published: the client's topic, or the request's own when it gave no client_id."""
    return response_topic(request.client_id) if request.client_id else request_topic(request.request_id)
