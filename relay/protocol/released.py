"""Converts the requests and log records of 0.3.0 for past trades and funding to the generic ones for any data kind."""

from __future__ import annotations

from google.protobuf.message import Message

from relay.model.kinds.registry import FUNDING, TICK
from relay.model.sources import API
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.contract_pb2 import PastFunding
from relay.protocol.v1.market_pb2 import PastRows, PastTrades
from relay.protocol.v1.request_pb2 import HistoryReadyNotification, SubmitHistoricalRequest
from relay.protocol.v1.work_pb2 import DataRequest

__all__ = [
    "RELEASED_TYPES",
    "downgrade_outcome",
    "request_type_and_kind",
    "upgrade_past_record",
    "upgrade_work_request",
]

RELEASED_TYPES = {
    "TRADES": ("PAST", TICK.name),
    "TRADES_COST": ("PAST_COST", TICK.name),
    "FUNDING": ("PAST", FUNDING.name),
}
"""Maps each type name of 0.3.0 to its current type and data kind. Requests, work and stored jobs share the names."""
_REQUESTS = {SubmitHistoricalRequest.Type.Value(name): current for name, current in RELEASED_TYPES.items()}
_WORK = {DataRequest.Type.Value(name): current for name, current in RELEASED_TYPES.items()}


def request_type_and_kind(request: SubmitHistoricalRequest) -> tuple[SubmitHistoricalRequest.Type, str]:
    """Return the type and the data kind that a client of any release asks for."""
    if request.type not in _REQUESTS:
        return request.type, request.kind
    name, kind = _REQUESTS[request.type]
    return getattr(SubmitHistoricalRequest, name), kind


def upgrade_work_request(request: DataRequest) -> DataRequest:
    """Convert a work request from a manager of any release to the current form."""
    if request.type not in _WORK:
        return request
    name, kind = _WORK[request.type]
    current = DataRequest()
    current.CopyFrom(request)
    current.type = getattr(DataRequest, name)
    current.historical.kind = kind
    return current


def upgrade_past_record(message: Message) -> Message:
    """Convert a ``market-past`` record from an ingestor of any release to the current form."""
    if isinstance(message, PastTrades):
        record = PastRows.FromString(message.SerializeToString())
        record.kind = TICK.name
        return record
    if isinstance(message, PastFunding):
        record = PastRows(ticker=message.ticker, kind=FUNDING.name, source=API, job_id=message.origin)
        record.fetched_at = message.fetched_at
        record.messages.extend(one.SerializeToString() for one in message.settlements)
        for span in message.covered:
            record.spans.add(start=span.start, end=span.end)
        return record
    return message


def downgrade_outcome(outcome: HistoryReadyNotification, request_type: int) -> None:
    """Rewrite an outcome in place for a client that used a request type of 0.3.0."""
    if request_type == SubmitHistoricalRequest.TRADES_COST and outcome.cost:
        outcome.error_message = outcome.cost
    is_short = outcome.error_code in (ErrorCode.NO_DATA, ErrorCode.BEFORE_LISTING)
    if request_type == SubmitHistoricalRequest.FUNDING and is_short:
        # Clear both: a 0.3.0 client treats any error code as a failure, and the message as the name of a span to wait
        # for.
        outcome.status = outcome.OK if outcome.row_count else outcome.NOT_FOUND
        outcome.error_code = ""
        outcome.error_message = ""
