"""Verifies the finished days of the markets that feeds have stored, and stores the verdicts."""

from __future__ import annotations

import random
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import islice
from pathlib import Path

import structlog

from relay.access.redaction import redact
from relay.errors import RelayError
from relay.model.kinds.registry import KINDS, TICK
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.observability.verdict_note import VerdictNote
from relay.tables import TableSettings
from relay.tables.check_results import CheckResult
from relay.tables.errors import unreadable_file_in_error
from relay.tables.iceberg.file_cache import clear_file_caches
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.reader import LocalTableReader
from relay.tables.upkeep.set_aside import DamagedFiles
from relay.tables.verify import probable_conventions as conventions
from relay.tables.verify.day_contents import DayContents, day_contents, has_changed, misdated_series, rows_version
from relay.tables.verify.days import verdicts_by_market
from relay.tables.verify.plan import MarketDay, days_of, plan_days
from relay.tables.verify.stored import VerdictWriter
from relay.tables.verify.verdicts import VerifiedDay
from spark_jobs.verify import reasons
from spark_jobs.verify.kills import KillCounts
from spark_jobs.verify.notices import VerificationReport
from spark_jobs.verify.row_witnesses import RowWitnesses

__all__ = ["verify_finished_days"]

_LOG = structlog.get_logger(__name__)
_TRIES_MAX = 3
_RECHECK_DAYS = 30
"""A day's files are checked again at this interval."""
_COMMITS_MAX = 200
"""The most commits of verdicts for one day, limited because each rewrites all of that day's verdicts.

With more markets than this, several share a commit.
"""
_ROW_WITNESSES_S = 3_600
_STORE_EVERY_S = 60
_KILLED = "the process was killed twice while it read this market, perhaps for lack of memory"


def verify_finished_days(
    settings: TableSettings,
    recent: Range,
    *,
    tell: Callable[[VerdictNote], None],
    rows: RowWitnesses | None = None,
    kills_path: Path | None = None,
) -> None:
    """Verify the recent days that are due, and older days that have changed or whose periodic check is due.

    Args:
        tell: is called with the notifier's note whenever that changes, and at the end.
        kills_path: the file of :class:`KillCounts`.

    Raises:
        RetryableError: the tables are unavailable. What was verified until then is stored.
    """
    with closing(VerdictWriter(settings)) as writer, closing(FollowedCatalog(settings)) as catalog:
        night = _NightlyRun(settings, catalog, writer, VerificationReport(tell), KillCounts(kills_path, recent.end_ns))
        days = days_of(recent, [recent])
        stored = writer.days()
        # New days come first, because the retry of an earlier one may end the process again.
        for day in sorted(days, key=lambda one: one in stored):
            _DayVerifier(night, day).verify(is_recent=True, is_recheck_due=False)
        for day, is_open in sorted(stored.items()):
            is_recheck_due = (recent.end_ns - day.start_ns) // DAY_NS % _RECHECK_DAYS == 0
            is_older = day.start_ns < recent.start_ns
            if day.end_ns <= recent.end_ns and (is_recheck_due or (is_open and is_older)):
                _DayVerifier(night, day).verify(is_recent=False, is_recheck_due=is_recheck_due)
        if rows is not None:
            until_s = time.monotonic() + _ROW_WITNESSES_S
            for day in reversed(days):
                _DayVerifier(night, day).compare_rows(rows, until_s)
        night.notices.finish(days[-1], list(_read_stored_verdicts(night.tables, days[-1]).values()))


class _NightlyRun:
    """What the days of one run share."""

    def __init__(
        self,
        settings: TableSettings,
        catalog: FollowedCatalog,
        writer: VerdictWriter,
        notices: VerificationReport,
        kills: KillCounts,
    ) -> None:
        self.settings = settings
        self.catalog = catalog
        self.tables = LocalTableReader(catalog)
        self.writer = writer
        self.notices = notices
        self.kills = kills
        self.misdated = misdated_series(catalog.current(), time.time_ns())


class _DayVerifier:
    """Brings one day's stored verdicts up to date."""

    def __init__(self, night: _NightlyRun, span: Range) -> None:
        # Otherwise the memory would grow with the number of days that are checked.
        clear_file_caches()
        self._night = night
        self._tables = night.tables
        self._span = span
        self._has_lost_verdicts = False
        self._known = self._read_or_set_aside()

    def verify(self, *, is_recent: bool, is_recheck_due: bool) -> None:
        """Make the verdicts that are absent or outdated."""
        known = [one for one in self._known.values() if one.kind in KINDS]
        is_complete = is_recent or is_recheck_due or self._has_lost_verdicts
        watched = [one for one in known if is_complete or one.difference_count]
        # A market's data kinds are compared with each other, so all are verified again if one has changed.
        due = {one.ticker for one in known if reasons.is_withdrawn(one)}
        checked = [one for one in watched if one.ticker not in due and (is_recheck_due or reasons.names_a_file(one))]
        due.update(one.ticker for one in reasons.with_other_files(self._tables, checked))
        trades_due = {one.ticker for one in reasons.with_other_candles(self._tables, watched)}
        if not (is_complete or due or trades_due):
            return
        contents = day_contents(self._night.catalog.current(), self._span)
        due.update(one.ticker for one in known if reasons.has_other_rows(one, contents))
        due.update(one.ticker for one in known if one.result_of(reasons.FAILURE))
        self._verify_markets(self._plan(contents, due, trades_due, is_recent=is_recent))
        self._decide_conventions()
        self._update_verdict_column()

    def compare_rows(self, witnesses: RowWitnesses, until_s: float) -> None:
        """Compare with raw messages and daily files until a monotonic time.

        The series take turns in a random order, so that each is partly checked if the time does not suffice.
        """
        kills = self._night.kills
        verdicts = [one for one in self._known.values() if not kills.is_given_up(one.ticker)]
        random.shuffle(verdicts)
        waiting = deque((one.ticker, witnesses.steps(one, until_s=until_s)) for one in verdicts)
        unstored: dict[tuple[str, str], VerifiedDay] = {}
        stored_s = time.monotonic()
        while waiting:
            ticker, steps = waiting.popleft()
            with kills.count_if_killed(ticker):
                verdict = next(steps, None)
            if verdict is not None:
                unstored[_verdict_key(verdict)] = verdict
                waiting.append((ticker, steps))
            if unstored and (not waiting or time.monotonic() - stored_s > _STORE_EVERY_S):
                self._store_unless_withdrawn(list(unstored.values()))
                unstored = {}
                stored_s = time.monotonic()

    def _plan(self, contents: DayContents, due: set[str], trades_due: set[str], *, is_recent: bool) -> list[MarketDay]:
        """Return the markets to verify. Those that are most likely to exhaust the memory come last."""
        night = self._night
        series = [*night.misdated, *contents.series.values()]
        planned = plan_days(self._tables, series, self._span, now_ns=time.time_ns())
        held = {(one.ticker, kind) for one in planned for kind in one.kinds}
        self._store([VerifiedDay(*key, self._span, 0, None, ()) for key in self._known.keys() - held if key[0] in due])
        wanted = {ticker for ticker, _ in (held if self._has_lost_verdicts else self._known)}
        if is_recent:
            wanted |= contents.fed | {one.ticker for one in night.misdated}
        due = due | {ticker for ticker, _ in held - self._known.keys() if ticker in wanted}
        markets = [one for one in planned if one.ticker in due]
        markets += (replace(one, skipped=one.kinds - {TICK.name}) for one in planned if one.ticker in trades_due - due)
        sizes = Counter[str]()
        for one in series:
            sizes[one.ticker] += one.size_bytes
        return sorted(markets, key=lambda one: (night.kills.of(one.ticker), sizes[one.ticker]))

    def _verify_markets(self, markets: Sequence[MarketDay]) -> None:
        step = max(1, -(-len(markets) // _COMMITS_MAX))
        pending = verdicts_by_market(self._tables, markets, guard=self._verify_catching_failures)
        for at in range(0, len(markets), step):
            self._verify_and_store(markets[at : at + step], pending)

    def _verify_and_store(self, markets: Sequence[MarketDay], pending: Iterator[list[VerifiedDay]]) -> None:
        """Take these markets' verdicts from ``pending``, which computes them on demand, and store them.

        A market whose rows changed meanwhile is verified again, because an import can only withdraw stored verdicts.
        """
        catalog = self._night.catalog.current()
        for _ in range(_TRIES_MAX):
            keys = [(one.ticker, kind) for one in markets for kind in one.kinds - one.skipped]
            before = {key: rows_version(catalog, *key, self._span) for key in keys}
            verdicts = [verdict for of_market in islice(pending, len(markets)) for verdict in of_market]
            # Treat candle differences that cancel out as an exchange convention for now, so that they raise no alarm
            # before the other markets are verified.
            self._store(list(map(conventions.as_convention, verdicts)))
            changed = {one.ticker for one in verdicts if has_changed(catalog, one, before[_verdict_key(one)])}
            if not changed:
                return
            markets = [one for one in markets if one.ticker in changed]
            pending = verdicts_by_market(self._tables, markets, guard=self._verify_catching_failures)
        self._store([conventions.as_convention(one).withdrawn(()) for one in verdicts if one.ticker in changed])

    def _verify_catching_failures(
        self, market: MarketDay, verify: Callable[[], list[VerifiedDay]]
    ) -> list[VerifiedDay]:
        if self._night.kills.is_given_up(market.ticker):
            return self._failure_verdicts(market, _KILLED)
        try:
            with self._night.kills.count_if_killed(market.ticker):
                return verify()
        except Exception as error:  # noqa: BLE001 - one market's failure must not end the run
            _LOG.exception("market_not_verified", ticker=market.ticker)
            return self._failure_verdicts(
                market, redact(str(error) if isinstance(error, RelayError) else repr(error))[:300]
            )

    def _failure_verdicts(self, market: MarketDay, reason: str) -> list[VerifiedDay]:
        """Return a failed market's verdicts, with the reason and the differences that were found earlier."""
        failure = CheckResult.skipped(reasons.FAILURE, reason)
        found = []
        for kind in sorted(market.kinds - market.skipped):
            earlier = self._known.get((market.ticker, kind))
            differing = tuple(one for one in earlier.results if one.difference_count) if earlier else ()
            found.append(VerifiedDay(market.ticker, kind, self._span, None, None, (*differing, failure)))
        return found

    def _decide_conventions(self) -> None:
        known = _read_stored_verdicts(self._tables, self._span).values()
        days = [one for one in known if one.has_probable_convention or conventions.moved_volume(one)]
        peers = conventions.stored_peers(self._tables, days)
        days = conventions.decided(days, peers)
        for convention in conventions.unreported(days, peers):
            if convention.needs_notice:
                self._night.notices.report_convention(convention)
            days = [conventions.noted(one, convention) for one in days]
        self._store_unless_withdrawn(days)

    def _update_verdict_column(self) -> None:
        """Rewrite verdicts that 0.5.0 stored as ``agrees`` and that the present rule judges differently.

        Lists and SQL read only the column ``verdict``, and do not apply the rule.
        """
        rows = self._tables.read_verdicts("*", within=self._span, verdict="agrees").to_pylist()
        self._store([one for one in map(VerifiedDay.of_row, rows) if one.verdict != "agrees"])

    def _store_unless_withdrawn(self, verdicts: Sequence[VerifiedDay]) -> None:
        stored = _read_stored_verdicts(self._tables, self._span) if verdicts else {}
        changed = []
        for one in verdicts:
            now = stored.get(_verdict_key(one))
            if now and (now.rows, now.digest) == (one.rows, one.digest) and now.results != one.results:
                changed.append(one)
        self._store(changed)

    def _store(self, verdicts: Sequence[VerifiedDay]) -> None:
        self._night.notices.report_verdicts(verdicts, self._known)
        self._night.writer.store(verdicts)
        # If the new verdict shows only a probable convention, keep remembering the earlier verdict, so that its
        # difference is not notified a second time.
        self._known |= {
            _verdict_key(one): one for one in verdicts if one.difference_count or not one.has_probable_convention
        }

    def _read_or_set_aside(self) -> dict[tuple[str, str], VerifiedDay]:
        """Read the day's verdicts. Damaged files are set aside at once, because verdicts can be computed again."""
        try:
            return _read_stored_verdicts(self._tables, self._span)
        except RelayError as error:
            if (location := unreadable_file_in_error(error)) is None:
                raise
            with closing(DamagedFiles(self._night.settings)) as files:
                if not (damaged := files.find([location])):
                    raise
                files.set_aside(damaged)
        self._night.notices.report_damaged_verdicts(location)
        self._has_lost_verdicts = True
        return self._read_or_set_aside()


def _read_stored_verdicts(tables: LocalTableReader, day: Range) -> dict[tuple[str, str], VerifiedDay]:
    return {
        _verdict_key(one): one for one in map(VerifiedDay.of_row, tables.read_verdicts("*", within=day).to_pylist())
    }


def _verdict_key(verdict: VerifiedDay) -> tuple[str, str]:
    return verdict.ticker, verdict.kind
