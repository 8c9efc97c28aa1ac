"""Jobs that the manager starts by itself, to replace bars that were fetched within the settling time."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from relay.manager.engine.evidence import JobEvidence
from relay.manager.engine.model import Job, JobKind
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS
from relay.model.ranges import Range, subtract, union
from relay.protocol.codes import ErrorCode
from relay.tables.port import CoverageRow, PrematureRange

__all__ = ["ROUNDS_MAX", "may_replace_bars", "next_refetch", "provisional_ranges_and_settle_ns", "repair_jobs"]

ROUNDS_MAX = 30
"""The most refetches of a range, which take about a day. The range then stays uncovered until a client asks for it."""
_BACKOFF_MAX_NS = HOUR_NS
_LATE_NS = 2 * DAY_NS
"""No exchange publishes a bar later than this after its end."""
_CLOCK_SLACK_NS = SECOND_NS
_REPAIR_INTERVAL_NS = 2 * SECOND_NS
_REPAIR_BARS_MAX = 1_000
"""About one page of candles, so that a repair holds a slot only briefly."""
_PERMANENT = frozenset({ErrorCode.UNKNOWN_SYMBOL, ErrorCode.UNSUPPORTED_PERIOD, ErrorCode.BEFORE_LISTING})


def provisional_ranges_and_settle_ns(rows: Sequence[CoverageRow]) -> tuple[tuple[Range, ...], int]:
    """Return the provisional ranges among a job's coverage rows, and when the last of them settles."""
    settles = (
        min(span.end_ns, row.fetched_at_ns) + row.settling_seconds * SECOND_NS
        for row in rows
        for span in row.provisional
    )
    return tuple(union(span for row in rows for span in row.provisional)), max(settles, default=0)


def next_refetch(ended: Job, evidence: JobEvidence, *, now_ns: int) -> Job | None:
    """Return the job that fetches what an ended job left provisional, or what a refetch failed to get."""
    if ended.kind is JobKind.PAST or ended.is_check:
        # Only bars need a refetch. Other data kinds are never provisional, and a recording retries its own fetches.
        # A check's next fetch begins with its provisional candles.
        return None
    left = list(evidence.provisional)
    code = ended.error_code or (evidence.last.error_code if evidence.last else "")
    # Old time without data is not refetched, or the years after a delisting would be requested in every round.
    is_absent = code == ErrorCode.NO_DATA and not ended.refresh and ended.fetch.end_ns < now_ns - _LATE_NS
    is_cancelled = ended.error_code == ErrorCode.CANCELLED
    if ended.is_refetch and code not in _PERMANENT and not is_absent and not is_cancelled:
        left = union([*left, *subtract(ended.fetch, evidence.covered)])
    if not left or ended.refetch_round >= ROUNDS_MAX:
        return None
    backoff_ns = min(SECOND_NS * 3**ended.refetch_round, _BACKOFF_MAX_NS)
    return Job(
        job_id=str(uuid.uuid5(uuid.NAMESPACE_OID, ended.job_id)),
        kind=ended.kind,
        ticker=ended.ticker,
        exchange=ended.exchange,
        created_ns=now_ns,
        period_seconds=ended.period_seconds,
        fetch=Range(left[0].start_ns, left[-1].end_ns),
        not_before_ns=max(evidence.settles_ns + _CLOCK_SLACK_NS, now_ns + backoff_ns),
        refresh=ended.refresh,
        refetch_round=ended.refetch_round + 1,
    )


def may_replace_bars(job: Job) -> bool:
    """Return whether a job of the manager may replace bars that were stored too early, whoever has fetched them."""
    earliest_ns = job.created_ns - _LATE_NS - job.period_seconds * SECOND_NS
    return job.kind is JobKind.HISTORICAL and (job.refresh or job.fetch.start_ns >= earliest_ns)


def repair_jobs(
    ranges: Iterable[PrematureRange], *, jobs_max: int, new_id: Callable[[], str], now_ns: int
) -> list[Job]:
    """Return jobs that fetch prematurely covered ranges again, spaced out in time."""
    pieces = ((premature, span) for premature in ranges for span in _split_repair_range(premature))
    return [
        Job(
            job_id=new_id(),
            kind=JobKind.HISTORICAL,
            ticker=premature.ticker,
            exchange=premature.ticker.rpartition(".")[2],
            created_ns=now_ns,
            period_seconds=premature.period_seconds,
            fetch=span,
            not_before_ns=max(premature.settles_ns + _CLOCK_SLACK_NS, now_ns + index * _REPAIR_INTERVAL_NS),
            refresh=True,
            refetch_round=1,
        )
        for index, (premature, span) in enumerate(islice(pieces, jobs_max))
    ]


def _split_repair_range(premature: PrematureRange) -> Iterator[Range]:
    span = premature.span
    step_ns = _REPAIR_BARS_MAX * premature.period_seconds * SECOND_NS
    return (
        Range(max(span.start_ns, end_ns - step_ns), end_ns) for end_ns in range(span.end_ns, span.start_ns, -step_ns)
    )
