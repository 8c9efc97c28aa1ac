"""Events of the manager that are both counted and logged."""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence

import structlog

from relay.manager.engine.broker import Broker
from relay.manager.engine.model import Job
from relay.manager.feeds.engine.realtime import RealtimeTable
from relay.manager.fetches.engine.jobs import JobTable
from relay.manager.recordings.engine.recording_health import HealthProblem, ProblemCause
from relay.manager.recordings.recorder import Recorder
from relay.model.kinds.registry import KINDS
from relay.model.periods import WANTED_PERIODS_MAX
from relay.model.times import format_ns
from relay.observability import Counters
from relay.protocol.reasons import reason_grouping_key

__all__ = ["engine_gauges", "market_list_status", "recording_failures", "report_job_end", "report_refused_periods"]

_log = structlog.get_logger(__name__)
_FAILURES_MAX = 100
_REASONS_MAX = 10
_FEED_KINDS = [kind.name for kind in KINDS.values() if kind.storage.number]
_FEED_CAUSES = (ProblemCause.STUCK, ProblemCause.REFUSED, ProblemCause.BEHIND)


def report_refused_periods(counters: Counters, periods: Mapping[str, int]) -> None:
    """Count periods over the bound; logged once while there are any, so that a flood cannot fill the log file."""
    count = sum(periods.values())
    if count and not counters.get("manager.periods.refused"):
        _log.warning("periods_refused", count=count, tickers=sorted(periods)[:8], wanted_max=WANTED_PERIODS_MAX)
    counters.set("manager.periods.refused", count)


def report_job_end(counters: Counters, job: Job) -> None:
    """Count and log the end of a job."""
    counters.add("manager.jobs.ended")
    _log.info(
        "job_ended", job_id=job.job_id, ticker=job.ticker, attempts=job.attempts_counted, error_code=job.error_code
    )


def market_list_status(failures: Mapping[str, str], stored: Collection[str]) -> dict[str, object]:
    """Return the status fields for market lists that cannot be fetched. ``stored`` are the exchanges that have one."""
    status: dict[str, object] = {}
    if missing := {name: why for name, why in failures.items() if name not in stored}:
        status["missing_market_lists"] = missing
    if outdated := {name: why for name, why in failures.items() if name in stored}:
        status["outdated_market_lists"] = outdated
    return status


def recording_failures(recorder: Recorder, now_ns: int) -> list[dict[str, object]]:
    """Return the first failure of each recording that has one, and the first for each reason, for the status page."""
    found: list[dict[str, object]] = []
    for key, problems in recorder.health.problems.items():
        failures = [one for one in problems if one.is_failure(now_ns)]
        if not failures or (entry := recorder.recordings.entries.get(key)) is None:
            continue
        by_reason: defaultdict[str, list[HealthProblem]] = defaultdict(list)
        for one in failures:
            by_reason[reason_grouping_key(one.reason, one.place.ticker)].append(one)
        reasons = [_summarize_failures(own) for own in heapq.nlargest(_REASONS_MAX, by_reason.values(), key=len)]
        found.append({"name": entry.recording.name, **_summarize_failures(failures), "reasons": reasons})
    return found[:_FAILURES_MAX]


def _summarize_failures(failures: Sequence[HealthProblem]) -> dict[str, object]:
    first = failures[0]
    return {
        "ticker": first.place.ticker,
        "kind": first.place.kind,
        "cause": first.cause.value,
        "reason": first.reason,
        "since": format_ns(first.since_ns),
        "count": len(failures),
    }


def engine_gauges(table: JobTable, broker: Broker, feeds: RealtimeTable, recorder: Recorder) -> list[tuple[str, int]]:
    """Return the gauges of jobs, slots, feeds and recordings."""
    troubled = {(one.place, one.cause) for problems in recorder.health.problems.values() for one in problems}
    counts = Counter((place.kind, cause) for place, cause in troubled)
    return [
        *((f"manager.recorded.{kind}.{cause}", counts[kind, cause]) for kind in _FEED_KINDS for cause in _FEED_CAUSES),
        ("manager.realtime.restarts", feeds.restart_count),
        ("manager.jobs.unfinished", len(table.jobs) - table.refetch_count),
        ("manager.jobs.refetches", table.refetch_count),
        ("manager.jobs.queued", broker.queued_count),
        ("manager.jobs.running", broker.running_count),
        ("manager.slots.known", len(broker.slots)),
        ("manager.offers.superseded", broker.offers_superseded),
        ("manager.offers.over_bound", broker.offers_over_bound),
        ("manager.realtime.unserved", len(feeds.unserved())),
        ("manager.realtime.refused", feeds.refused_count),
        ("manager.realtime.without_standby", sum(not feeds.has_standby(feed) for feed in feeds.standby_feeds)),
        ("manager.recordings.active", len(recorder.recordings.entries)),
        ("manager.recordings.stalled", len(recorder.health.stalled)),
    ]
