"""A back-off for ranges for which an exchange returned neither bars nor proof that there are none."""

from __future__ import annotations

from dataclasses import dataclass, replace

from relay.manager.engine.evidence import JobEvidence, missing_ranges
from relay.manager.engine.model import Job, JobKind
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.ranges import Range, intersect, subtract
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode

__all__ = ["UnknownRanges"]

_FIRST_WAIT_NS = 30 * SECOND_NS
_WAIT_MAX_NS = HOUR_NS
_SERIES_MAX = 10_000
_RANGES_MAX = 100
_CODES = frozenset({ErrorCode.NO_DATA, ErrorCode.BEFORE_LISTING, ErrorCode.BAD_ANSWER})


@dataclass(frozen=True, slots=True)
class _UnknownRangeBackoff:
    span: Range
    code: str
    text: str
    wait_ns: int
    retry_ns: int


class UnknownRanges:
    """Delays repeated fetches of ranges for which the exchange has returned no bars, by ticker and period.

    The delays are not stored, so a restart costs one more request.
    """

    def __init__(self) -> None:
        self._series: dict[tuple[str, int], list[_UnknownRangeBackoff]] = {}

    def note(self, job: Job, evidence: JobEvidence, *, now_ns: int) -> None:
        """Record what an ending job left unknown. Only an attempt that read its whole range counts."""
        last = evidence.last
        if last is None or last.status == "ERROR" or job.kind is JobKind.PAST:
            return
        known = self._series.pop((job.ticker, job.period_seconds), [])
        settled = Range(0, last.fetched_at_ns - last.settling_seconds * SECOND_NS)
        if job.limit and last.total_rows:
            # An attempt that stopped at its row limit says nothing about the time after its rows. So consider only the
            # time up to the end of the first covered range; later ranges may come from earlier fetches.
            settled = Range(0, min(settled.end_ns, min((span.end_ns for span in evidence.covered), default=0)))
        found = []
        if last.error_code in _CODES:
            for span in intersect(settled, missing_ranges(job, evidence, job.fetch)):
                before_ns = max((one.wait_ns for one in known if intersect(span, [one.span])), default=0)
                wait_ns = min(max(2 * before_ns, _FIRST_WAIT_NS), _WAIT_MAX_NS)
                found.append(_UnknownRangeBackoff(span, last.error_code, last.error_message, wait_ns, now_ns + wait_ns))
        # A new bar supplies the evidence that was missing for the time before it.
        newest_ns = job.fetch.start_ns if last.total_rows else 0
        kept = [
            replace(one, span=rest)
            for one in known
            if one.code != ErrorCode.NO_DATA or one.span.end_ns > newest_ns
            for rest in subtract(one.span, [job.fetch])
        ]
        if kept or found:
            self._series[job.ticker, job.period_seconds] = [*kept, *found][-_RANGES_MAX:]
        if len(self._series) > _SERIES_MAX:
            del self._series[next(iter(self._series))]

    def refusal(self, job: Job, evidence: JobEvidence, *, now_ns: int) -> tuple[str, str] | None:
        """Return an error code and text if every range that a client's new job would fetch is still in its back-off."""
        if job.attempt or job.refresh or job.is_refetch:
            return None
        missing = missing_ranges(job, evidence, job.fetch)
        known = self._series.get((job.ticker, job.period_seconds), ())
        waiting = [one for one in known if one.retry_ns > now_ns and intersect(one.span, missing)]
        if not waiting or any(subtract(span, [one.span for one in waiting]) for span in missing):
            return None
        first = min(waiting, key=lambda one: one.retry_ns)
        retry = format_ns(first.retry_ns // SECOND_NS * SECOND_NS)
        return first.code, f"{first.text}; the exchange is asked again after {retry}, or at once with refresh"
