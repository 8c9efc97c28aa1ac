"""Slots and leases of one ingestor: broker messages, job events and ticks in, messages and job starts out.

::

    FREE ──DataRequest──► BUSY ──job ends──► FREE (next offer_sequence)
      └──── ban ────► PARKED ──ban over──► FREE            any ──fewer slots──► retired
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass

from google.protobuf.message import Message

from ingestors.engine.pauses import PAUSE_NS, PauseWatch
from ingestors.slots.engine.job_state import (
    Abandon,
    CancelJob,
    ExchangeSlots,
    Exit,
    JobKey,
    JobResult,
    Release,
    RunningJob,
    SendToBroker,
    SetInUse,
    SetRateLimit,
    SetStandby,
    SlotCommand,
    StartJob,
    TakeOver,
    WorkerSlot,
)
from ingestors.slots.engine.log_watermark import NOT_LOGGED, LoggedPosition
from ingestors.slots.engine.reports import ReportSchedule, build_heartbeat, build_lease_renewals
from ingestors.slots.engine.table import SlotTable
from relay.model.kinds.registry import TICK
from relay.model.periods import MILLISECOND_NS, SECOND_NS
from relay.model.ranges import Range, to_wire
from relay.model.scaled import INT64_MAX
from relay.protocol.codes import ErrorCode
from relay.protocol.deadlines import KEEPALIVE_NS, LEASE_NS, RELEASE_NS
from relay.protocol.reasons import is_startup_status
from relay.protocol.recordings import FEED_STARTING
from relay.protocol.topics import feed_name
from relay.protocol.v1 import work_pb2

__all__ = ["LIVE_TYPES", "OFFER_INTERVAL_NS", "SlotCounts", "SlotEngine"]

LIVE_TYPES = (work_pb2.DataRequest.REALTIME_TICKS, work_pb2.DataRequest.REALTIME_RECORDS)

OFFER_INTERVAL_NS = 5 * SECOND_NS
_ENDED_JOBS_MAX = 1_000
_URGENT_FAULTS = 2
"""How many fault notices are sent without delay: the disconnect, and the reason from the next handshake."""
_HANDOVER_ANSWER_NS = 5 * SECOND_NS
"""How long a shutdown waits for the manager's answer before it skips the handover."""
_BROKER_SILENT_NS = SECOND_NS
"""The manager's silence after which feeds stop relying on standbys, since a takeover needs the manager."""
_HEARTBEATS_AT_ONCE = 2_000
"""The most heartbeats of one timer call. No socket is read while they are built."""
_UNANSWERED_AT_ONCE = 250
"""The same while the manager is silent, when heartbeats of all feeds would take the time that their messages need."""
_Control = work_pb2.IngestorControl


@dataclass(slots=True)
class SlotCounts:
    """What happened on the work channel."""

    started: int = 0
    repeated_requests: int = 0
    refused_requests: int = 0
    leases_lost: int = 0
    broker_restarts: int = 0
    handed_over: int = 0
    handovers_given_up: int = 0
    not_handed_over: tuple[str, ...] = ()


@dataclass(slots=True)
class _Shutdown:
    """A shutdown in progress."""

    until_ns: int | None = None


@dataclass(slots=True)
class _ShutdownHandover:
    """The first stage of a shutdown, in which feeds wait for their successors.

    Attributes:
        within_ns: how long the remaining jobs may run after this stage.
        may_stay: at the deadline the shutdown is given up instead.
        unanswered_ns: when this stage began; None once the manager has answered.
    """

    until_ns: int
    within_ns: int
    may_stay: bool
    unanswered_ns: int | None


class SlotEngine:
    """State of all slots of one ingestor process.

    Args:
        ingestor_id: stable name of this ingestor.
        ingestor_epoch: random for each start.
        slots: the slot counts of each exchange.
    """

    def __init__(self, *, ingestor_id: str, ingestor_epoch: int, slots: Iterable[ExchangeSlots]) -> None:
        self._ingestor_id = ingestor_id
        self._ingestor_epoch = ingestor_epoch
        self._slots = SlotTable(slots)
        self._jobs: dict[JobKey, RunningJob] = {}
        self._attempts: dict[str, list[JobKey]] = {}
        """The running attempts, by job id."""
        self._newest: dict[str, JobKey] = {}
        """The newest running attempt of each live job."""
        self._reports = ReportSchedule()
        self._expiring: dict[JobKey, RunningJob] = {}
        """The jobs that end with their lease. The others are feeds that the broker has confirmed."""
        self._standby_jobs: dict[JobKey, RunningJob] = {}
        """The feeds that have a standby, and the shadows that are ready."""
        self._unanswered: dict[JobKey, RunningJob] = {}
        self._ended: dict[JobKey, Message] = {}
        self._broker_epoch: int | None = None
        self._names_leases = False
        self._hands_over = False
        self._renews_many = False
        self._shares_leases = False
        self._unanswered_since_ns: int | None = None
        """When the oldest unanswered heartbeat was sent."""
        self._ended_for_standby: dict[JobKey, tuple[RunningJob, work_pb2.FeedCut]] = {}
        """The feeds that have stopped so that their standbys can take over, since the broker last answered."""
        self._shutdown: _Shutdown | None = None
        self._leaving: _ShutdownHandover | None = None
        self._pauses = PauseWatch()
        self._keepalive_ns = 0
        self.counts = SlotCounts()

    @property
    def running(self) -> Mapping[JobKey, RunningJob]:
        """Jobs in progress."""
        return self._jobs

    @property
    def free_slots(self) -> int:
        """Slots without a job."""
        return self._slots.free

    @property
    def broker_epoch(self) -> int | None:
        """Epoch of the most recent broker, None before the first answer."""
        return self._broker_epoch

    @property
    def is_draining(self) -> bool:
        """Whether the ingestor is shutting down, and accepts no new jobs."""
        return self._shutdown is not None

    def is_broker_away(self, now_ns: int) -> bool:
        """Return whether the broker has left heartbeats unanswered for the length of a lease."""
        return self._unanswered_since_ns is not None and now_ns - self._unanswered_since_ns >= LEASE_NS

    def handover(self, now_ns: int) -> tuple[int, int] | None:
        """Return how many feeds wait for a successor and for how long at most; None if none does."""
        leaving = self._leaving
        if leaving is None:
            return None
        return sum(job.is_leaving for job in self._jobs.copy().values()), max(0, leaving.until_ns - now_ns)

    def lease_end_ns(self, key: JobKey) -> int:
        """Return when an attempt ends unless the broker renews its lease; 0 if it has ended."""
        return 0 if (job := self._jobs.get(key)) is None else self._write_deadline_ns(job)

    def is_confirmed(self, key: JobKey) -> bool:
        """Return whether the broker has confirmed an attempt's lease.

        A confirmed lease cannot expire at the broker before it expires in this ingestor.
        """
        return (job := self._jobs.get(key)) is not None and job.is_confirmed

    def is_in_use(self, key: JobKey) -> bool:
        """Return whether a subscriber or a trigger may wait for an attempt's feed."""
        return (job := self._jobs.get(key)) is None or job.is_in_use

    def on_timer(self, now_ns: int) -> list[SlotCommand]:
        """Expire leases, send the heartbeats and offers that are due, and advance a shutdown."""
        self._pauses.on_running(now_ns)
        commands = self._stop_jobs_without_lease(now_ns)
        if self._is_broker_silent(now_ns):
            commands += self._drop_standbys(now_ns)
        commands += self._check_shutdown_handover(now_ns)
        self._send_keepalive(now_ns)
        commands += self._due_reports(now_ns)
        commands += self._due_offer_commands(now_ns, every_ns=OFFER_INTERVAL_NS)
        return commands + self._advance_shutdown(now_ns)

    def on_message(self, message: Message, now_ns: int) -> list[SlotCommand]:
        """Handle a message from the broker."""
        if isinstance(message, work_pb2.DataRequest):
            return self._on_request(message, now_ns)
        if isinstance(message, work_pb2.BrokerPing):
            return self._on_ping(message, now_ns)
        if isinstance(message, work_pb2.WorkStop):
            return self._on_stop(message, now_ns)
        if isinstance(message, work_pb2.IngestorControl):
            return self._on_control(message, now_ns)
        return []

    def on_notice(self, key: JobKey, text: str, *, log_error: str = "") -> None:
        """Set the notice and the log error that a job's next heartbeat reports."""
        if (job := self._jobs.get(key)) is None:
            return
        # Report at once: the manager shows a feed as starting until then, and needs even a brief fault to explain
        # missing data.
        if job.is_realtime and job.notice != text and _is_urgent(job, text):
            job.faults_reported = job.faults_reported + 1 if text else 0
            self._reports.mark_due_soon(job)
        if job.notice != text or job.log_error != log_error:
            job.has_changed = True
            self._reports.mark_news(job)
        job.notice = text
        job.log_error = log_error

    def on_activity(self, key: JobKey, *, waits_for: str, downloaded_bytes: int) -> None:
        """Record what a fetch is doing between its rows, for its next heartbeat."""
        if (job := self._jobs.get(key)) is None:
            return
        # The first heartbeat is sent early, because a caller's timeout may be shorter than its interval.
        if waits_for and not job.waits_for and job.heartbeat_ns == job.previous_heartbeat_ns:
            self._reports.mark_due_now(job)
        job.waits_for = waits_for
        job.downloaded_bytes = downloaded_bytes

    def on_shadow_buffering(self, key: JobKey, from_ns: int | None) -> None:
        """Record from when a shadow holds messages; None if it is not ready."""
        if (job := self._jobs.get(key)) is not None and job.is_shadow and job.holds_from != from_ns:
            job.holds_from = from_ns
            self._reports.mark_due_now(job)
            self._update_standby_jobs(job)

    def on_standby(self, key: JobKey, attempt: int, mark: work_pb2.FeedCut | None) -> None:
        """Record a feed's standby and last logged position for the next heartbeat."""
        if (job := self._jobs.get(key)) is None:
            return
        if job.standby != attempt or (job.mark is None and mark is not None):
            self._reports.mark_due_now(job)
            job.standby = attempt
            self._update_standby_jobs(job)
        job.mark = mark

    def on_progress(
        self,
        key: JobKey,
        *,
        rows: int,
        covered: Iterable[Range] = (),
        last_event_ns: int,
        logged: LoggedPosition = NOT_LOGGED,
    ) -> None:
        """Record a job's progress as acknowledged by the log. ``last_event_ns`` is the newest bar's or trade's time."""
        job = self._jobs.get(key)
        if job is not None:
            job.rows = rows
            job.covered = tuple(covered)
            if job.last_event_ns != last_event_ns or job.logged != logged:
                job.has_advanced = True
                self._reports.mark_news(job)
            job.last_event_ns = last_event_ns
            # Report the first logged trade id at once. Without it, a successor would not know where to resume, and
            # would not fetch the trades that were missed in between.
            if logged.trade_id and not job.logged.trade_id:
                self._reports.mark_due_now(job)
            job.logged = logged

    def on_finished(self, key: JobKey, result: JobResult, now_ns: int) -> list[SlotCommand]:
        """Report a job that has ended, with all its records acknowledged or its writing stopped."""
        job = self._jobs.get(key)
        if (self._shutdown is not None or result.cut is not None) and job is not None and job.is_realtime:
            # Return the feed to the broker. It resumes elsewhere from the logged position in this last heartbeat.
            heartbeat = self._heartbeat_commands([job], now_ns)
            reject = self._build_reject_message(key, work_pb2.WorkReject.SHUTTING_DOWN, (), wait_ns=0)
            if result.cut is not None:
                reject.cut.CopyFrom(result.cut)
                self.counts.handed_over += 1
                self._ended_for_standby[key] = job, result.cut
            return [*heartbeat, *self._finish_job(key, reject, now_ns)]
        message = work_pb2.WorkComplete(
            job_id=key.job_id,
            attempt=key.attempt,
            success=result.success,
            error_code=result.code,
            error_message=result.message,
            rows=result.rows,
            bar=result.bar,
            expected_at=result.expected_ns,
            file_count=result.file_count,
        )
        return self._finish_job(key, message, now_ns)

    def on_banned(self, key: JobKey, *, exchange: str, duration_ns: int, now_ns: int) -> list[SlotCommand]:
        """Give a job back because its exchange has banned this address; park all slots of that exchange."""
        self._slots.park(exchange, now_ns + duration_ns)
        job = self._jobs.get(key)
        covered = job.covered if job else ()
        message = self._build_reject_message(key, work_pb2.WorkReject.RATE_LIMITED, covered, wait_ns=duration_ns)
        return self._finish_job(key, message, now_ns)

    def leave(self, now_ns: int, *, handover_ns: int, within_ns: int, may_stay: bool = False) -> list[SlotCommand]:
        """Shut down, but keep each feed until another ingestor has it, for ``handover_ns`` at most."""
        kept = [job for job in self._jobs.values() if job.is_realtime and not job.is_shadow]
        if not (kept and handover_ns and self._hands_over):
            return self.drain(now_ns, within_ns=within_ns)
        self._shutdown = _Shutdown(now_ns + within_ns)
        self._leaving = _ShutdownHandover(now_ns + handover_ns, within_ns, may_stay, now_ns)
        for job in kept:
            job.is_leaving = True
            self._reports.mark_due_now(job)
        return [CancelJob(key, ErrorCode.CANCELLED) for key, job in self._jobs.items() if job.is_shadow]

    def drain(self, now_ns: int, *, within_ns: int | None) -> list[SlotCommand]:
        """Take no more jobs. Stop live jobs now, and give back any other that still runs after ``within_ns``."""
        self._end_shutdown_handover()
        self._shutdown = _Shutdown(None if within_ns is None else now_ns + within_ns)
        live = [CancelJob(key, ErrorCode.CANCELLED) for key, job in self._jobs.items() if job.is_realtime]
        return [*live, *self._advance_shutdown(now_ns)]

    def _check_shutdown_handover(self, now_ns: int) -> list[SlotCommand]:
        leaving = self._leaving
        if leaving is None:
            return []
        is_unanswered = leaving.unanswered_ns is not None and now_ns - leaving.unanswered_ns >= _HANDOVER_ANSWER_NS
        if now_ns < leaving.until_ns and (leaving.may_stay or not is_unanswered):
            return []
        if not (leaving.may_stay and any(job.is_leaving for job in self._jobs.values())):
            return self.drain(now_ns, within_ns=leaving.within_ns)
        self.counts.not_handed_over = tuple(sorted(job.feed for job in self._jobs.values() if job.is_leaving))
        self.counts.handovers_given_up += 1
        self._shutdown = None
        self._slots.forget_offers()
        return [Release(key) for key in self._end_shutdown_handover()]

    def _send_keepalive(self, now_ns: int) -> None:
        """While a standby is involved, send one job's heartbeat early as a keepalive for the whole process."""
        if 0 <= now_ns - self._keepalive_ns < KEEPALIVE_NS:
            return
        self._keepalive_ns = now_ns
        if self._standby_jobs:
            self._reports.mark_due_now(min(self._standby_jobs.values(), key=lambda job: job.heartbeat_ns))

    def _update_standby_jobs(self, job: RunningJob) -> None:
        if job.standby or job.holds_from is not None:
            self._standby_jobs[job.key] = job
        else:
            self._standby_jobs.pop(job.key, None)

    def _drop_standbys(self, now_ns: int) -> list[SlotCommand]:
        """Stop relying on standbys, so that feeds recover from interruptions by themselves.

        Also restart the feeds that have just stopped for a standby to take over.
        """
        commands: list[SlotCommand] = [SetStandby(key) for key, job in self._standby_jobs.items() if job.standby]
        for key, (job, cut) in self._ended_for_standby.items():
            slot = self._slots.get(job.slot_id)
            if self._shutdown is None and job.request is not None and slot is not None and slot.job is None:
                self._ended.pop(key, None)
                commands += self._start(key, _resume_request(job.request, job.logged, cut), slot, now_ns)
                self._jobs[key].lease_until_ns = now_ns
                self._jobs[key].is_confirmed = True
                del self._expiring[key]
        self._ended_for_standby.clear()
        return commands

    def _end_shutdown_handover(self) -> list[JobKey]:
        self._leaving = None
        keys = [key for key, job in self._jobs.items() if job.is_leaving]
        for key in keys:
            self._jobs[key].is_leaving = False
            self._reports.mark_due_now(self._jobs[key])
        return keys

    def _on_handover(self, control: work_pb2.IngestorControl) -> list[SlotCommand]:
        key = JobKey(control.request_id, control.attempt)
        job = self._jobs.get(key)
        if job is None:
            # The attempt has ended. If the manager still addresses it, its cut was lost and is sent again.
            is_repeated = control.action in (_Control.RELEASE, _Control.STANDBY) and key in self._ended
            return [SendToBroker(self._ended[key])] if is_repeated else []
        if control.action == _Control.STANDBY:
            return [SetStandby(key, control.successor, control.holds_from)]
        if control.action == _Control.KEEP:
            return [Release(key), SetStandby(key)]
        if control.action == _Control.RELEASE:
            return [Release(key, control.successor, control.holds_from)] if job.is_leaving else []
        if not job.is_shadow:
            return []
        job.is_shadow = False
        job.holds_from = None
        self._reports.mark_due_now(job)
        self._update_standby_jobs(job)
        return [TakeOver(key, job.feed, control.cut)]

    def _on_stop(self, stop: work_pb2.WorkStop, now_ns: int) -> list[SlotCommand]:
        key = JobKey(stop.job_id, stop.attempt)
        if stop.is_replaced and key in self._jobs and self._may_be_behind(now_ns):
            # Keep reading for now, because the sockets may still hold messages from before the successor began. The
            # broker repeats the stop request at each heartbeat.
            return [Abandon(key, reads_on=True)]
        silenced = [Abandon(key)] if stop.is_replaced else []
        return [*silenced, *self._cancel(stop.job_id, attempt_max=stop.attempt)]

    def _may_be_behind(self, now_ns: int) -> bool:
        """Return whether feeds may still be reading what has arrived during a pause."""
        return self._pauses.recent(now_ns, RELEASE_NS) is not None

    def _on_request(self, request: work_pb2.DataRequest, now_ns: int) -> list[SlotCommand]:
        key = JobKey(request.job_id, request.attempt)
        if key in self._jobs:
            self.counts.repeated_requests += 1
            return self._heartbeat_commands([self._jobs[key]], now_ns)
        if key in self._ended:
            # The broker has missed the job's result, or repeated the request before the result arrived.
            self.counts.repeated_requests += 1
            return [SendToBroker(self._ended[key])]
        if (kept := self._attempt_outliving_lease(request, now_ns)) is not None:
            # Reject the request, because an earlier attempt still runs this feed and a restart would miss messages.
            # That attempt's heartbeat makes the broker adopt it or stop it.
            reject = self._build_reject_message(key, work_pb2.WorkReject.NO_CAPACITY, (), wait_ns=0)
            return [*self._heartbeat_commands([self._jobs[kept]], now_ns), SendToBroker(reject)]
        slot = self._slots.free_slot_for_offer(request.slot_id, request.offer_sequence)
        reason, wait_ns = self._rejection_reason(request, slot, now_ns)
        if slot is None or reason is not None:
            self.counts.refused_requests += 1
            return [
                SendToBroker(
                    self._build_reject_message(
                        key, work_pb2.WorkReject.NO_CAPACITY if reason is None else reason, (), wait_ns=wait_ns
                    )
                )
            ]
        return self._start(key, request, slot, now_ns)

    def _attempt_outliving_lease(self, request: work_pb2.DataRequest, now_ns: int) -> JobKey | None:
        """Return an earlier attempt at the same feed that works and has outlived its lease."""
        key = self._newest.get(request.job_id)
        if key is None or (job := self._jobs.get(key)) is None or job.is_shadow:
            return None
        if job.notice and not self._may_be_behind(now_ns):
            return None
        return key if self._reports.lease_until_ns(job) <= now_ns < self._write_deadline_ns(job) else None

    def _start(self, key: JobKey, request: work_pb2.DataRequest, slot: WorkerSlot, now_ns: int) -> list[SlotCommand]:
        self._slots.take(slot, key)
        lease_ns = request.lease_ms * MILLISECOND_NS or LEASE_NS
        since_ns = now_ns
        if slot.is_realtime:
            since_ns = max(self._earliest_arrival_ns(now_ns), slot.first_offered_ns or 0)
        job = RunningJob(key, slot.slot_id, slot.offer_sequence, lease_ns, since_ns + lease_ns, since_ns, since_ns)
        self._reports.add(job)
        self._expiring[key] = job
        job.is_realtime = slot.is_realtime
        if slot.is_realtime:
            job.feed = feed_name(request.ticker, request.realtime.kind or TICK.name)
            job.is_shadow = request.realtime.is_shadow
            job.notice = FEED_STARTING
            job.is_confirmed = not self._names_leases
            if self._names_leases:
                self._reports.mark_due_now(job)
            job.request = request
            self._newest[key.job_id] = key
        asked = request.realtime
        job.logged = LoggedPosition(asked.resume_after_trade_id, asked.resume_after_time, asked.resume_until_time)
        self._jobs[key] = job
        self._attempts.setdefault(key.job_id, []).append(key)
        self.counts.started += 1
        return [StartJob(key, request)]

    def _earliest_arrival_ns(self, now_ns: int) -> int:
        """Note that the process runs. Return the earliest time at which a message that is read now may have arrived."""
        self._pauses.on_running(now_ns)
        pause = self._pauses.recent(now_ns, PAUSE_NS)
        return now_ns if pause is None else pause.start_ns

    def _rejection_reason(
        self, request: work_pb2.DataRequest, slot: WorkerSlot | None, now_ns: int
    ) -> tuple[work_pb2.WorkReject.Reason | None, int]:
        if self._shutdown is not None:
            return work_pb2.WorkReject.SHUTTING_DOWN, 0
        is_realtime = request.type in LIVE_TYPES
        if slot is None or slot.is_realtime != is_realtime:
            return work_pb2.WorkReject.NO_CAPACITY, 0
        if _exchange_of(request.ticker) != slot.exchange:
            return work_pb2.WorkReject.UNSUPPORTED_EXCHANGE, 0
        parked_ns = self._slots.suspension_remaining_ns(slot.exchange, now_ns)
        return (work_pb2.WorkReject.RATE_LIMITED, parked_ns) if parked_ns else (None, 0)

    def _on_ping(self, ping: work_pb2.BrokerPing, now_ns: int) -> list[SlotCommand]:
        is_restart = self._broker_epoch is not None and ping.broker_epoch != self._broker_epoch
        self._broker_epoch = ping.broker_epoch
        self._names_leases = ping.names_leases
        self._hands_over = ping.hands_over
        self._renews_many = ping.renews_many
        self._shares_leases = ping.shares_leases
        if not ping.shares_leases:
            self._reports.end_shared()
        self._unanswered_since_ns = None
        self._ended_for_standby.clear()
        if self._leaving is not None:
            self._leaving.unanswered_ns = None
        commands: list[SlotCommand] = []
        if ping.names_leases:
            self._unanswered.clear()
            if (job := self._jobs.get(JobKey(ping.renewed.job_id, ping.renewed.attempt))) is not None:
                self._renew_lease(job, min(ping.renewed.sent_at, now_ns), now_ns)
                commands += _set_in_use(job, is_in_use=not ping.renewed.is_unawaited)
        if ping.HasField("renewal"):
            commands += self._on_renewal(ping, now_ns)
        while self._unanswered:
            _, job = self._unanswered.popitem()
            # A manager before 0.4.0 does not name the message that it answers, so renew only from the previous
            # heartbeat.
            self._renew_lease(job, job.previous_heartbeat_ns, now_ns)
        if not is_restart:
            return commands
        self.counts.broker_restarts += 1
        self._slots.forget_offers()
        # Cancel the handovers and standbys, because the restarted manager does not know about them.
        kept: list[SlotCommand] = [Release(key) for key, job in self._jobs.items() if job.is_leaving]
        kept += [SetStandby(key) for key, job in self._standby_jobs.items() if job.standby]
        return [
            *commands,
            *kept,
            *self._heartbeat_commands(list(self._jobs.values()), now_ns),
            *self._due_offer_commands(now_ns, every_ns=OFFER_INTERVAL_NS),
        ]

    def _on_renewal(self, ping: work_pb2.BrokerPing, now_ns: int) -> list[SlotCommand]:
        commands: list[SlotCommand] = []
        unused = set(ping.unawaited_slots)
        renewal = ping.renewal
        sent_ns = min(renewal.sent_at, now_ns)
        for slot_id, offer_sequence in zip(renewal.slot_ids, renewal.offer_sequences, strict=False):
            if (job := self._job_in_slot(slot_id)) is not None and job.offer_sequence == offer_sequence:
                self._renew_lease(job, sent_ns, now_ns)
                commands += _set_in_use(job, is_in_use=slot_id not in unused)
        for job in filter(None, map(self._job_in_slot, ping.declined_slots)):
            self._reports.mark_due_now(job)
        self._reports.on_shared_answer(renewal.sequence)
        return commands

    def _job_in_slot(self, slot_id: int) -> RunningJob | None:
        slot = self._slots.get(slot_id)
        return None if slot is None or slot.job is None else self._jobs.get(slot.job)

    def _renew_lease(self, job: RunningJob, sent_ns: int, now_ns: int) -> None:
        if now_ns < self._write_deadline_ns(job):
            job.lease_until_ns = max(job.lease_until_ns, sent_ns + job.lease_ns)
            job.is_confirmed = True

    def _write_deadline_ns(self, job: RunningJob) -> int:
        """Return when writing stops. A feed outlives its lease, so that it does not depend on the manager."""
        return job.lease_until_ns if job.key in self._expiring else INT64_MAX

    def _on_control(self, control: work_pb2.IngestorControl, now_ns: int) -> list[SlotCommand]:
        action = control.action
        if action in (_Control.RELEASE, _Control.KEEP, _Control.TAKE_OVER, _Control.STANDBY):
            return self._on_handover(control)
        if action == _Control.AWAIT:
            job = self._jobs.get(JobKey(control.request_id, control.attempt))
            return [] if job is None else _set_in_use(job, is_in_use=True)
        if action == work_pb2.IngestorControl.CANCEL:
            return self._cancel(control.request_id)
        if action == work_pb2.IngestorControl.SHUTDOWN:
            return self.drain(now_ns, within_ns=None)
        if action == work_pb2.IngestorControl.HEARTBEAT:
            self._slots.forget_offers()
            return self._heartbeat_commands(list(self._jobs.values()), now_ns) + self._due_offer_commands(
                now_ns, every_ns=OFFER_INTERVAL_NS
            )
        for wanted in control.config.slots:
            self._slots.resize(ExchangeSlots(wanted.exchange, wanted.historical_slots, wanted.realtime_slots))
        limits = [SetRateLimit(limit.host, limit.weight_per_minute) for limit in control.config.rate_limits]
        return [*limits, *self._due_offer_commands(now_ns, every_ns=OFFER_INTERVAL_NS)]

    def _cancel(self, job_id: str, *, attempt_max: int = 0) -> list[SlotCommand]:
        keys = [key for key in self._attempts.get(job_id, ()) if key.attempt <= (attempt_max or key.attempt)]
        return [CancelJob(key, ErrorCode.CANCELLED) for key in keys]

    def _finish_job(self, key: JobKey, message: Message, now_ns: int) -> list[SlotCommand]:
        if key not in self._jobs:
            return []
        self._remember_ended_job(key, message)
        self._remove(key)
        return [
            SendToBroker(message),
            *self._due_offer_commands(now_ns, every_ns=OFFER_INTERVAL_NS),
            *self._advance_shutdown(now_ns),
        ]

    def _remove(self, key: JobKey) -> None:
        job = self._jobs.pop(key)
        self._attempts[key.job_id].remove(key)
        if not self._attempts[key.job_id]:
            del self._attempts[key.job_id]
        self._slots.release(job.slot_id)
        self._reports.remove(job)
        self._expiring.pop(key, None)
        self._standby_jobs.pop(key, None)
        self._unanswered.pop(key, None)
        if self._newest.get(key.job_id) == key:
            del self._newest[key.job_id]

    def _remember_ended_job(self, key: JobKey, message: Message) -> None:
        self._ended[key] = message
        if len(self._ended) > _ENDED_JOBS_MAX:
            del self._ended[next(iter(self._ended))]

    def _stop_jobs_without_lease(self, now_ns: int) -> list[SlotCommand]:
        """Stop the fetches whose lease could not be renewed, and the feeds whose lease was never confirmed."""
        lost = [key for key, job in self._expiring.items() if now_ns >= job.lease_until_ns]
        self._expiring = {key: job for key, job in self._expiring.items() if not (job.is_realtime and job.is_confirmed)}
        for key in lost:
            self.counts.leases_lost += 1
            self._remove(key)
        return [CancelJob(key, ErrorCode.LEASE_LOST) for key in lost]

    def _due_reports(self, now_ns: int) -> list[SlotCommand]:
        sender = work_pb2.LeaseRenewal(
            ingestor_id=self._ingestor_id, ingestor_epoch=self._ingestor_epoch, sent_at=now_ns
        )
        renewals = self._reports.renew_shared(sender) if self._shares_leases else []
        steady: list[RunningJob] = []
        others: list[RunningJob] = []
        heartbeats_max = _UNANSWERED_AT_ONCE if self._is_broker_silent(now_ns) else _HEARTBEATS_AT_ONCE
        for job in self._reports.due(now_ns):
            (steady if self._renews_many and job.is_steady else others).append(job)
            if len(others) == heartbeats_max:
                break
        renewals += build_lease_renewals(steady, sender)
        self._reports.sent(steady, now_ns)
        if renewals:
            self._mark_awaiting_answer(now_ns)
        return [*map(SendToBroker, renewals), *self._heartbeat_commands(others, now_ns)]

    def _heartbeat_commands(self, jobs: Sequence[RunningJob], now_ns: int) -> list[SlotCommand]:
        commands: list[SlotCommand] = []
        for job in jobs:
            heartbeat = build_heartbeat(job, now_ns)
            heartbeat.may_stay = job.is_leaving and self._leaving is not None and self._leaving.may_stay
            if job.is_realtime and (slot := self._slots.get(job.slot_id)) is not None:
                heartbeat.slot.CopyFrom(self._offer(slot))
            self._unanswered[job.key] = job
            commands.append(SendToBroker(heartbeat))
        self._reports.sent(jobs, now_ns)
        if jobs:
            self._mark_awaiting_answer(now_ns)
        return commands

    def _is_broker_silent(self, now_ns: int) -> bool:
        return self._unanswered_since_ns is not None and now_ns - self._unanswered_since_ns >= _BROKER_SILENT_NS

    def _mark_awaiting_answer(self, now_ns: int) -> None:
        if self._unanswered_since_ns is None:
            self._unanswered_since_ns = now_ns

    def _due_offer_commands(self, now_ns: int, *, every_ns: int) -> list[SlotCommand]:
        if self._shutdown is not None:
            return []
        return [SendToBroker(self._offer(slot)) for slot in self._slots.due_offers(now_ns, every_ns=every_ns)]

    def _offer(self, slot: WorkerSlot) -> work_pb2.WorkerReady:
        return work_pb2.WorkerReady(
            exchange=slot.exchange,
            slot_type=slot.slot_type,
            takes_over=slot.is_realtime,
            ingestor_id=self._ingestor_id,
            ingestor_epoch=self._ingestor_epoch,
            slot_id=slot.slot_id,
            offer_sequence=slot.offer_sequence,
            slot_count=self._slots.count_slots_in_group(slot),
        )

    def _build_reject_message(
        self, key: JobKey, reason: work_pb2.WorkReject.Reason, covered: Iterable[Range], *, wait_ns: int
    ) -> work_pb2.WorkReject:
        return work_pb2.WorkReject(
            job_id=key.job_id,
            attempt=key.attempt,
            reason=reason,
            retry_after_ms=min(-(-wait_ns // MILLISECOND_NS), 2**32 - 1),
            covered=to_wire(covered),
        )

    def _advance_shutdown(self, now_ns: int) -> list[SlotCommand]:
        drain = self._shutdown
        if drain is None:
            return []
        commands: list[SlotCommand] = []
        if drain.until_ns is not None and now_ns >= drain.until_ns:
            drain.until_ns = None
            for key, job in [one for one in self._jobs.items() if not one[1].is_leaving]:
                self._remove(key)
                reject = self._build_reject_message(key, work_pb2.WorkReject.SHUTTING_DOWN, job.covered, wait_ns=0)
                commands += [CancelJob(key, ErrorCode.UNAVAILABLE), SendToBroker(reject)]
        return commands if self._jobs else [*commands, Exit()]


def _set_in_use(job: RunningJob, *, is_in_use: bool) -> list[SlotCommand]:
    if job.is_in_use == is_in_use:
        return []
    job.is_in_use = is_in_use
    return [SetInUse(job.key, is_in_use)]


def _resume_request(
    request: work_pb2.DataRequest, logged: LoggedPosition, cut: work_pb2.FeedCut
) -> work_pb2.DataRequest:
    """Return the request with which an attempt restarts from its own cut."""
    again = copy(request)
    again.realtime.CopyFrom(work_pb2.RealtimeParams(kind=request.realtime.kind, cut=cut))
    if logged.trade_id:
        again.realtime.resume_after_trade_id = logged.trade_id
        again.realtime.resume_after_time = logged.time_ns
        again.realtime.resume_until_time = logged.until_ns
    return again


def _exchange_of(ticker: str) -> str:
    """Return the exchange of a ticker, or of a bare exchange name (symbol jobs)."""
    return ticker.rpartition(".")[2]


def _is_urgent(job: RunningJob, notice: str) -> bool:
    """Return whether a feed's new notice says that it works again, or is among the first to name a fault."""
    if not notice:
        return True
    return not is_startup_status(notice) and (job.faults_reported < _URGENT_FAULTS or is_startup_status(job.notice))
