"""Handles the lease events of fetches, and builds their DataRequests."""

from __future__ import annotations

from dataclasses import replace

from relay.errors import AccessError
from relay.manager.engine.broker import Broker, Lease
from relay.manager.engine.commands import Command, SendWork
from relay.manager.engine.evidence import is_transient
from relay.manager.engine.lease_owner import NAME_BYTES_MAX, LeaseOwner, rejection_code
from relay.manager.engine.model import Assignment, Job, JobKind, JobState, Route
from relay.manager.engine.quotas import Quotas
from relay.manager.fetches.engine.jobs import JobTable
from relay.model.ranges import from_wire, to_wire, union
from relay.model.times import TIME_NS_MAX
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import work_pb2

__all__ = ["FetchLeases"]

_Reject = work_pb2.WorkReject
_TYPES = {
    JobKind.HISTORICAL: work_pb2.DataRequest.HISTORICAL_OHLC,
    JobKind.SYMBOLS: work_pb2.DataRequest.SYMBOLS,
    JobKind.STATISTICS: work_pb2.DataRequest.STATISTICS,
    JobKind.PAST: work_pb2.DataRequest.PAST,
    JobKind.PAST_COST: work_pb2.DataRequest.PAST_COST,
    JobKind.RUNNING_BAR: work_pb2.DataRequest.RUNNING_BAR,
}


class FetchLeases(LeaseOwner):
    """The leases of the jobs in the job table. It also gets the events of unknown jobs, and cancels those."""

    def __init__(self, broker: Broker, table: JobTable, quotas: Quotas, *, lease_ms: int) -> None:
        self._broker = broker
        self._table = table
        self._quotas = quotas
        self._lease_ms = lease_ms

    def on_assigned(self, lease: Lease, slot: Assignment, *, now_ns: int) -> list[Command]:
        """Store a new attempt, and send its DataRequest."""
        queued = self._table.jobs[lease.job_id]
        job = replace(
            queued,
            state=JobState.DISPATCHED,
            error_code="",
            error_message="",
            attempt=lease.attempt,
            attempts_counted=queued.attempts_counted + 1,
            progress_rows=0,
            assignment=slot,
        )
        return [self._table.dispatched(job, now_ns=now_ns), self._data_request(job, slot, lease)]

    def resend(self, lease: Lease) -> list[Command]:
        job = self._table.jobs.get(lease.job_id)
        if job is None or job.assignment is None:
            return []
        return [self._data_request(job, job.assignment, lease)]

    def on_heartbeat(self, message: work_pb2.WorkHeartbeat, route: Route, *, now_ns: int) -> list[Command]:
        job = self._table.jobs.get(message.job_id)
        if job is not None and self._broker.on_heartbeat(message.job_id, message.attempt, route, now_ns=now_ns):
            commands = self._table.record_heartbeat(job, message, now_ns=now_ns)
            if refusal := self._charge_trade_quota(job, message.progress_rows, now_ns=now_ns):
                progressed = self._table.jobs[job.job_id]
                commands += self._table.close(progressed, code=ErrorCode.QUOTA, text=str(refusal), now_ns=now_ns)
            return commands
        lease = self._broker.lease_for_attempt(job.job_id, job.attempt) if job is not None else None
        if lease is not None and lease.route == route:
            # Do not cancel the outdated attempt. CANCEL names only the job, so it would also stop the newer attempt on
            # the same ingestor.
            return []
        return [SendWork(route, _cancel_message(message.job_id))]

    def on_completed(self, name: str, message: work_pb2.WorkComplete, *, now_ns: int) -> list[Command]:
        lease = self._broker.complete(name, message.attempt, now_ns=now_ns)
        job = self._table.jobs.get(name)
        if lease is None or job is None:
            return []
        self._charge_trade_quota(job, message.rows, now_ns=now_ns)
        job = replace(job, expected_ns=min(message.expected_at, TIME_NS_MAX))
        if message.success:
            bar = message.bar if message.HasField("bar") else None
            if job.kind is JobKind.SYMBOLS:
                job = replace(job, partial_code=message.error_code[:NAME_BYTES_MAX])
            return self._table.delivered(
                job,
                rows=message.rows,
                notice=message.error_message,
                bar=bar,
                file_count=message.file_count,
                now_ns=now_ns,
            )
        return self._on_attempt_failed(job, message, now_ns=now_ns)

    def on_rejected(self, name: str, message: work_pb2.WorkReject, *, now_ns: int) -> list[Command]:
        job = self._table.jobs[name]
        progress = self._table.record_progress(job, rows=0, covered=from_wire(message.covered), now_ns=now_ns)
        return progress + self._table.requeue_rejected(
            self._table.jobs[job.job_id],
            code=rejection_code(message),
            is_counted=message.reason == _Reject.UNSUPPORTED_EXCHANGE,
            is_ban=message.reason == _Reject.RATE_LIMITED,
            now_ns=now_ns,
        )

    def on_unreachable(self, name: str, attempt: int, *, now_ns: int) -> list[Command]:
        lease = self._broker.unreachable(name, attempt, now_ns=now_ns)
        job = self._table.jobs.get(name)
        if lease is None or job is None:
            return []
        return self._table.retry_or_end(
            job, code=ErrorCode.LEASE_LOST, text="the ingestor was gone", now_ns=now_ns, is_counted=False
        )

    def on_lost(self, name: str, why: str, *, now_ns: int) -> list[Command]:
        job = self._table.jobs.get(name)
        if job is None:
            return []
        return self._table.retry_or_end(job, code=ErrorCode.LEASE_LOST, text=why, now_ns=now_ns)

    def _on_attempt_failed(self, job: Job, message: work_pb2.WorkComplete, *, now_ns: int) -> list[Command]:
        code = message.error_code or ErrorCode.INTERNAL
        if is_transient(code):
            return self._table.retry_or_end(job, code=code, text=message.error_message, now_ns=now_ns, is_reported=True)
        if job.kind is JobKind.PAST and code == ErrorCode.NOT_IMPLEMENTED and not (message.rows or job.logged):
            # The attempt has logged no rows, so the job ends at once. After an outage each book and quote feed has such
            # a job, and waiting for their last batches would delay the fetches of trades for hours.
            return self._table.close(job, code=code, text=message.error_message, now_ns=now_ns)
        return self._table.record_final_failure(job, code=code, text=message.error_message, now_ns=now_ns)

    def _charge_trade_quota(self, job: Job, rows: int, *, now_ns: int) -> AccessError | None:
        """Count the trades that an attempt has fetched since its last report against its users' limits."""
        request_ids = [request.request_id for request in self._table.requests_of(job.job_id)]
        return self._quotas.charge_trades(job, request_ids, max(0, rows - job.progress_rows), now_ns=now_ns)

    def _data_request(self, job: Job, slot: Assignment, lease: Lease) -> SendWork:
        requests = self._table.requests_of(job.job_id)
        message = work_pb2.DataRequest(
            request_id=requests[0].request_id if requests else job.job_id,
            type=_TYPES[job.kind],
            ticker=job.ticker,
            client_id=job.client_id,
            job_id=job.job_id,
            attempt=lease.attempt,
            lease_ms=self._lease_ms,
            slot_id=slot.slot_id,
            offer_sequence=slot.offer_sequence,
            priority=job.priority,
        )
        if job.kind not in (JobKind.SYMBOLS, JobKind.STATISTICS):
            _fill_data_request(job, message)
        return SendWork(lease.route, message, job.job_id, lease.attempt)


def _fill_data_request(job: Job, message: work_pb2.DataRequest) -> None:
    """Fill in what to fetch. A job with a limit counts its bars, so it skips only the covered start of its range."""
    params = message.historical
    params.start_time = job.fetch.start_ns
    params.end_time = job.fetch.end_ns
    params.period_seconds = job.period_seconds
    params.refresh = job.refresh
    params.kind = job.data_kind
    if job.trade_number >= 0:
        params.trade.number = job.trade_number
        params.trade.timestamp = job.trade_ns
    if job.limit is None:
        message.covered.extend(to_wire(union((*job.stored, *job.logged))))
    else:
        params.start_time = max(job.resume_ns, job.fetch.start_ns)
        params.limit = job.limit - job.bars_before


def _cancel_message(job_id: str) -> work_pb2.IngestorControl:
    return work_pb2.IngestorControl(action=work_pb2.IngestorControl.CANCEL, request_id=job_id)
