"""Says in words what an unfinished job is waiting for. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from relay.manager.engine.broker import Broker
from relay.manager.engine.exchange_schedule import served_exchanges
from relay.manager.engine.model import Job, JobKind, JobState
from relay.manager.fetches.engine.progress import AttemptReport
from relay.model.periods import align_up_ns
from relay.model.times import format_ns
from relay.protocol.fetches import series_words, short_id
from relay.protocol.recordings import BARS

__all__ = ["describe_attempt", "describe_wait", "fetched_kind"]

_NAMED_MAX = 3


def fetched_kind(job: Job) -> str:
    """Return a job's data kind, "ohlc", "symbols" or "statistics"."""
    if job.kind in (JobKind.SYMBOLS, JobKind.STATISTICS):
        return job.kind.value
    return job.data_kind or BARS


def describe_attempt(report: AttemptReport) -> str:
    """Return why a running attempt is slow. The notice comes first, because clients read an error code off it."""
    wait = f"it waits for {report.waits_for}" if report.waits_for else ""
    return "; ".join(filter(None, (report.notice, wait)))


def describe_wait(
    job: Job, jobs: Mapping[str, Job], broker: Broker, *, is_visible: Callable[[Job], bool], now_ns: int
) -> str:
    """Return what a job without a running attempt waits for. Only the jobs that are visible to the asker are named."""
    if job.state is JobState.CHECKING or job.closing:
        return "it waits for a read of the tables"
    if job.state is JobState.DELIVERED:
        return "it waits for the Spark jobs to store its rows"
    if job.not_before_ns > now_ns:
        return f"it waits for its next attempt, after {job.attempts_counted} failed"
    running = broker.running_fetches(job.exchange)
    if not running:
        return _describe_idle_exchange(job.exchange, broker, now_ns)
    # The end of a fetch of the same priority frees a slot for this one, whatever else is running.
    ahead = [job_id for job_id, priority in running.items() if priority is job.priority] or list(running)
    names = [_name_of(jobs[one]) if is_visible(jobs[one]) else "a fetch of another user" for one in ahead[:_NAMED_MAX]]
    others = len(ahead) - len(names) + broker.count_ahead(job.job_id)
    more = f" and {others:,} more" if others else ""
    return f"it waits behind {', '.join(names)}{more}"


def _describe_idle_exchange(exchange: str, broker: Broker, now_ns: int) -> str:
    until_ns = broker.slots.banned_until_ns(exchange)
    if until_ns > now_ns:
        return f"it waits for a ban by {exchange} to end at {format_ns(align_up_ns(until_ns, 1))}"
    if exchange in served_exchanges(broker.slots.without_feed(), now_ns=now_ns):
        return f"it waits for a slot of {exchange}"
    return f"it waits for an ingestor that serves {exchange}"


def _name_of(job: Job) -> str:
    what = f"{series_words(fetched_kind(job), job.period_seconds)} of {job.ticker}"
    return f"a recording's {what}" if job.is_refetch else f"the {what} (fetch {short_id(job.job_id)})"
