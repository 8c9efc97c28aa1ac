"""The job table: every unfinished job with its requests, from CHECKING to its end."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from relay.access.owners import extract_owner_tag
from relay.manager.engine.broker import Broker
from relay.manager.engine.commands import AddJob, AddRequest, Command, EndJob, PublishOutcome, SaveJob, SendWork
from relay.manager.engine.evidence import JobDecision, JobEvidence, beginning, decide_job_action
from relay.manager.engine.model import HistoryRequest, Job, JobKind, JobState
from relay.manager.engine.requests import RequestRules, new_history_job
from relay.manager.fetches.engine.lookup_schedule import LookupSchedule
from relay.manager.fetches.engine.outcomes import build_outcome
from relay.manager.fetches.engine.progress import AttemptReport, unfetched_ns
from relay.manager.fetches.engine.refetch import next_refetch
from relay.manager.fetches.engine.unknown_ranges import UnknownRanges
from relay.manager.fetches.engine.waits import describe_attempt, describe_wait
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, from_wire, intersect, subtract, union
from relay.protocol.backoff import backoff_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.fetches import FetchPriority
from relay.protocol.v1 import market_pb2, work_pb2

__all__ = ["JobRules", "JobTable"]

_LOST = "the event log no longer holds records that it acknowledged; check whether its data was deleted"


@dataclass(frozen=True, slots=True)
class JobRules:
    """The retry limits and timeouts of fetch jobs.

    Attributes:
        refusals_max: this many rejections by ingestors do not count as attempts.
        closing_grace_ns: how long a job whose last attempt has failed waits for that attempt's last batch to be stored.
    """

    attempts_max: int = 3
    refusals_max: int = 5
    closing_grace_ns: int = 60 * SECOND_NS
    deadline_ns: int = 900 * SECOND_NS
    backoff_ns: int = SECOND_NS
    backoff_max_ns: int = 30 * SECOND_NS
    requests: RequestRules = field(default_factory=RequestRules)


_LONG_REQUESTS_MAX = 1_000
_PROMPT_JOBS_MAX = 8
"""With more jobs, those that no client waits for are read only together, in the periodic read of all jobs."""
_STORE_NS_PER_TRADE = 10_000
_CHECK_NS_PER_JOB = 10_000
"""The interval between deadline checks grows by this much for each job, because a check visits all jobs."""


class JobTable:
    """The unfinished jobs and their requests. Slots are left to the broker."""

    def __init__(self, broker: Broker, rules: JobRules) -> None:
        self._broker = broker
        self._rules = rules
        self._jobs: dict[str, Job] = {}
        self._by_key: dict[object, str] = {}
        self._requests: dict[str, list[HistoryRequest]] = {}
        self._checked_ns = 0
        self._by_request: dict[str, HistoryRequest] = {}
        self._lookups = LookupSchedule()
        self._unknown = UnknownRanges()
        self.reports: dict[str, AttemptReport] = {}
        """By job, what its latest attempt has reported."""
        self.long_requests: deque[Job] = deque(maxlen=_LONG_REQUESTS_MAX)
        """The new jobs of long requests for past rows. The recordings take them, and leave their time to them."""

    @property
    def jobs(self) -> Mapping[str, Job]:
        """Unfinished jobs by id."""
        return self._jobs

    @property
    def refetch_count(self) -> int:
        """How many of the unfinished jobs are refetches; may be read from any thread."""
        return sum(job.is_refetch for job in list(self._jobs.values()))

    @property
    def request_ids(self) -> Iterable[str]:
        """The ids of the requests that are still running."""
        return self._by_request.keys()

    def find_request(self, request_id: str) -> HistoryRequest | None:
        """Return a request that still runs."""
        return self._by_request.get(request_id)

    def requests_of(self, job_id: str) -> list[HistoryRequest]:
        """Return the requests that a job answers."""
        return self._requests.get(job_id, [])

    def owners_of(self, job: Job) -> set[str]:
        """Return the id tags of the users who want a job. The empty tag stands for the platform itself."""
        ids = [request.request_id for request in self.requests_of(job.job_id)]
        return set(map(extract_owner_tag, ids or [job.client_id]))

    def is_visible(self, job: Job, owner_mark: str | None) -> bool:
        """Return whether a user may see a job. The empty tag sees all, and None only the jobs without an owner."""
        if owner_mark is None:
            return self.owners_of(job) == {""}
        return not owner_mark or owner_mark in self.owners_of(job)

    def status_text(self, job: Job, owner_mark: str | None, *, now_ns: int) -> str:
        """Return what a job waits for, or why it is slow, as the user with this tag may know it."""
        if job.state is JobState.DISPATCHED:
            return describe_attempt(self.reports[job.job_id])
        is_visible = partial(self.is_visible, owner_mark=owner_mark)
        return describe_wait(job, self._jobs, self._broker, is_visible=is_visible, now_ns=now_ns)

    def exchange_fetch(self, kind: JobKind, exchange: str) -> Job | None:
        """Return the unfinished fetch of an exchange's symbols or statistics."""
        key = Job("", kind, exchange, exchange, 0).deduplication_key
        return self._jobs.get(self._by_key.get(key, ""))

    def exchange_fetch_status(self, kind: JobKind, exchange: str, *, now_ns: int) -> str:
        """Return the status text of :meth:`exchange_fetch`, which any user may read; empty if there is none."""
        job = self.exchange_fetch(kind, exchange)
        return "" if job is None else self.status_text(job, None, now_ns=now_ns)

    def restore(self, jobs: Iterable[Job], requests: Iterable[HistoryRequest], *, now_ns: int) -> None:
        """Restore the stored jobs. Running attempts get a new lease, and waiting jobs are queued again."""
        for request in requests:
            self._requests.setdefault(request.job_id, []).append(request)
            self._by_request[request.request_id] = request
        for stored in sorted(jobs, key=lambda j: j.created_ns):
            job = self._clamp_waits_to_clock(stored, now_ns)
            self._add(job)
            if job.state is JobState.DISPATCHED and job.assignment is not None:
                self._broker.restore(job.job_id, job.attempt, job.assignment, now_ns=now_ns, priority=job.priority)
                self.reports[job.job_id] = AttemptReport(now_ns, unfetched_ns(job), now_ns)
            elif job.state is JobState.QUEUED:
                self._enqueue(job)
        self.mark_all_for_lookup()

    def move_deadlines(self, step_ns: int, *, now_ns: int) -> list[Command]:
        """After a step of the clock, give each job the time that it had left."""
        commands: list[Command] = []
        for job in tuple(self._jobs.values()):
            if job.deadline_ns is None:
                continue
            deadline_ns = job.deadline_ns + step_ns
            if job.state is JobState.CHECKING and job.not_before_ns > now_ns:
                # Do not shift the deadline of a job that waits for bars to become final. That depends on the exchange's
                # clock, which has not been set.
                deadline_ns = job.not_before_ns + self._rules.deadline_ns
            commands.append(self.save(replace(job, deadline_ns=deadline_ns)))
        return commands

    def submit(self, request: HistoryRequest, *, now_ns: int) -> list[Command]:
        """Attach a new request to the running job that fetches the same, or to a new one."""
        job = new_history_job(request, rules=self._rules.requests, now_ns=now_ns)
        running = self._by_key.get(job.deduplication_key)
        if running is not None:
            request = replace(request, job_id=running)
        self._requests.setdefault(request.job_id, []).append(request)
        self._by_request[request.request_id] = request
        if running is not None:
            return [AddRequest(request)]
        self._add(job)
        if job.state is JobState.QUEUED:
            self._enqueue(job)
        if job.kind is JobKind.PAST and job.priority is FetchPriority.LONG_REQUEST:
            self.long_requests.append(job)
        self.mark(job.job_id, is_urgent=True)
        return [AddJob(job), AddRequest(request)]

    def start_exchange_fetch(self, kind: JobKind, exchange: str, *, job_id: str, now_ns: int) -> list[Command]:
        """Fetch the symbols or the statistics of an exchange, unless that runs already."""
        job = Job(
            job_id=job_id,
            kind=kind,
            ticker=exchange,
            exchange=exchange,
            created_ns=now_ns,
            state=JobState.QUEUED,
            deadline_ns=now_ns + self._rules.deadline_ns,
        )
        if job.deduplication_key in self._by_key:
            return []
        self._add(job)
        self._enqueue(job)
        return [AddJob(job)]

    def schedule_refetch(self, job: Job) -> list[Command]:
        """Add a refetch, unless the same one is waiting. It is checked against the tables when it is due."""
        if job.deduplication_key in self._by_key:
            return []
        job = replace(job, deadline_ns=job.not_before_ns + self._rules.deadline_ns)
        self._add(job)
        return [AddJob(job)]

    def mark(self, job_id: str, *, is_urgent: bool = False) -> None:
        """Schedule a table read for a job. An urgent one, after a change of the job's state, runs at once."""
        job = self._jobs.get(job_id)
        if job is None or job.ends_on_completion:
            return
        if not job.is_refetch or len(self._jobs) <= _PROMPT_JOBS_MAX:
            self._lookups.mark(job_id, is_urgent=is_urgent)

    def mark_all_for_lookup(self) -> None:
        """Schedule a table read for every unfinished job."""
        for job in self._jobs.values():
            if not job.ends_on_completion:
                self._lookups.mark(job.job_id, is_urgent=False)

    def waits_for_coverage(self, *, delivered_before_ns: int) -> bool:
        """Return whether an attempt that was delivered before a time has not been seen in the tables yet."""
        return any(0 < job.delivered_ns < delivered_before_ns for job in self._jobs.values())

    def take_marked(self, *, now_ns: int) -> list[Job]:
        """Return the jobs whose scheduled table read is due, and unschedule them."""
        return self._lookups.take(self._jobs, now_ns=now_ns)

    def save(self, job: Job) -> SaveJob:
        """Replace a job's state, and return the command that stores it."""
        self._jobs[job.job_id] = job
        return SaveJob(job)

    def dispatched(self, job: Job, *, now_ns: int) -> SaveJob:
        """Record the start of an attempt. Its wait for a slot does not count against its deadline."""
        self.reports[job.job_id] = AttemptReport(now_ns, unfetched_ns(job), now_ns)
        return self.save(self._with_new_deadline(job, now_ns))

    def record_heartbeat(self, job: Job, heartbeat: work_pb2.WorkHeartbeat, *, now_ns: int) -> list[Command]:
        """Record an attempt's report. Rows and downloads renew its deadline, and a wait postpones it."""
        report = self.reports[job.job_id]
        has_downloaded = heartbeat.downloaded_bytes > report.downloaded_bytes
        waited_ns = now_ns - report.heard_ns if heartbeat.waits_for else 0
        report.heard_ns = now_ns
        report.notice = heartbeat.notice[:500]
        report.waits_for = heartbeat.waits_for[:200]
        report.downloaded_bytes = heartbeat.downloaded_bytes
        covered = from_wire(heartbeat.covered)
        if progress := self.record_progress(job, rows=heartbeat.progress_rows, covered=covered, now_ns=now_ns):
            return progress
        if has_downloaded:
            return [self.save(self._with_new_deadline(job, now_ns))]
        if waited_ns > 0 and job.deadline_ns and job.kind is not JobKind.RUNNING_BAR:
            return [self.save(replace(job, deadline_ns=job.deadline_ns + waited_ns))]
        return []

    def record_progress(self, job: Job, *, rows: int, covered: Iterable[Range], now_ns: int) -> list[Command]:
        """Record an attempt's progress, so that logged ranges are not fetched again, and extend the deadline."""
        logged = tuple(intersect(job.fetch, union((*job.logged, *covered))))
        if rows <= job.progress_rows and logged == job.logged:
            return []
        deadline_ns = now_ns + self._rules.deadline_ns
        return [
            self.save(replace(job, logged=logged, progress_rows=max(rows, job.progress_rows), deadline_ns=deadline_ns))
        ]

    def delivered(
        self,
        job: Job,
        *,
        rows: int = 0,
        notice: str = "",
        bar: market_pb2.OHLC | None = None,
        file_count: int = 0,
        now_ns: int,
    ) -> list[Command]:
        """Record that an attempt has logged everything. The deadline is suspended while the history job stores it."""
        if job.ends_on_completion:
            job = replace(job, progress_rows=rows, error_message=notice[:500])
            evidence = JobEvidence(job.job_id, job.attempt, (), bars=rows, bar=bar, file_count=file_count)
            return self._end(job, evidence, now_ns=now_ns)
        self.mark(job.job_id, is_urgent=True)
        if job.kind is JobKind.PAST:
            # The Spark job ``past`` stores these rows. The history job's progress cannot show their loss, so they keep
            # a deadline.
            due_ns = now_ns + self._rules.deadline_ns + rows * _STORE_NS_PER_TRADE
            return [self.save(replace(job, state=JobState.DELIVERED, deadline_ns=due_ns, assignment=None))]
        delivered = replace(job, state=JobState.DELIVERED, delivered_ns=now_ns, deadline_ns=None, assignment=None)
        return [self.save(delivered)]

    def record_final_failure(self, job: Job, *, code: str, text: str, now_ns: int) -> list[Command]:
        """Record the failure of a job's final attempt. The job ends once that attempt's last batch is stored."""
        if job.ends_on_completion:
            job = replace(job, error_code=code, error_message=text)
            return self._end(job, JobEvidence(job.job_id, job.attempt, ()), now_ns=now_ns)
        self.mark(job.job_id, is_urgent=True)
        grace_ns = now_ns + self._rules.closing_grace_ns
        deadline_ns = grace_ns if job.deadline_ns is None else min(job.deadline_ns, grace_ns)
        failed = replace(
            job,
            state=JobState.DELIVERED,
            assignment=None,
            error_code=code,
            error_message=text,
            deadline_ns=deadline_ns,
        )
        return [self.save(failed)]

    def retry_or_end(
        self,
        job: Job,
        *,
        code: str,
        text: str,
        now_ns: int,
        is_counted: bool = True,
        is_reported: bool = False,
        keeps_reason: bool = False,
    ) -> list[Command]:
        """Queue a job for another attempt, or end it if it has had too many.

        Args:
            is_counted: False when the attempt shall not count.
            is_reported: the ingestor reported the failure. The next attempt then has a back-off, and the job does not
                end before the attempt's last batch is stored.
            keeps_reason: keep the error on the queued job, so that the failed attempt's stored last batch does not end
                it.
        """
        counted = job.attempts_counted - (0 if is_counted else 1)
        if counted >= self._rules.attempts_max:
            end = self.record_final_failure if is_reported else self.close
            text = f"{counted} attempts failed, the last one by {code}: {text}"
            return end(job, code=ErrorCode.ATTEMPTS_EXHAUSTED, text=text, now_ns=now_ns)
        delay_ns = backoff_ns(self._rules.backoff_ns, counted - 1, max_ns=self._rules.backoff_max_ns)
        waiting = replace(
            job,
            state=JobState.QUEUED,
            attempts_counted=counted,
            not_before_ns=now_ns + delay_ns if is_reported else 0,
            deadline_ns=job.deadline_ns or now_ns + self._rules.deadline_ns,
            delivered_ns=0,
            assignment=None,
            error_code=code if keeps_reason else "",
            error_message=text if keeps_reason else "",
        )
        self._enqueue(waiting)
        self.mark(job.job_id, is_urgent=True)
        return [self.save(waiting)]

    def requeue_rejected(self, job: Job, *, code: str, is_counted: bool, is_ban: bool, now_ns: int) -> list[Command]:
        """Requeue a job that an ingestor has rejected. After several refusals, each counts as an attempt."""
        refusals = job.refusals + (0 if is_ban else 1)
        return self.retry_or_end(
            replace(job, refusals=refusals),
            code=code,
            text="an ingestor rejected it",
            now_ns=now_ns,
            is_counted=is_counted or refusals > self._rules.refusals_max,
        )

    def evaluate(self, evidence: JobEvidence, *, now_ns: int) -> list[Command]:
        """End, retry or keep a job, according to the evidence from the tables."""
        job = self._jobs.get(evidence.job_id)
        if job is None:
            return []
        if evidence.last is not None and evidence.last.attempt != job.attempt:
            evidence = replace(evidence, last=None)
        if job.closing and not evidence.is_closing:
            self.mark(job.job_id, is_urgent=True)
            return []
        verdict = decide_job_action(job, evidence, attempts_max=self._rules.attempts_max)
        if verdict is JobDecision.END:
            ended = self._end(job, evidence, now_ns=now_ns)
            return [*ended, *self._start_older_deadlines(job, now_ns=now_ns), *self._share_stored(job, evidence)]
        return [] if verdict is JobDecision.WAIT else self._fetch_rest(job, evidence, verdict, now_ns=now_ns)

    def _fetch_rest(self, job: Job, evidence: JobEvidence, verdict: JobDecision, *, now_ns: int) -> list[Command]:
        if (refusal := self._unknown.refusal(job, evidence, now_ns=now_ns)) is not None:
            return self.close(job, code=refusal[0], text=refusal[1], now_ns=now_ns)
        piece = beginning(job, evidence.covered)
        seen = replace(
            job, stored=evidence.covered, logged=(), resume_ns=piece.end_ns, bars_before=evidence.bars_before
        )
        last = evidence.last
        if verdict is JobDecision.LOST:
            return self.retry_or_end(seen, code=ErrorCode.STORAGE, text=_LOST, now_ns=now_ns, keeps_reason=True)
        return self.retry_or_end(
            seen,
            code=last.error_code if last else "",
            text=last.error_message if last else "",
            now_ns=now_ns,
            is_reported=last is not None,
        )

    def check_deadlines(self, now_ns: int) -> list[Command]:
        """Close the jobs whose time is over."""
        if self._checked_ns < now_ns < self._checked_ns + (len(self._jobs) - 1) * _CHECK_NS_PER_JOB:
            return []
        self._checked_ns = now_ns
        # A waiting job's deadline is renewed halfway, so that a moment without a running fetch does not end it.
        soon_ns = now_ns + self._rules.deadline_ns // 2
        ending = [j for j in self._jobs.values() if not j.closing and j.deadline_ns and j.deadline_ns <= soon_ns]
        held = {job.job_id for job in ending if self._is_held_back(job, now_ns)}
        commands: list[Command] = []
        for job in ending:
            if job.job_id in held:
                commands.append(self.save(self._with_new_deadline(job, now_ns)))
            elif job.deadline_ns and job.deadline_ns <= now_ns:
                commands += self._time_out(job, now_ns)
        return commands

    def _is_held_back(self, job: Job, now_ns: int) -> bool:
        """Return whether a job waits for other fetches or for the end of a ban."""
        if job.state is not JobState.QUEUED or job.kind is JobKind.RUNNING_BAR:
            return False
        is_banned = self._broker.slots.banned_until_ns(job.exchange) > now_ns
        return is_banned or bool(self._broker.running_fetches(job.exchange))

    def _with_new_deadline(self, job: Job, now_ns: int) -> Job:
        # A running bar keeps its deadline, because nobody needs a late one.
        return job if job.kind is JobKind.RUNNING_BAR else replace(job, deadline_ns=now_ns + self._rules.deadline_ns)

    def _time_out(self, job: Job, now_ns: int) -> list[Command]:
        status = self.status_text(job, None, now_ns=now_ns)
        cause = f" ({status})" if status else ""
        advice = "" if job.ends_on_completion else "; submit the missing ranges again"
        text = job.error_message or f"no progress before the deadline{cause}{advice}"
        return self.close(job, code=job.error_code or ErrorCode.DEADLINE, text=text, now_ns=now_ns)

    def refuse(self, tickers: frozenset[str], *, text: str, now_ns: int) -> list[Command]:
        """Close the jobs of tickers that must not be fetched; their requests end with what is stored."""
        refused = [job for job in self._jobs.values() if job.ticker in tickers and not job.closing] if tickers else []
        return [c for job in refused for c in self.close(job, code=ErrorCode.NO_DATA, text=text, now_ns=now_ns)]

    def close(self, job: Job, *, code: str, text: str, now_ns: int) -> list[Command]:
        """Stop further attempts. The next table read ends the job with whatever is stored."""
        cancel = self._withdraw_and_cancel(job, now_ns=now_ns)
        self._stop_sharing(job)
        closing = replace(
            job, state=JobState.DELIVERED, closing=True, error_code=code, error_message=text, assignment=None
        )
        if job.ends_on_completion:
            return [*cancel, *self._end(closing, JobEvidence(job.job_id, job.attempt, ()), now_ns=now_ns)]
        self.mark(job.job_id, is_urgent=True)
        return [self.save(closing), *cancel]

    def _end(self, job: Job, evidence: JobEvidence, *, now_ns: int) -> list[Command]:
        cancel = self._withdraw_and_cancel(job, now_ns=now_ns)
        del self._jobs[job.job_id]
        self._stop_sharing(job)
        self._lookups.forget(job.job_id)
        self.reports.pop(job.job_id, None)
        self._unknown.note(job, evidence, now_ns=now_ns)
        requests = self._requests.pop(job.job_id, [])
        for request in requests:
            del self._by_request[request.request_id]
        outcomes = tuple(build_outcome(job, request, evidence, now_ns=now_ns) for request in requests)
        # Programs poll for running bars and never need an old answer, so those jobs are deleted at the next pruning.
        ended_ns = 0 if job.kind is JobKind.RUNNING_BAR else now_ns
        ended = EndJob(replace(job, state=JobState.ENDED, assignment=None), outcomes, ended_ns, evidence)
        # The refetch is committed together with the job's end, so that a restart cannot lose it.
        refetch = next_refetch(job, evidence, now_ns=now_ns)
        return [ended, *(self.schedule_refetch(refetch) if refetch else ()), *cancel, *map(PublishOutcome, outcomes)]

    def _start_older_deadlines(self, ended: Job, *, now_ns: int) -> list[Command]:
        """Start the timeout of each job that finished writing to the log earlier than ``ended`` did.

        The history job has stored the later job's rows, so it should have stored theirs too.
        """
        if not ended.delivered_ns or ended.closing:
            return []
        older = [
            j
            for j in self._jobs.values()
            if j.state is JobState.DELIVERED and j.deadline_ns is None and j.delivered_ns < ended.delivered_ns
        ]
        return [self.save(replace(j, deadline_ns=now_ns + self._rules.deadline_ns)) for j in older]

    def _share_stored(self, ended: Job, evidence: JobEvidence) -> list[Command]:
        """Tell the waiting fetches of a series what a request has stored, because it may have overtaken them."""
        if ended.is_refetch or ended.ends_on_completion:
            return []
        settled = [part for span in evidence.covered for part in subtract(span, evidence.provisional)]
        commands: list[Command] = []
        for job in [one for one in self._jobs.values() if one.ticker == ended.ticker and one.kind is ended.kind]:
            is_same = (job.data_kind, job.period_seconds) == (ended.data_kind, ended.period_seconds)
            may_skip = job.state is JobState.QUEUED and not job.refresh and job.limit is None
            if is_same and may_skip and (shared := intersect(job.fetch, settled)):
                commands.append(self.save(replace(job, stored=tuple(union((*job.stored, *shared))))))
        return commands

    def _withdraw_and_cancel(self, job: Job, *, now_ns: int) -> list[Command]:
        lease = self._broker.withdraw(job.job_id, now_ns=now_ns)
        if lease is None or not lease.route:
            return []
        cancel = work_pb2.IngestorControl(action=work_pb2.IngestorControl.CANCEL, request_id=job.job_id)
        return [SendWork(lease.route, cancel)]

    def _clamp_waits_to_clock(self, job: Job, now_ns: int) -> Job:
        """Shorten the waits of a job that was stored before the clock was set back."""
        if job.created_ns > now_ns:
            wait_ns = max(0, job.not_before_ns - job.created_ns)
            job = replace(job, not_before_ns=min(job.not_before_ns, now_ns + wait_ns))
            if job.deadline_ns and job.state is not JobState.DELIVERED:
                job = replace(job, deadline_ns=min(job.deadline_ns, now_ns + wait_ns + self._rules.deadline_ns))
        if job.state is JobState.QUEUED:
            return replace(job, not_before_ns=min(job.not_before_ns, now_ns + self._rules.backoff_max_ns))
        return job

    def _add(self, job: Job) -> None:
        self._jobs[job.job_id] = job
        if not job.closing:
            self._by_key[job.deduplication_key] = job.job_id

    def _stop_sharing(self, job: Job) -> None:
        """Stop later identical requests from joining this job."""
        if self._by_key.get(job.deduplication_key) == job.job_id:
            del self._by_key[job.deduplication_key]

    def _enqueue(self, job: Job) -> None:
        self._broker.enqueue(
            job.job_id,
            attempt=job.attempt + 1,
            exchange=job.exchange,
            slot_type=work_pb2.WorkerReady.HISTORICAL,
            # With keys, the queue is fair between users, however many clients each has.
            client_id=extract_owner_tag(job.client_id) or job.client_id,
            created_ns=job.created_ns,
            not_before_ns=job.not_before_ns,
            priority=job.priority,
        )
