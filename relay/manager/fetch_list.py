"""Lists and cancels the unfinished fetches (spec 0007). No I/O."""

from __future__ import annotations

from relay.access.owners import extract_owner_tag
from relay.manager.engine.commands import Command, SendReply
from relay.manager.engine.model import Job, JobState, Route
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.fetches.engine.progress import seconds_left, unfetched_ns
from relay.manager.fetches.engine.waits import fetched_kind
from relay.manager.recordings.engine.backfills import Backfill
from relay.manager.recordings.recorder import Recorder
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.fetches import FETCHES_AT_ONCE, short_id
from relay.protocol.recordings import FROM_SETTINGS
from relay.protocol.v1.fetch_pb2 import FetchReply, FetchRequest, FetchState
from relay.protocol.v1.request_pb2 import SubmitResponse

__all__ = ["FetchList"]

_CANCELLED = "the fetch was cancelled; what it has stored is kept"
_REQUEST_IDS_MAX = 10
_STATES = {JobState.DISPATCHED: FetchState.RUNNING, JobState.DELIVERED: FetchState.STORING}


class FetchList:
    """The fetches as users see them: each back-fill of a recording as a whole, and every other job by itself."""

    def __init__(self, table: JobTable, recorder: Recorder) -> None:
        self._table = table
        self._recorder = recorder

    def handle(self, request: FetchRequest, routing: Route, *, now_ns: int) -> list[Command]:
        """Return the commands for one request, with one reply."""
        if fault := _fault_of(request):
            code = ErrorCode.INVALID_REQUEST
            return [
                SendReply(routing, SubmitResponse(status=SubmitResponse.INVALID, error_code=code, error_message=fault))
            ]
        fetches = self._visible_fetches(request.owner_mark, now_ns)
        reply = FetchReply(action=request.action)
        if request.action == FetchRequest.CANCEL:
            named = [fetches[one] for one in dict.fromkeys(request.fetch_ids) if one in fetches]
            return [*self._cancel(named, request.owner_mark, reply, now_ns), SendReply(routing, reply)]
        ids = sorted(one for one in fetches if one > request.after_id)
        reply.has_more = len(ids) > FETCHES_AT_ONCE
        reply.fetches.extend(self._state_of(fetches[one], request.owner_mark, now_ns) for one in ids[:FETCHES_AT_ONCE])
        return [SendReply(routing, reply)]

    def _visible_fetches(self, owner_mark: str, now_ns: int) -> dict[str, Job | Backfill]:
        jobs = [job for job in self._table.jobs.values() if _is_active(job, now_ns)]
        backfills = self._recorder.backfills(jobs, owner_mark)
        fetches: dict[str, Job | Backfill] = {one.fetch_id: one for one in backfills}
        included = {job.job_id for one in backfills for job in one.jobs}
        for job in jobs:
            if job.job_id not in included and self._table.is_visible(job, owner_mark):
                fetches[job.job_id] = job
        return fetches

    def _cancel(self, fetches: list[Job | Backfill], owner_mark: str, reply: FetchReply, now_ns: int) -> list[Command]:
        allowed = []
        for fetch in fetches:
            if refusal := self._refusal_of(fetch, owner_mark):
                reply.refusals.append(refusal)
            else:
                reply.fetches.append(self._state_of(fetch, owner_mark, now_ns))
                allowed.append(fetch)
        commands: list[Command] = []
        for job in (one for one in allowed if isinstance(one, Job)):
            commands += self._table.close(job, code=ErrorCode.CANCELLED, text=_CANCELLED, now_ns=now_ns)
        if backfills := [one for one in allowed if isinstance(one, Backfill)]:
            commands += self._recorder.cancel_backfills(backfills, now_ns=now_ns)
        return commands

    def _refusal_of(self, fetch: Job | Backfill, owner_mark: str) -> str:
        if isinstance(fetch, Backfill):
            recording = fetch.entry.recording
            if recording.owner_mark == FROM_SETTINGS:
                return f"{recording.name} is in the setting recordings; remove its since there, and restart"
            if fetch.may_have_ended:
                return f"the back-fill of {recording.name} may have ended; repeat this once the tables have been read"
        elif owner_mark and self._table.owners_of(fetch) != {owner_mark}:
            return f"another user waits for the fetch {short_id(fetch.job_id)} too; ask an administrator"
        return ""

    def _state_of(self, fetch: Job | Backfill, owner_mark: str, now_ns: int) -> FetchState:
        if isinstance(fetch, Job):
            return self._job_state(fetch, owner_mark, now_ns)
        state = fetch.state(now_ns)
        if fetch.jobs:
            job = min(fetch.jobs, key=lambda one: (one.state is not JobState.DISPATCHED, one.created_ns))
            state.state = _STATES.get(job.state, FetchState.WAITING)
            state.reason = self._table.status_text(job, owner_mark, now_ns=now_ns)
            if state.reason and job.state is JobState.DISPATCHED:
                # An attempt's figures are those of its own range, and not of the whole back-fill.
                state.reason = f"{job.ticker} on {format_ns(job.fetch.start_ns)[:10]}: {state.reason}"
        return state

    def _job_state(self, job: Job, owner_mark: str, now_ns: int) -> FetchState:
        request_ids = [request.request_id for request in self._table.requests_of(job.job_id)]
        state = FetchState(
            fetch_id=job.job_id,
            purpose=FetchState.REPAIR if job.is_repair else FetchState.UPDATE,
            name=job.ticker,
            kind=fetched_kind(job),
            period_seconds=job.period_seconds,
            start=job.fetch.start_ns,
            end=job.fetch.end_ns,
            state=_STATES.get(job.state, FetchState.WAITING),
            reason=self._table.status_text(job, owner_mark, now_ns=now_ns),
            created_at=job.created_ns,
            request_ids=[one for one in request_ids if owner_mark in ("", extract_owner_tag(one))][:_REQUEST_IDS_MAX],
        )
        if request_ids:
            state.purpose = FetchState.REQUEST
        # A job with a limit ends somewhere within its range, so the range says nothing about its progress.
        if job.fetch and not job.ends_on_completion and job.limit is None:
            self._add_progress(state, job)
        return state

    def _add_progress(self, state: FetchState, job: Job) -> None:
        left_ns = unfetched_ns(job)
        state.progress = 1 - left_ns / (job.fetch.end_ns - job.fetch.start_ns)
        if job.state is not JobState.DISPATCHED:
            return
        report = self._table.reports[job.job_id]
        done_ns = report.unfetched_ns - left_ns
        seconds = seconds_left(done_ns=done_ns, left_ns=left_ns, elapsed_ns=report.heard_ns - report.began_ns)
        if seconds is not None:
            state.seconds_left = seconds


def _is_active(job: Job, now_ns: int) -> bool:
    """Return whether a job has neither been stopped, nor is only planned for when its bars are final."""
    return not job.closing and (job.attempt > 0 or job.not_before_ns <= now_ns)


def _fault_of(request: FetchRequest) -> str:
    if request.action not in (FetchRequest.LIST, FetchRequest.CANCEL):
        return f"expected action 0 LIST or 1 CANCEL, got {request.action}"
    if len(request.fetch_ids) > FETCHES_AT_ONCE:
        return f"expected at most {FETCHES_AT_ONCE} ids, got {len(request.fetch_ids)}; send several requests"
    return ""
