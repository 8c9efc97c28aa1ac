"""Reads of the tables for jobs and symbol queries."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from relay.errors import RelayError
from relay.manager.engine.commands import Command
from relay.manager.engine.evidence import (
    JobEvidence,
    LogEnds,
    beginning,
    covered_ranges,
    is_miscounted,
    last_coverage_row,
    needs_bar_count,
)
from relay.manager.engine.model import Job, JobKind, JobState, Route
from relay.manager.fetches.engine.refetch import provisional_ranges_and_settle_ns
from relay.manager.workers import WorkerPool
from relay.model.contracts import is_contract
from relay.model.market_names import did_you_mean_hint, matches_search
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.protocol.v1 import market_pb2, request_pb2
from relay.protocol.v1.market_pb2 import Market
from relay.tables.port import CoverageRow, FeedRange, SeriesRange, TableReader

__all__ = [
    "FailedLookup",
    "JobsFound",
    "JobsLookup",
    "SymbolsFound",
    "SymbolsLookup",
    "TableLookups",
    "gather_evidence",
]

_WAITING_MAX = 10_000
_PAUSE_S_PER_JOB = 0.01
_PAUSE_S_MAX = 0.1
"""The longest pause between reads. A read holds the GIL and slows acknowledgements, so jobs share one under load."""
_MARKETS_MAX = 1_000_000


@dataclass(frozen=True, slots=True)
class JobsLookup:
    """A table read for these jobs, with the event log's recent end offsets if they are known."""

    jobs: tuple[Job, ...]
    log_ends: LogEnds | None = None


@dataclass(frozen=True, slots=True)
class SymbolsLookup:
    """A table read for a client's symbol query.

    Attributes:
        counts_all: count the stored markets even if some match.
    """

    query: request_pb2.SymbolQuery
    exchange: str
    routing: Route
    counts_all: bool = False


@dataclass(frozen=True, slots=True)
class JobsFound:
    """The result of a table read for jobs."""

    evidence: tuple[JobEvidence, ...]


@dataclass(frozen=True, slots=True)
class SymbolsFound:
    """Markets that match, and how many are stored.

    Attributes:
        stored: the number of markets by exchange. If some match, only those count, unless the question counts all.
        lacks_contracts: contracts are asked for, and the table has none of those exchanges.
    """

    question: SymbolsLookup
    markets: tuple[market_pb2.Market, ...]
    snapshot_id: int
    stored: Mapping[str, int]
    advice: str = ""
    lacks_contracts: bool = False

    @property
    def stored_count(self) -> int:
        """The number of stored markets of all exchanges."""
        return sum(self.stored.values())


@dataclass(frozen=True, slots=True)
class FailedLookup:
    """A failed table read. Its jobs are read again at the next periodic check."""

    question: JobsLookup | SymbolsLookup
    code: str
    text: str


Question = JobsLookup | SymbolsLookup
Result = JobsFound | SymbolsFound | FailedLookup


class TableLookups:
    """Reads on the worker pool. Symbol queries have their own thread and connection: a check of jobs can take minutes.

    Args:
        open_tables: opens the tables on first use, and again after a failure to open them.
        found: the callback for each result and the time. Results of one type come in the order of their reads.
    """

    def __init__(
        self,
        pool: WorkerPool,
        open_tables: Callable[[], TableReader],
        found: Callable[[Result, int], Iterable[Command]],
    ) -> None:
        self._jobs_queue = pool.new_queue("table_read_failed", is_reserved=True)
        self._symbols_queue = pool.new_queue("table_read_failed", is_reserved=True)
        self._open_tables = open_tables
        self._found = found
        self._tables: dict[type[Question], TableReader] = {}
        self._pause_ends_at = 0.0
        self._unread: LogEnds | None = None
        self._asking: dict[bytes, dict[Route, SymbolsLookup]] = {}
        self._asking_count = 0

    def ask(self, question: Question) -> None:
        """Start a read. Past the bound, a symbol query is dropped and its client retries."""
        if isinstance(question, JobsLookup):
            self._jobs_queue.submit(partial(self._run_lookup, question), partial(self._deliver, question))
            return
        # Clients ask again within seconds. If each repeat were a scan, a slow table would never catch up.
        key = question.query.SerializeToString(deterministic=True)
        if self._asking_count >= _WAITING_MAX or question.routing in self._asking.get(key, ()):
            return
        if key not in self._asking:
            self._asking[key] = {}
            self._symbols_queue.submit(partial(self._run_lookup, question), partial(self._deliver_to_all, key))
        self._asking[key][question.routing] = question
        self._asking_count += 1

    def _deliver(self, question: Question, result: Result | RelayError, now_ns: int) -> Iterable[Command]:
        if isinstance(result, RelayError):
            result = FailedLookup(question, result.code, str(result))
        elif isinstance(result, SymbolsFound) and isinstance(question, SymbolsLookup):
            result = replace(result, question=replace(result.question, routing=question.routing))
        return self._found(result, now_ns)

    def _deliver_to_all(self, key: bytes, result: Result | RelayError, now_ns: int) -> list[Command]:
        questions = self._asking.pop(key).values()
        self._asking_count -= len(questions)
        return [command for question in questions for command in self._deliver(question, result, now_ns)]

    @property
    def catalog_changes(self) -> int:
        """How often the catalog's file was found deleted or replaced."""
        return max((tables.catalog_changes for tables in self._tables.copy().values()), default=0)

    def _run_lookup(self, question: Question) -> Result:
        if type(question) not in self._tables:
            self._tables[type(question)] = self._open_tables()
        tables = self._tables[type(question)]
        if isinstance(question, JobsLookup):
            return self._read_job_evidence(tables, question)
        return _find_symbols(tables, question)

    def _read_job_evidence(self, tables: TableReader, question: JobsLookup) -> JobsFound:
        """Read the evidence for some jobs.

        Older end offsets of the log are kept until the tables reach them, because under steady load the tables never
        reach the newest.
        """
        newest = question.log_ends
        oldest = self._unread
        ends = tuple(one for one in (newest, oldest) if one is not None)
        time.sleep(max(0.0, self._pause_ends_at - time.monotonic()))
        evidence = tuple(gather_evidence(tables, question.jobs, log_ends=ends))
        self._pause_ends_at = time.monotonic() + min(_PAUSE_S_PER_JOB * len(question.jobs), _PAUSE_S_MAX)
        read_ns = max((one.log_read_ns for one in evidence), default=0)
        is_same_log = oldest is not None and newest is not None and oldest.topic_id == newest.topic_id
        if not is_same_log or (oldest is not None and oldest.asked_ns <= read_ns):
            self._unread = newest if newest is not None and newest.asked_ns > read_ns else None
        return JobsFound(evidence)


def _find_symbols(tables: TableReader, question: SymbolsLookup) -> SymbolsFound:
    query = question.query
    limit = min(query.limit or 100, 10_000)
    wanted = {"ticker": query.ticker, "exchange": question.exchange, "text": query.text}
    is_spot = not (query.with_contracts or query.ticker or is_contract(query.text))

    def matching_markets() -> tuple[Sequence[Market], int]:
        found, snapshot_id = tables.markets(**wanted, limit=limit)
        if is_spot and len(found) == limit and any(is_contract(one.market_id) for one in found):
            found, snapshot_id = tables.markets(**wanted, limit=_MARKETS_MAX)
        return [one for one in found if not (is_spot and is_contract(one.market_id))][:limit], snapshot_id

    markets, snapshot_id = matching_markets()
    stored = Counter(market.exchange_id for market in markets)
    advice = ""
    wants_contracts = query.with_contracts or is_contract(query.ticker + query.text)
    lacks_contracts = wants_contracts and not any(is_contract(one.market_id) for one in markets)
    if not markets or lacks_contracts or question.counts_all:
        everything, _ = tables.markets(exchange=question.exchange, limit=_MARKETS_MAX)
        stored = Counter(market.exchange_id for market in everything)
        lacks_contracts = lacks_contracts and not any(is_contract(one.market_id) for one in everything)
        advice = did_you_mean_hint(query.ticker or query.text, (market.market_id for market in everything))
        # Search again after counting, so that a market that was stored meanwhile is not reported as unknown.
        markets, snapshot_id = matching_markets()
    # Imported markets are added only to searches. A query by ticker asks whether an exchange serves the market.
    if not query.ticker and len(markets) < limit:
        markets = [*markets, *_unlisted_imported_markets(tables, question, markets)][:limit]
    return SymbolsFound(question, tuple(markets), snapshot_id, stored, advice, lacks_contracts)


def _unlisted_imported_markets(
    tables: TableReader, question: SymbolsLookup, listed: Sequence[Market]
) -> Iterable[Market]:
    for name in sorted(tables.imported_markets() - {market.market_id for market in listed}):
        ticker = parse_ticker(name)
        if (
            ticker.settle
            and not (question.query.with_contracts or is_contract(question.query.text))
            and tables.markets(ticker=name)[0]
        ):
            continue
        if question.exchange in ("", ticker.exchange) and matches_search(question.query.text, name, ""):
            yield Market(
                market_id=name,
                exchange_id=ticker.exchange,
                base_asset=ticker.base,
                quote_asset=ticker.quote,
                status=Market.DELISTED,
                is_imported=True,
            )


def gather_evidence(tables: TableReader, jobs: Sequence[Job], *, log_ends: Sequence[LogEnds] = ()) -> list[JobEvidence]:
    """Return the evidence for jobs: one scan for their coverage rows, then bars where a job may end.

    The tables' log position is read first, so a row from before it that is not found is known to be lost.

    Args:
        log_ends: where the log ended, newest first; the first that the tables have reached counts.

    Raises:
        RetryableError: the tables are unavailable.
    """
    log_read_ns = _log_read_ns(tables, log_ends)
    started = [job.job_id for job in jobs if job.attempt]
    rows: defaultdict[str, list[CoverageRow]] = defaultdict(list)
    if started:
        for row in tables.job_coverage(started):
            rows[row.job_id].append(row)
    checked = [job for job in jobs if job.kind is not JobKind.PAST and (job.state is JobState.CHECKING or job.closing)]
    stored = _stored_coverage(tables, checked) | _proved_ranges(tables, jobs, rows)
    deleted = _deleted_ranges(tables, [job for job in jobs if job.is_refetch])
    jobs = [
        replace(job, stored=(*job.stored, *stored.get(job.job_id, ()), *deleted.get(job.job_id, ()))) for job in jobs
    ]
    ending = [
        j
        for j in jobs
        if j.period_seconds
        and j.limit is None
        and needs_bar_count(j, covered_ranges(j, rows[j.job_id]), last_coverage_row(j, rows[j.job_id]))
    ]
    bars = _BarCounts(tables, [SeriesRange(job.ticker, job.period_seconds, job.fetch) for job in ending if job.fetch])
    return [replace(_build_job_evidence(bars, job, rows[job.job_id]), log_read_ns=log_read_ns) for job in jobs]


def _log_read_ns(tables: TableReader, log_ends: Sequence[LogEnds]) -> int:
    for ends in log_ends:
        if ends.is_read(tables.log_reached(ends.cluster_id, ends.topic_id)):
            return ends.asked_ns
    return 0


def _stored_coverage(tables: TableReader, jobs: Iterable[Job]) -> dict[str, Sequence[Range]]:
    """Return what the table holds of the jobs' ranges, whoever fetched it."""
    wanted = {j.job_id: SeriesRange(j.ticker, j.period_seconds, j.fetch) for j in jobs if j.fetch and not j.refresh}
    return dict(zip(wanted, tables.coverage_of(list(wanted.values())), strict=True)) if wanted else {}


def _proved_ranges(
    tables: TableReader, jobs: Iterable[Job], receipts: Mapping[str, Sequence[CoverageRow]]
) -> dict[str, Sequence[Range]]:
    """Return the ranges that are proved to be stored, for PAST jobs that are about to start or have ended an attempt.

    An attempt's receipt is committed after its rows and spans. Since ``receipts`` were read first, those rows are
    visible here.
    """
    wanted = {}
    for job in jobs:
        is_due = job.closing or last_coverage_row(job, receipts.get(job.job_id, ())) is not None
        if job.kind is JobKind.PAST and (is_due or (job.state is JobState.CHECKING and not job.refresh)):
            wanted[job.job_id] = FeedRange(job.ticker, job.data_kind, job.fetch)
    return dict(zip(wanted, tables.proved_of(list(wanted.values())), strict=True)) if wanted else {}


def _deleted_ranges(tables: TableReader, jobs: Sequence[Job]) -> dict[str, Sequence[Range]]:
    """Return the deleted ranges, which the manager's own jobs must not fetch again."""
    wanted = [
        FeedRange(job.ticker, job.data_kind, job.fetch)
        if job.data_kind
        else SeriesRange(job.ticker, job.period_seconds, job.fetch)
        for job in jobs
    ]
    found = tables.deleted_of(wanted) if jobs else []
    return {job.job_id: ranges for job, ranges in zip(jobs, found, strict=True)}


def _build_job_evidence(bars: _BarCounts, job: Job, rows: list[CoverageRow]) -> JobEvidence:
    covered = covered_ranges(job, rows)
    last = last_coverage_row(job, rows)
    provisional, settles_ns = provisional_ranges_and_settle_ns(rows)
    evidence = JobEvidence(
        job.job_id,
        job.attempt,
        covered,
        last,
        is_miscounted=is_miscounted(job, rows),
        is_closing=job.closing,
        provisional=provisional,
        settles_ns=settles_ns,
    )
    if job.kind is JobKind.PAST:
        return replace(evidence, bars=sum(row.rows for row in rows))
    piece = beginning(job, covered)
    if job.limit is not None and piece:
        nth_ns = bars.nth_start_ns(job, piece, job.limit)
        before = bars.count(job, piece) if nth_ns is None else job.limit
        evidence = replace(evidence, nth_bar_ns=nth_ns, bars_before=before)
    if evidence.nth_bar_ns is None and not needs_bar_count(job, covered, last):
        return evidence
    count = bars.count(job, job.fetch) if evidence.nth_bar_ns is None else evidence.bars_before
    if job.limit is not None:
        count = min(count, job.limit)
    return replace(evidence, bars=count, snapshot_id=bars.snapshot_id())


class _BarCounts:
    """The bar counts of one table read, cached. The expected counts are loaded in one scan."""

    def __init__(self, tables: TableReader, expected: Sequence[SeriesRange]) -> None:
        self._tables = tables
        self._counts: dict[tuple[str, int, Range], int] = {}
        if expected:
            self._counts.update(zip(expected, tables.count_bars_of(expected), strict=True))
        self._snapshot_id: int | None = None

    def count(self, job: Job, within: Range) -> int:
        key = (job.ticker, job.period_seconds, within)
        if key not in self._counts:
            self._counts[key] = self._tables.count_bars(job.ticker, job.period_seconds, within=within) if within else 0
        return self._counts[key]

    def nth_start_ns(self, job: Job, within: Range, n: int) -> int | None:
        return self._tables.nth_bar_start_ns(job.ticker, job.period_seconds, within=within, n=n)

    def snapshot_id(self) -> int:
        if self._snapshot_id is None:
            self._snapshot_id = self._tables.bars_snapshot_id()
        return self._snapshot_id
