"""Turns the bars and past trades that standing recordings lack into low-priority jobs, newest first. No I/O."""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from relay.access.owners import user_id
from relay.access.table import Caller
from relay.manager.engine.commands import Command
from relay.manager.engine.jobs import JobTable
from relay.manager.engine.model import Job, JobKind
from relay.manager.engine.quotas import Quotas
from relay.manager.engine.recordings import Entry
from relay.protocol.codes import ErrorCode
from relay.protocol.kinds.registry import TICK
from relay.protocol.periods import NANOSECONDS, align_down_ns, align_up_ns
from relay.protocol.ranges import Range, subtract, union
from relay.tables.port import SeriesRange

__all__ = ["Backfill", "wanted_ranges"]

_JOBS_MAX = 8
"""At once for each exchange."""
_JOB_BARS_MAX = 5_000
"""A few pages, so that a client's request soon gets the slot."""
_TAIL_NS = 900 * NANOSECONDS
"""New bars are fetched once this much time has gathered, which keeps a pattern within the exchange's rate limit."""
_HANDOVER_NS = 120 * NANOSECONDS
_DAY_SECONDS = 86_400
_RETRY_NS = 86_400 * NANOSECONDS
"""A job's own refetches go on for about this long."""
_HARMLESS = ("", ErrorCode.NO_DATA, ErrorCode.NOT_CLOSED_YET, ErrorCode.BEFORE_LISTING)
_FINAL = (ErrorCode.BEFORE_LISTING, ErrorCode.UNKNOWN_SYMBOL, ErrorCode.UNSUPPORTED_PERIOD, ErrorCode.NOT_IMPLEMENTED)
_Series = tuple[str, int]


class _Lack(NamedTuple):
    series: _Series
    ranges: list[Range]
    owner: Caller | None


def wanted_ranges(entries: Iterable[Entry], *, now_ns: int) -> dict[SeriesRange, Caller | None]:
    """Return the closed bars that entries ask for, each with the user whose entry reaches back furthest.

    Trades have the period 0. They are wanted until a little after the entry was added, when its feed has taken over.
    """
    wanted: dict[_Series, tuple[SeriesRange, Caller | None]] = {}
    for entry in sorted(entries, key=lambda one: one.recording.since or one.recording.added_at):
        if TICK.name in entry.recording.kinds and entry.recording.since:
            past = Range(entry.recording.since, min(entry.recording.added_at + _HANDOVER_NS, now_ns))
            for ticker in entry.tickers:
                if TICK.name in entry.kinds_of(ticker):
                    wanted.setdefault((ticker, 0), (SeriesRange(ticker, 0, past), entry.owner))
        for period in entry.recording.periods:
            start_ns = align_up_ns(entry.recording.since, period) if entry.recording.since else 0
            start_ns = start_ns or align_down_ns(entry.recording.added_at, period)
            within = Range(start_ns, max(start_ns, align_down_ns(now_ns, period)))
            for ticker in entry.tickers if within else ():
                if period in entry.periods_of(ticker):
                    wanted.setdefault((ticker, period), (SeriesRange(ticker, period, within), entry.owner))
    return dict(wanted.values())


class Backfill:
    """Remembers what it has asked for, so that bars which an exchange does not have are tried once a day.

    Attributes:
        failures: by ticker and period, why the last job failed or the next one waits.
    """

    def __init__(self, table: JobTable, quotas: Quotas, new_id: Callable[[], str]) -> None:
        self._table, self._quotas, self._new_id = table, quotas, new_id
        self._asked: defaultdict[_Series, list[Range]] = defaultdict(list)
        self._asked_since_ns = self._created_ns = 0
        self._lacking: defaultdict[str, deque[_Lack]] = defaultdict(deque)
        self._running: dict[str, str] = {}
        self._over_quota: set[_Series] = set()
        self.failures: dict[_Series, str] = {}

    def take(
        self, wanted: Mapping[SeriesRange, Caller | None], covered: Sequence[Sequence[Range]], *, now_ns: int
    ) -> None:
        """Replace what is to be fetched, from the coverage of each wanted range."""
        if abs(now_ns - self._asked_since_ns) >= _RETRY_NS:
            self._asked.clear()
            self._asked_since_ns = now_ns
        pending = defaultdict(list)
        for job in self._table.jobs.values():
            if job.data_kind in ("", TICK.name):
                pending[job.ticker, job.period_seconds].append(job.fetch)
        self.clear()
        for ((ticker, period, within), owner), stored in zip(wanted.items(), covered, strict=True):
            series = ticker, period
            ranges = list(subtract(within, union([*stored, *self._asked[series], *pending[series]])))
            is_tail = ranges and within.start_ns < ranges[-1].start_ns and ranges[-1].end_ns == within.end_ns
            if period and is_tail and within.end_ns - ranges[-1].start_ns < _TAIL_NS:
                ranges.pop()
            if ranges:
                self._lacking[ticker.rpartition(".")[2]].append(_Lack(series, ranges, owner))

    def clear(self) -> None:
        """Start no more jobs until the next :meth:`take`."""
        self._lacking.clear()

    def start(self, now_ns: int) -> list[Command]:
        """Schedule jobs as far as there is room. The series take turns, so each gets its newest bars first."""
        commands: list[Command] = []
        self._running = {job_id: name for job_id, name in self._running.items() if job_id in self._table.jobs}
        running = Counter(self._running.values())
        for exchange, lacking in self._lacking.items():
            while lacking and running[exchange] < _JOBS_MAX:
                lack = lacking.popleft()
                if (job := self._next_job(lack, exchange, now_ns)) is not None:
                    commands += self._table.schedule(job)
                    self._running[job.job_id] = exchange
                    running[exchange] += 1
                    lacking.extend([lack] if lack.ranges else [])
        return commands

    def ended(self, job: Job) -> None:
        """Note how a job has ended; it may be a refetch of one of ours."""
        series = job.ticker, job.period_seconds
        if not job.is_refetch or series not in self._asked:
            return
        if job.error_code in _HARMLESS:
            if series not in self._over_quota:
                self.failures.pop(series, None)
        else:
            self.failures[series] = f"{job.error_code}: {job.error_message}"
        if job.error_code in _FINAL:
            self._asked[series] = union([*self._asked[series], Range(0, job.fetch.end_ns)])
            self._lacking[job.exchange] = deque(one for one in self._lacking[job.exchange] if one.series != series)

    def _next_job(self, lack: _Lack, exchange: str, now_ns: int) -> Job | None:
        (ticker, period), last = lack.series, lack.ranges.pop()
        bars_max = _JOB_BARS_MAX if lack.owner is None else min(_JOB_BARS_MAX, lack.owner.user.limits.rows_per_day)
        if period:
            end_ns = align_up_ns(last.end_ns, period)
            start_ns = max(align_down_ns(last.start_ns, period), end_ns - bars_max * period * NANOSECONDS)
        else:
            # A day is what an archive's file holds.
            end_ns, start_ns = last.end_ns, max(last.start_ns, align_down_ns(last.end_ns - 1, _DAY_SECONDS))
        if start_ns > last.start_ns:
            lack.ranges.append(Range(last.start_ns, start_ns))
        fetch = Range(start_ns, end_ns)
        # The queue orders jobs of the same age by their random ids.
        self._created_ns = max(now_ns, self._created_ns + 1)
        job = Job(
            self._new_id(),
            JobKind.HISTORICAL if period else JobKind.PAST,
            ticker,
            exchange,
            self._created_ns,
            client_id="" if lack.owner is None else user_id(lack.owner.user.mark),
            period_seconds=period,
            fetch=fetch,
            not_before_ns=now_ns,
            refetch_round=1,
            data_kind="" if period else TICK.name,
        )
        if lack.owner is not None and (limit := self._limit_reached(lack.owner, job, now_ns)):
            self.failures[lack.series] = str(lack.owner.over_limit(limit, "the rest follows later"))
            self._over_quota.add(lack.series)
            return None
        self._over_quota.discard(lack.series)
        self._asked[lack.series] = union([*self._asked[lack.series], fetch])
        return job

    def _limit_reached(self, owner: Caller, job: Job, now_ns: int) -> str:
        """Return the name of the limit that a job has to wait for; if there is none, charge the job."""
        if job.kind is JobKind.PAST and self._quotas.trades_refusal(owner, now_ns=now_ns):
            return "trades_per_day"
        return "rows_per_day" if self._quotas.take_rows(owner, job.bars, now_ns=now_ns) else ""
