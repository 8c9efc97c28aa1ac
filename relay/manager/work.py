"""The work channel: what ingestors say, turned into changes of leases and jobs; DataRequests out."""

from __future__ import annotations

import re
from dataclasses import replace

from google.protobuf.message import Message

from relay.errors import AccessError
from relay.manager.engine.broker import Broker, Lease
from relay.manager.engine.commands import Command, RememberExchange, SendWork
from relay.manager.engine.evidence import can_pass
from relay.manager.engine.model import Assignment, Job, JobKind, JobState, Route
from relay.manager.engine.quotas import Quotas
from relay.manager.engine.slots import offer_of
from relay.manager.feeds.engine.handovers import Handovers
from relay.manager.feeds.engine.realtime import RealtimeTable
from relay.manager.fetches.engine.jobs import JobTable
from relay.model.periods import SECOND_NS
from relay.model.ranges import from_wire, to_wire, union
from relay.model.times import TIME_NS_MAX
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import work_pb2

__all__ = ["WorkEngine", "is_sound"]

_Reject = work_pb2.WorkReject
_TYPES = {
    JobKind.HISTORICAL: work_pb2.DataRequest.HISTORICAL_OHLC,
    JobKind.SYMBOLS: work_pb2.DataRequest.SYMBOLS,
    JobKind.STATISTICS: work_pb2.DataRequest.STATISTICS,
    JobKind.PAST: work_pb2.DataRequest.PAST,
    JobKind.PAST_COST: work_pb2.DataRequest.PAST_COST,
    JobKind.RUNNING_BAR: work_pb2.DataRequest.RUNNING_BAR,
}
_EXCHANGE = re.compile(r"[A-Z0-9_]+", re.ASCII)
_NAME_BYTES_MAX = 128
_SLOT_TYPES = frozenset(work_pb2.WorkerReady.SlotType.values())
_REFUSED_SLOT_NS = 5 * SECOND_NS


class WorkEngine:
    """Handles the messages between the broker and the ingestors.

    Args:
        epoch: of this broker, random for each start; reported in every BrokerPing.
        lease_ms: lease of an attempt, reported in every DataRequest.
        exchanges: known ones; grows with offers.
    """

    def __init__(
        self,
        broker: Broker,
        table: JobTable,
        realtime: RealtimeTable,
        *,
        epoch: int,
        lease_ms: int,
        exchanges: set[str],
        term: int = 0,
        quotas: Quotas | None = None,
    ) -> None:
        self._quotas = quotas or Quotas()
        self._term = term
        self._broker = broker
        self._table = table
        self._realtime = realtime
        self._handovers = Handovers(broker, realtime, lease_ms=lease_ms)
        self._epoch = epoch
        self._lease_ms = lease_ms
        self._exchanges = exchanges

    def handle(self, message: Message, route: Route, *, now_ns: int) -> list[Command]:
        """Handle one message of an ingestor; offers and heartbeats are always answered with BrokerPing."""
        if isinstance(message, work_pb2.WorkerReady):
            return [*self._offered(message, route, now_ns=now_ns), self.ping(route, now_ns=now_ns)]
        if isinstance(message, work_pb2.WorkHeartbeat):
            commands = self._on_heartbeat(message, route, now_ns=now_ns)
            name = self._handovers.lease_name(message.job_id, message.attempt)
            is_renewed = self._broker.lease_of(name, message.attempt) is not None
            return [*commands, self.ping(route, message if is_renewed else None, now_ns=now_ns)]
        if isinstance(message, work_pb2.LeaseRenewal):
            return self._on_renewal(message, route, now_ns=now_ns)
        if isinstance(message, work_pb2.WorkComplete):
            return self._completed(message, now_ns=now_ns)
        if isinstance(message, work_pb2.WorkReject):
            return self._rejected(message, now_ns=now_ns)
        return []

    def unreachable(self, job_id: str, attempt: int, *, now_ns: int) -> list[Command]:
        """A DataRequest could not be sent: the attempt does not count, and another slot takes the job."""
        name = self._handovers.lease_name(job_id, attempt)
        lease = self._broker.unreachable(name, attempt, now_ns=now_ns)
        if self._handovers.is_shadow(name):
            return self._handovers.shadow_ended(name, now_ns=now_ns)
        if lease is not None and self._realtime.owns(job_id):
            return self._realtime.lost(job_id, now_ns=now_ns)
        job = self._table.jobs.get(job_id)
        if lease is None or job is None:
            return []
        return self._table.try_again(
            job, code=ErrorCode.LEASE_LOST, text="the ingestor was gone", now_ns=now_ns, is_counted=False
        )

    def expire(self, now_ns: int) -> list[Command]:
        """End the leases whose worker was silent for too long."""
        commands: list[Command] = []
        for lease in self._broker.expire(now_ns):
            commands += self._lost(lease.job_id, "its ingestor missed its heartbeats", now_ns=now_ns)
        return commands

    def assign(self, now_ns: int) -> list[Command]:
        """Give waiting jobs to free slots: each attempt is stored, then sent."""
        commands: list[Command] = []
        for lease, slot in self._broker.assign(now_ns):
            if self._realtime.owns(lease.job_id):
                commands += self._realtime.assigned(lease, slot, lease_ms=self._lease_ms, now_ns=now_ns)
                continue
            job = replace(
                self._table.jobs[lease.job_id],
                state=JobState.DISPATCHED,
                error_code="",
                error_message="",
                attempt=lease.attempt,
                attempts_counted=self._table.jobs[lease.job_id].attempts_counted + 1,
                progress_rows=0,
                assignment=slot,
            )
            commands += [self._table.save(job), self._data_request(job, slot, lease)]
        return commands + self._handovers.assign(now_ns)

    def _offered(self, message: work_pb2.WorkerReady, route: Route, *, now_ns: int) -> list[Command]:
        offer = offer_of(message)
        result = self._broker.offered(offer, route, now_ns=now_ns, takes_over=message.takes_over)
        if result.accepted:
            self._broker.slots.set_count(offer, message.slot_count)
        commands: list[Command] = []
        if result.accepted and offer.exchange not in self._exchanges:
            self._exchanges.add(offer.exchange)
            commands.append(RememberExchange(offer.exchange))
        for job_id, _ in result.lost:
            commands += self._lost(job_id, "its ingestor was killed, crashed or was paused", now_ns=now_ns)
        if result.resend is not None:
            commands += self._sent_again(result.resend)
        return commands

    def _sent_again(self, lease: Lease) -> list[Command]:
        """The DataRequest of an attempt never arrived."""
        if self._handovers.is_shadow(lease.job_id):
            return self._handovers.sent_again(lease)
        live = self._realtime.jobs.get(lease.job_id)
        if live is not None and live.assignment is not None:
            return [self._realtime.data_request(live, live.assignment, lease, lease_ms=self._lease_ms)]
        job = self._table.jobs.get(lease.job_id)
        if job is None or job.assignment is None:
            return []
        return [self._data_request(job, job.assignment, lease)]

    def _on_heartbeat(self, message: work_pb2.WorkHeartbeat, route: Route, *, now_ns: int) -> list[Command]:
        if message.is_shadow:
            return self._handovers.on_shadow(message, route, now_ns=now_ns)
        if self._realtime.owns(message.job_id):
            commands = self._realtime.on_heartbeat(message, route, now_ns=now_ns)
            return commands + self._handovers.on_heartbeat(message, now_ns=now_ns)
        job = self._table.jobs.get(message.job_id)
        if job is not None and self._broker.on_heartbeat(message.job_id, message.attempt, route, now_ns=now_ns):
            self._table.notices[job.job_id] = message.notice[:500]
            commands = self._table.progressed(
                job, rows=message.progress_rows, covered=from_wire(message.covered), now_ns=now_ns
            )
            if refusal := self._charge(job, message.progress_rows, now_ns=now_ns):
                progressed = self._table.jobs[job.job_id]
                commands += self._table.close(progressed, code=ErrorCode.QUOTA, text=str(refusal), now_ns=now_ns)
            return commands
        lease = self._broker.lease_of(job.job_id, job.attempt) if job is not None else None
        if lease is not None and lease.route == route:
            # CANCEL names the job only: it would stop the newer attempt on the same ingestor too.
            return []
        return [SendWork(route, _cancel(message.job_id))]

    def _on_renewal(self, message: work_pb2.LeaseRenewal, route: Route, *, now_ns: int) -> list[Command]:
        """Renew the leases of the feeds to which there is nothing to say. The others are asked for a heartbeat."""
        progress = {one.slot_id: one for one in message.progress}
        sender = message.ingestor_id, message.ingestor_epoch
        commands: list[Command] = []
        renewed: dict[int, int] = {}
        declined = []
        unawaited = []
        for slot_id, offer_sequence in zip(message.slot_ids, message.offer_sequences, strict=True):
            lease = self._broker.lease_on(*sender, slot_id, offer_sequence)
            if lease is None or not self._realtime.is_steady(lease) or self._handovers.concerns(lease.job_id):
                declined.append(slot_id)
                continue
            self._broker.on_heartbeat(lease.job_id, lease.attempt, route, now_ns=now_ns)
            renewed[slot_id] = offer_sequence
            if self._realtime.is_unawaited(lease.job_id):
                unawaited.append(slot_id)
            if slot_id in progress:
                commands += self._realtime.on_progress(lease.job_id, progress[slot_id])
        echo = work_pb2.LeaseRenewal(sent_at=message.sent_at, slot_ids=list(renewed), offer_sequences=renewed.values())
        ping = self._ping(now_ns)
        ping.renewal.CopyFrom(echo)
        ping.declined_slots.extend(declined)
        ping.unawaited_slots.extend(unawaited)
        return [*commands, SendWork(route, ping)]

    def _completed(self, message: work_pb2.WorkComplete, *, now_ns: int) -> list[Command]:
        name = self._handovers.lease_name(message.job_id, message.attempt)
        if self._handovers.is_shadow(name):
            self._broker.complete(name, message.attempt, now_ns=now_ns)
            return self._handovers.shadow_ended(name, now_ns=now_ns)
        if self._realtime.owns(message.job_id):
            return self._realtime.completed(message, now_ns=now_ns)
        lease = self._broker.complete(message.job_id, message.attempt, now_ns=now_ns)
        job = self._table.jobs.get(message.job_id)
        if lease is None or job is None:
            return []
        self._charge(job, message.rows, now_ns=now_ns)
        job = replace(job, expected_ns=min(message.expected_at, TIME_NS_MAX))
        if message.success:
            bar = message.bar if message.HasField("bar") else None
            if job.kind is JobKind.SYMBOLS:
                job = replace(job, partial_code=message.error_code[:_NAME_BYTES_MAX])
            return self._table.delivered(job, rows=message.rows, notice=message.error_message, bar=bar, now_ns=now_ns)
        return self._failed(job, message, now_ns=now_ns)

    def _failed(self, job: Job, message: work_pb2.WorkComplete, *, now_ns: int) -> list[Command]:
        code = message.error_code or ErrorCode.INTERNAL
        if can_pass(code):
            return self._table.try_again(job, code=code, text=message.error_message, now_ns=now_ns, is_reported=True)
        if job.kind is JobKind.PAST and code == ErrorCode.NOT_IMPLEMENTED and not (message.rows or job.logged):
            # No rows are on their way. After an outage each book and quote feed has such a job, and waiting for their
            # closing batches would hold up the trades for hours.
            return self._table.close(job, code=code, text=message.error_message, now_ns=now_ns)
        return self._table.failed_for_good(job, code=code, text=message.error_message, now_ns=now_ns)

    def _charge(self, job: Job, rows: int, *, now_ns: int) -> AccessError | None:
        """Charge what an attempt has fetched since its last report."""
        request_ids = [request.request_id for request in self._table.requests_of(job.job_id)]
        return self._quotas.charge_trades(job, request_ids, max(0, rows - job.progress_rows), now_ns=now_ns)

    def _rejected(self, message: work_pb2.WorkReject, *, now_ns: int) -> list[Command]:
        name = self._handovers.lease_name(message.job_id, message.attempt)
        lease = self._broker.reject(name, message.attempt, now_ns=now_ns)
        live = self._realtime.jobs.get(message.job_id)
        job = self._table.jobs.get(message.job_id)
        found = live or job
        if lease is None or found is None:
            return []
        # An attempt also ends at a cut when its connection fails, and its ingestor then stays.
        if not message.HasField("cut"):
            self._park(message, lease, found.exchange, now_ns=now_ns)
        if self._handovers.is_shadow(name):
            return self._handovers.shadow_ended(name, now_ns=now_ns)
        if message.HasField("cut") and (
            promoted := self._handovers.on_cut(name, message.attempt, message.cut, now_ns=now_ns)
        ):
            return promoted
        code = _Reject.Reason.Name(message.reason) if message.reason in _Reject.Reason.values() else ""
        if live is not None:
            is_failure = message.reason != _Reject.SHUTTING_DOWN
            return self._realtime.rejected(live.job_id, code=code, is_failure=is_failure, now_ns=now_ns)
        if job is None:
            return []
        progress = self._table.progressed(job, rows=0, covered=from_wire(message.covered), now_ns=now_ns)
        return progress + self._table.given_back(
            self._table.jobs[job.job_id],
            code=code,
            is_counted=message.reason == _Reject.UNSUPPORTED_EXCHANGE,
            is_ban=message.reason == _Reject.RATE_LIMITED,
            now_ns=now_ns,
        )

    def _park(self, message: work_pb2.WorkReject, lease: Lease, exchange: str, *, now_ns: int) -> None:
        """Park or drop the slots that would reject the job again for the same reason."""
        ingestor_id, _ = lease.slot_key
        until_ns = now_ns + message.retry_after_ms * 1_000_000
        if message.reason == _Reject.SHUTTING_DOWN:
            self._broker.drop_free(ingestor_id)
            return
        is_ban = message.reason == _Reject.RATE_LIMITED
        if not is_ban:
            until_ns = max(until_ns, now_ns + _REFUSED_SLOT_NS)
        self._broker.park(lease.slot_key, exchange, until_ns=until_ns, now_ns=now_ns, is_ban=is_ban)

    def _lost(self, job_id: str, why: str, *, now_ns: int) -> list[Command]:
        if self._handovers.is_shadow(job_id):
            return self._handovers.shadow_ended(job_id, now_ns=now_ns)
        if self._realtime.owns(job_id):
            return self._handovers.on_lost(job_id, now_ns=now_ns) or self._realtime.lost(job_id, why, now_ns=now_ns)
        job = self._table.jobs.get(job_id)
        if job is None:
            return []
        return self._table.try_again(job, code=ErrorCode.LEASE_LOST, text=why, now_ns=now_ns)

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
        )
        if job.kind not in (JobKind.SYMBOLS, JobKind.STATISTICS):
            _describe(job, message)
        return SendWork(lease.route, message, job.job_id, lease.attempt)

    def ping(self, route: Route, renewed: work_pb2.WorkHeartbeat | None = None, *, now_ns: int) -> SendWork:
        """Tell an ingestor the epoch; a new one makes it repeat its offers and heartbeats."""
        ping = self._ping(now_ns)
        if renewed is not None:
            lease = work_pb2.RenewedLease(job_id=renewed.job_id, attempt=renewed.attempt, sent_at=renewed.sent_at)
            lease.is_unawaited = self._realtime.is_unawaited(renewed.job_id)
            ping.renewed.CopyFrom(lease)
        return SendWork(route, ping)

    def _ping(self, now_ns: int) -> work_pb2.BrokerPing:
        return work_pb2.BrokerPing(
            broker_epoch=self._epoch,
            sent_at=now_ns,
            term=self._term,
            names_leases=True,
            hands_over=True,
            renews_many=True,
        )


def is_sound(message: Message) -> bool:
    """Return whether a message of the work channel names what it is about."""
    if isinstance(message, work_pb2.WorkerReady):
        return (
            0 < len(message.ingestor_id) <= _NAME_BYTES_MAX
            and len(message.exchange) <= _NAME_BYTES_MAX
            and _EXCHANGE.fullmatch(message.exchange) is not None
            and message.slot_type in _SLOT_TYPES
        )
    if isinstance(message, work_pb2.LeaseRenewal):
        return len(message.slot_ids) == len(message.offer_sequences)
    if isinstance(message, work_pb2.WorkHeartbeat) and message.HasField("slot") and not is_sound(message.slot):
        return False
    return 0 < len(getattr(message, "job_id", "")) <= _NAME_BYTES_MAX


def _describe(job: Job, message: work_pb2.DataRequest) -> None:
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


def _cancel(job_id: str) -> work_pb2.IngestorControl:
    return work_pb2.IngestorControl(action=work_pb2.IngestorControl.CANCEL, request_id=job_id)
