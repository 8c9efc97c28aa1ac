"""Decides from the tables' contents whether a fetch job ends, is tried again or keeps waiting."""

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
    "covered_ranges",
    "decide_job_action",
    "final_job_status",
    "is_miscounted",
    "is_transient",
    "last_coverage_row",
    "missing_ranges",
    "needs_bar_count",
]

_TRANSIENT_CODES = frozenset(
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
_NOT_FOUND_CODES = frozenset(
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
        asked_ns: when the offsets were requested. Every record that was acknowledged earlier lies before ``ends``, or
            was lost.
    """

    cluster_id: str
    topic_id: str
    oldest: tuple[int, ...]
    ends: tuple[int, ...]
    asked_ns: int

    def is_read(self, reached: Mapping[int, int]) -> bool:
        """Return whether a consumer at the offsets ``reached`` has read every record."""
        return all(
            end <= max(oldest, reached.get(partition, 0))
            for partition, (oldest, end) in enumerate(zip(self.oldest, self.ends, strict=True))
        )


@dataclass(frozen=True, slots=True)
class JobEvidence:
    """The result of one read of the tables for one job. Coverage was read before the bars and the snapshot.

    Attributes:
        attempt: the job's attempt at the time of the read.
        covered: the parts of the job's range that any attempt has covered, or that were stored before.
        last: the ``is_last`` row of the job's latest attempt, when it is visible.
        nth_bar_ns: with a limit, the start of the last wanted bar when all before it is covered.
        bars: bars in the table in the job's range, at most the limit.
        bars_before: for a limit that is not reached, the number of bars in the covered start of the range. The next
            attempt continues after them.
        snapshot_id: of ``market.ohlc``.
        is_miscounted: the attempt's stored batches do not add up to the row count that its last batch states.
        is_closing: the job was to make no more attempts, so its bars were counted even if the range is incomplete.
        log_read_ns: every record that the log acknowledged before this time is stored or lost; 0 if unknown.
        provisional: the part of ``covered`` that the exchange may still change. It counts only for this job.
        settles_ns: when the exchange can no longer change the provisional part.
        bar: what the ingestor answered to a request for the running bar.
        file_count: the archive files that the ingestor has counted for the cost of a fetch.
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
    file_count: int = 0


def is_transient(error_code: str) -> bool:
    """Return whether an error is transient, so that another attempt may succeed."""
    return error_code in _TRANSIENT_CODES


def covered_ranges(job: Job, rows: Iterable[CoverageRow]) -> tuple[Range, ...]:
    """Return what of the job's range is covered, or was fetched as provisional by one of its attempts."""
    return tuple(
        intersect(job.fetch, union((*job.stored, *(r for row in rows for r in (*row.covered, *row.provisional)))))
    )


def last_coverage_row(job: Job, rows: Iterable[CoverageRow]) -> CoverageRow | None:
    """Return the last coverage row of the latest attempt. Once it is stored, all of the job's rows are."""
    return next((row for row in rows if row.is_last and row.attempt == job.attempt), None)


def is_miscounted(job: Job, rows: Iterable[CoverageRow]) -> bool:
    """Return whether the latest attempt's batches do not add up to the total that its last coverage row states."""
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


def needs_bar_count(job: Job, covered: tuple[Range, ...], last: CoverageRow | None) -> bool:
    """Return whether this read may end the job, in which case its bars must be counted."""
    return job.closing or last is not None or is_whole(job, covered)


def is_complete(job: Job, evidence: JobEvidence) -> bool:
    """Return whether the request is answered in full."""
    return evidence.nth_bar_ns is not None or is_whole(job, evidence.covered)


def decide_job_action(job: Job, evidence: JobEvidence, *, attempts_max: int) -> JobDecision:
    """Decide what to do with a job, given the evidence from the tables."""
    if is_complete(job, evidence) or job.closing:
        return JobDecision.END
    if job.state is JobState.CHECKING:
        return JobDecision.FETCH
    if job.state is JobState.DISPATCHED:
        return JobDecision.WAIT
    if evidence.last is None:
        return JobDecision.LOST if is_delivery_lost(job, evidence) else JobDecision.WAIT
    return _decide_finished_attempt(job, evidence, evidence.last, is_last_attempt=job.attempts_counted >= attempts_max)


def _decide_finished_attempt(
    job: Job, evidence: JobEvidence, last: CoverageRow, *, is_last_attempt: bool
) -> JobDecision:
    """Decide on an attempt that has finished without covering the whole range, by its last coverage row."""
    if job.state is JobState.QUEUED and (job.error_code or is_transient(last.error_code)):
        return JobDecision.WAIT
    if is_last_attempt:
        return JobDecision.END
    if is_transient(last.error_code):
        return JobDecision.FETCH
    return JobDecision.LOST if is_progress_lost(job, evidence) else JobDecision.END


def is_delivery_lost(job: Job, evidence: JobEvidence) -> bool:
    """Return whether the log has lost an attempt's last batch: the history job has read past it without storing it."""
    is_waiting = job.state is JobState.DELIVERED and not job.error_code and evidence.attempt == job.attempt
    return is_waiting and 0 < job.delivered_ns < evidence.log_read_ns


def is_progress_lost(job: Job, evidence: JobEvidence) -> bool:
    """Return whether batches that the log acknowledged are missing, although the attempt's last batch is stored."""
    if job.kind is JobKind.PAST:
        # A fetch is refused if it conflicts with stored rows. Another attempt would be refused in the same way.
        is_refused = evidence.last is not None and evidence.last.error_code == ErrorCode.REQUEST_CONFLICT
        return evidence.is_miscounted and not is_refused
    return any(subtract(piece, evidence.covered) for piece in job.logged)


def missing_ranges(job: Job, evidence: JobEvidence, wanted: Range) -> list[Range]:
    """Return what of a request's range is not covered; after the bar that fills the limit nothing is missing."""
    if evidence.nth_bar_ns is not None:
        wanted = Range(wanted.start_ns, min(wanted.end_ns, evidence.nth_bar_ns + job.period_seconds * SECOND_NS))
    return subtract(wanted, evidence.covered)


def final_job_status(job: Job, evidence: JobEvidence) -> tuple[_STATUS.Status, str, str]:
    """Return status, error code and error text of a job that ends."""
    last = evidence.last
    if job.ends_on_completion and not job.error_code:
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
    if code in _NOT_FOUND_CODES or (last is not None and last.status == "NOT_FOUND"):
        return _STATUS.NOT_FOUND, code, text
    return (_STATUS.TIMEOUT if code == ErrorCode.DEADLINE else _STATUS.ERROR), code, text
