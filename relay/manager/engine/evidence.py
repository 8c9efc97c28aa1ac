"""What the tables say about a job, and what follows: end it, try again, or wait."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum

from relay.manager.engine.model import Job, JobKind, JobState
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, subtract, union
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import market_pb2, request_pb2
from relay.tables.port import CoverageRow

__all__ = [
    "JobDecision",
    "JobEvidence",
    "beginning",
    "can_pass",
    "conclude",
    "covered_by",
    "is_miscounted",
    "is_worth_counting",
    "judge",
    "last_row",
    "missing_of",
]

_PASSING = frozenset(
    {
        ErrorCode.UNAVAILABLE,
        ErrorCode.TIMEOUT,
        ErrorCode.OVERLOADED,
        ErrorCode.RATE_LIMITED,
        ErrorCode.BANNED,
        ErrorCode.MAINTENANCE,
        ErrorCode.EXCHANGE_ERROR,
        ErrorCode.BAD_ANSWER,
        ErrorCode.NO_PROGRESS,
        ErrorCode.CANCELLED,
        ErrorCode.LEASE_LOST,
        ErrorCode.STORAGE,
        ErrorCode.INTERNAL,
        ErrorCode.DEADLINE,
    }
)
_NOTHING_THERE = frozenset(
    {ErrorCode.UNKNOWN_SYMBOL, ErrorCode.NO_DATA, ErrorCode.BEFORE_LISTING, ErrorCode.NOT_CLOSED_YET}
)
_STATUS = request_pb2.HistoryReadyNotification


class JobDecision(Enum):
    """What to do with a job."""

    WAIT = "wait"
    FETCH = "fetch"
    END = "end"
    LOST = "lost"
    """What an attempt had written to the log is not there any more: fetch it again."""


@dataclass(frozen=True, slots=True)
class LogEnds:
    """The offsets of the history topic at one time.

    Attributes:
        oldest, ends: by partition: the oldest offset that is kept, and the one after the last record.
        asked_ns: every record that was acknowledged before this time lies before the ends, or is gone.
    """

    cluster_id: str
    topic_id: str
    oldest: tuple[int, ...]
    ends: tuple[int, ...]
    asked_ns: int

    def is_read(self, reached: Mapping[int, int]) -> bool:
        """Return whether offsets that were reached in this log cover all its records."""
        return all(
            end <= max(oldest, reached.get(partition, 0))
            for partition, (oldest, end) in enumerate(zip(self.oldest, self.ends, strict=True))
        )


@dataclass(frozen=True, slots=True)
class JobEvidence:
    """The result of one read of the tables for one job. Coverage was read before the bars and the snapshot.

    Attributes:
        attempt: the job's attempt when it was looked at.
        covered: union over all attempts and of what was stored before, inside the job's range.
        last: the ``is_last`` row of the job's latest attempt, when it is visible.
        nth_bar_ns: with a limit, the start of the last wanted bar when all before it is covered.
        bars: bars in the table in the job's range, at most the limit.
        bars_before: with a limit that is not reached, bars in the covered beginning, after which the next attempt
            continues.
        snapshot_id: of ``market.ohlc``.
        is_miscounted: the visible rows of the attempt are not as many as its last batch says.
        is_closing: the job was closing when it was looked at, so that bars were counted whatever was covered.
        log_read_ns: whatever the log had acknowledged before this time is in the tables, or is gone; 0 for unknown.
        provisional: the part of ``covered`` that answers this job only, because it had not settled.
        settles_ns: when all of that will have settled.
        bar: what the ingestor answered to a request for the running bar.
    """

    job_id: str
    attempt: int
    covered: tuple[Range, ...]
    last: CoverageRow | None = None
    nth_bar_ns: int | None = None
    bars: int = 0
    bars_before: int = 0
    snapshot_id: int = 0
    is_miscounted: bool = False
    is_closing: bool = False
    log_read_ns: int = 0
    provisional: tuple[Range, ...] = ()
    settles_ns: int = 0
    bar: market_pb2.OHLC | None = None


def can_pass(error_code: str) -> bool:
    """Return whether a later attempt may succeed where this code was the cause."""
    return error_code in _PASSING


def covered_by(job: Job, rows: Iterable[CoverageRow]) -> tuple[Range, ...]:
    """Return what of the job's range is covered, or was fetched as provisional by one of its attempts."""
    return tuple(
        intersect(job.fetch, union((*job.stored, *(r for row in rows for r in (*row.covered, *row.provisional)))))
    )


def last_row(job: Job, rows: Iterable[CoverageRow]) -> CoverageRow | None:
    """Return the closing row of the latest attempt: with it, all rows of all attempts are visible."""
    return next((row for row in rows if row.is_last and row.attempt == job.attempt), None)


def is_miscounted(job: Job, rows: Iterable[CoverageRow]) -> bool:
    """Return whether the latest attempt's closing row is visible and says another total than its rows add up to."""
    own = [row for row in rows if row.attempt == job.attempt]
    return any(row.is_last and row.total_rows != sum(r.rows for r in own) for row in own)


def beginning(job: Job, covered: tuple[Range, ...]) -> Range:
    """Return the covered piece at the very start of the job's range, empty when there is none."""
    if covered and covered[0].start_ns == job.fetch.start_ns:
        return covered[0]
    return Range(job.fetch.start_ns, job.fetch.start_ns)


def is_whole(job: Job, covered: Iterable[Range]) -> bool:
    """Return whether nothing of the job's range is missing."""
    return not subtract(job.fetch, covered)


def is_worth_counting(job: Job, covered: tuple[Range, ...], last: CoverageRow | None) -> bool:
    """Return whether this read may end the job, in which case its bars must be counted."""
    return job.closing or last is not None or is_whole(job, covered)


def is_complete(job: Job, evidence: JobEvidence) -> bool:
    """Return whether the request is answered in full."""
    return evidence.nth_bar_ns is not None or is_whole(job, evidence.covered)


def judge(job: Job, evidence: JobEvidence, *, attempts_max: int) -> JobDecision:
    """Decide what to do with a job, given the evidence from the tables."""
    if is_complete(job, evidence) or job.closing:
        return JobDecision.END
    if job.state is JobState.CHECKING:
        return JobDecision.FETCH
    if job.state is JobState.DISPATCHED:
        return JobDecision.WAIT
    if evidence.last is None:
        return JobDecision.LOST if is_delivery_lost(job, evidence) else JobDecision.WAIT
    return _judge_closed(job, evidence, evidence.last, is_last_attempt=job.attempts_counted >= attempts_max)


def _judge_closed(job: Job, evidence: JobEvidence, last: CoverageRow, *, is_last_attempt: bool) -> JobDecision:
    """Decide by the closing row of an attempt that left something open."""
    if job.state is JobState.QUEUED and (job.error_code or can_pass(last.error_code)):
        return JobDecision.WAIT
    if is_last_attempt:
        return JobDecision.END
    if can_pass(last.error_code):
        return JobDecision.FETCH
    return JobDecision.LOST if is_progress_lost(job, evidence) else JobDecision.END


def is_delivery_lost(job: Job, evidence: JobEvidence) -> bool:
    """Return whether the history job has read all that the log held after the delivery, and met no closing batch."""
    is_waiting = job.state is JobState.DELIVERED and not job.error_code and evidence.attempt == job.attempt
    return is_waiting and 0 < job.delivered_ns < evidence.log_read_ns


def is_progress_lost(job: Job, evidence: JobEvidence) -> bool:
    """Return whether acknowledged batches are missing, although the closing row, which follows them, has arrived."""
    if job.kind is JobKind.PAST:
        # Stored rows can refute what a fetch has claimed, and another attempt would only claim it again.
        is_refused = evidence.last is not None and evidence.last.error_code == ErrorCode.REQUEST_CONFLICT
        return evidence.is_miscounted and not is_refused
    return any(subtract(piece, evidence.covered) for piece in job.logged)


def missing_of(job: Job, evidence: JobEvidence, wanted: Range) -> list[Range]:
    """Return what of a request's range is not covered; after the bar that fills the limit nothing is missing."""
    if evidence.nth_bar_ns is not None:
        wanted = Range(wanted.start_ns, min(wanted.end_ns, evidence.nth_bar_ns + job.period_seconds * SECOND_NS))
    return subtract(wanted, evidence.covered)


def conclude(job: Job, evidence: JobEvidence) -> tuple[_STATUS.Status, str, str]:
    """Return status, error code and error text of a job that ends."""
    last = evidence.last
    if job.is_of_exchange and not job.error_code:
        return _STATUS.OK if evidence.bars else _STATUS.NOT_FOUND, "", job.error_message
    if is_complete(job, evidence):
        if evidence.bars:
            return _STATUS.OK, "", ""
        return _STATUS.NOT_FOUND, last.error_code if last else "", last.error_message if last else ""
    code = job.error_code or (last.error_code if last else "")
    text = job.error_message or (last.error_message if last else "")
    if not code:
        code = ErrorCode.NO_DATA
        text = "the exchange returned only part of the range; the rest is in missing"
    if evidence.covered:
        return _STATUS.PARTIAL, code, text
    if code in _NOTHING_THERE or (last is not None and last.status == "NOT_FOUND"):
        return _STATUS.NOT_FOUND, code, text
    return (_STATUS.TIMEOUT if code == ErrorCode.DEADLINE else _STATUS.ERROR), code, text
