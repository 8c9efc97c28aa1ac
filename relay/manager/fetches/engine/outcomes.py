"""The outcome of a request, as sent to its client."""

from __future__ import annotations

from relay.manager.engine.evidence import JobEvidence, final_job_status, missing_ranges
from relay.manager.engine.model import HistoryRequest, Job, JobKind, StoredOutcome
from relay.manager.engine.requests import notification_topic, wanted_range
from relay.model.kinds.registry import KINDS
from relay.model.ranges import intersect, to_wire
from relay.protocol.codes import ErrorCode
from relay.protocol.released import downgrade_outcome
from relay.protocol.v1 import request_pb2
from relay.tables.schema import NAMESPACE, OHLC_TABLE

__all__ = ["build_outcome", "pending", "unknown_request_notification"]

_Notification = request_pb2.HistoryReadyNotification


def build_outcome(job: Job, request: HistoryRequest, evidence: JobEvidence, *, now_ns: int) -> StoredOutcome:
    """Return a request's outcome. Requests that share a job can differ in how far they reach into the future."""
    status, code, text = final_job_status(job, evidence)
    notification = _base_notification(request)
    notification.status = status
    notification.error_code = code
    if job.kind is JobKind.PAST_COST and not code:
        notification.cost = text
        notification.file_count = evidence.file_count
    else:
        notification.error_message = text
    notification.row_count = evidence.bars
    notification.snapshot_id = evidence.snapshot_id
    notification.completed_at = now_ns
    if not job.ends_on_completion:
        notification.missing.extend(to_wire(missing_ranges(job, evidence, wanted_range(request))))
    if evidence.bar is not None:
        notification.bar.CopyFrom(evidence.bar)
    notification.provisional.extend(to_wire(intersect(wanted_range(request), evidence.provisional)))
    downgrade_outcome(notification, request.released_type)
    return StoredOutcome(request.request_id, notification_topic(request), notification.SerializeToString(), now_ns)


def pending(request: HistoryRequest, notice: str = "") -> _Notification:
    """Return the answer to a status query while the request runs."""
    notification = _base_notification(request)
    notification.status = _Notification.PENDING
    notification.error_message = notice
    return notification


def unknown_request_notification(request_id: str) -> _Notification:
    """Return the answer to a status query about a request that was never submitted, or was pruned."""
    return _Notification(
        request_id=request_id[:80],
        status=_Notification.ERROR,
        error_code=ErrorCode.UNKNOWN_REQUEST,
        error_message="no such request; finished ones are kept for days only: submit it again with the same request_id",
    )


def _base_notification(request: HistoryRequest) -> _Notification:
    return _Notification(
        request_id=request.request_id,
        client_id=request.client_id or "",
        ticker=request.ticker,
        period_seconds=request.period_seconds,
        start_time=request.start_ns,
        end_time=request.end_ns,
        namespace=NAMESPACE,
        table=KINDS[request.data_kind].storage.table if request.data_kind in KINDS else OHLC_TABLE,
        kind=request.data_kind,
        refresh=request.refresh,
    )
