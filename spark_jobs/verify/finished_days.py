"""Verifies the finished days of the markets that feeds have stored, and stores the verdicts."""

from __future__ import annotations

import random
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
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
from relay.tables.errors import file_named_by
from relay.tables.iceberg.file_cache import clear_file_caches
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.reader import LocalTableReader
from relay.tables.upkeep.set_aside import DamagedFiles
from relay.tables.verify import probable_conventions as conventions
from relay.tables.verify.day_contents import DayContents, day_contents, has_changed, misdated_series, rows_version
from relay.tables.verify.days import batches_of, check_files, verify_market
from relay.tables.verify.plan import MarketDay, days_of, plan_days
from relay.tables.verify.stored import VerdictWriter
from relay.tables.verify.verdicts import VerifiedDay
from spark_jobs.verify import reasons
from spark_jobs.verify.kills import KillCounts
from spark_jobs.verify.news import VerdictNotices
from spark_jobs.verify.row_witnesses import RowWitnesses

__all__ = ["verify_finished_days"]

_LOG = structlog.get_logger(__name__)
_TRIES_MAX = 3
_ROUND_DAYS = 30
"""A day's files are checked again whenever it has become so many days older."""
_COMMITS_MAX = 200
"""For one day. Each rewrites the day's verdicts, so beyond so many markets several share a commit."""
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
    """Verify those of some whole days that are due, and older ones that have a reason or their turn.

    Args:
        tell: is called whenever there is news, and at the end.
        kills_path: the file of :class:`KillCounts`.

    Raises:
        RetryableError: the tables are unavailable. What was verified until then is stored.
    """
    with closing(VerdictWriter(settings)) as writer, closing(FollowedCatalog(settings)) as catalog:
        night = _Night(settings, catalog, writer, VerdictNotices(tell), KillCounts(kills_path, recent.end_ns))
        days = days_of(recent, [recent])
        stored = writer.days()
        # New days come first, because the retry of an earlier one may end the process again.
        for day in sorted(days, key=lambda one: one in stored):
            _Day(night, day).verify(is_recent=True, has_turn=False)
        for day, is_open in sorted(stored.items()):
            has_turn = (recent.end_ns - day.start_ns) // DAY_NS % _ROUND_DAYS == 0
            is_older = day.start_ns < recent.start_ns
            if day.end_ns <= recent.end_ns and (has_turn or (is_open and is_older)):
                _Day(night, day).verify(is_recent=False, has_turn=has_turn)
        if rows is not None:
            until_s = time.monotonic() + _ROW_WITNESSES_S
            for day in reversed(days):
                _Day(night, day).compare_rows(rows, until_s)
        night.news.finish(days[-1], list(_stored(night.tables, days[-1]).values()))


class _Night:
    """What the days of one run share."""

    def __init__(
        self,
        settings: TableSettings,
        catalog: FollowedCatalog,
        writer: VerdictWriter,
        news: VerdictNotices,
        kills: KillCounts,
    ) -> None:
        self.settings = settings
        self.catalog = catalog
        self.tables = LocalTableReader(catalog)
        self.writer = writer
        self.news = news
        self.kills = kills
        self.misdated = misdated_series(catalog.current(), time.time_ns())


class _Day:
    """One day's verdicts, and the work on them."""

    def __init__(self, night: _Night, span: Range) -> None:
        # Otherwise the memory would grow with the number of days that have their turn.
        clear_file_caches()
        self._night = night
        self._tables = night.tables
        self._span = span
        self._has_lost_verdicts = False
        self._known = self._read_or_set_aside()

    def verify(self, *, is_recent: bool, has_turn: bool) -> None:
        """Make the verdicts that are absent or outdated."""
        known = [one for one in self._known.values() if one.kind in KINDS]
        is_complete = is_recent or has_turn or self._has_lost_verdicts
        watched = [one for one in known if is_complete or one.difference_count]
        # The kinds witness each other, so a change of one concerns all.
        due = {one.ticker for one in known if reasons.is_withdrawn(one)}
        checked = [one for one in watched if one.ticker not in due and (has_turn or reasons.names_a_file(one))]
        due.update(one.ticker for one in reasons.with_other_files(self._tables, checked))
        trades_due = {one.ticker for one in reasons.with_other_candles(self._tables, watched)}
        if not (is_complete or due or trades_due):
            return
        contents = day_contents(self._night.catalog.current(), self._span)
        due.update(one.ticker for one in known if reasons.has_other_rows(one, contents))
        due.update(one.ticker for one in known if one.testimony(reasons.FAILURE))
        self._verify_markets(self._plan(contents, due, trades_due, is_recent=is_recent))
        self._decide_conventions()
        self._correct_words()

    def compare_rows(self, witnesses: RowWitnesses, until_s: float) -> None:
        """The series take turns in a random order, so that each has its share if the time does not suffice."""
        kills = self._night.kills
        verdicts = [one for one in self._known.values() if not kills.is_given_up(one.ticker)]
        random.shuffle(verdicts)
        waiting = deque((one.ticker, witnesses.steps(one, until_s=until_s)) for one in verdicts)
        heard: dict[tuple[str, str], VerifiedDay] = {}
        stored_s = time.monotonic()
        while waiting:
            ticker, steps = waiting.popleft()
            with kills.working_on(ticker):
                verdict = next(steps, None)
            if verdict is not None:
                heard[_key(verdict)] = verdict
                waiting.append((ticker, steps))
            if heard and (not waiting or time.monotonic() - stored_s > _STORE_EVERY_S):
                self._store_unless_withdrawn(list(heard.values()))
                heard = {}
                stored_s = time.monotonic()

    def _plan(self, contents: DayContents, due: set[str], trades_due: set[str], *, is_recent: bool) -> list[MarketDay]:
        """Return the markets to verify, those last that are most likely to end the process."""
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
        step = -(-len(markets) // _COMMITS_MAX)
        for batch in batches_of(markets):
            try:
                files = check_files(self._tables, batch)
            except RelayError:
                # Each market checks its own files then, and fails alone.
                files = {}
            for at in range(0, len(batch), step):
                self._verify_and_store(batch[at : at + step], files)

    def _verify_and_store(self, markets: Sequence[MarketDay], files: Mapping[str, Mapping[str, CheckResult]]) -> None:
        """Repeat markets whose rows change meanwhile: an import cannot withdraw a verdict before it is stored."""
        catalog = self._night.catalog.current()
        for _ in range(_TRIES_MAX):
            keys = [(one.ticker, kind) for one in markets for kind in one.kinds - one.skipped]
            before = {key: rows_version(catalog, *key, self._span) for key in keys}
            verdicts = [verdict for one in markets for verdict in self._verdicts_of(one, files.get(one.ticker))]
            # Differences that cancel raise no alarm until the other markets are known.
            self._store(list(map(conventions.excused, verdicts)))
            changed = {one.ticker for one in verdicts if has_changed(catalog, one, before[_key(one)])}
            if not changed:
                return
            markets = [one for one in markets if one.ticker in changed]
            files = {}
        self._store([conventions.excused(one).withdrawn(()) for one in verdicts if one.ticker in changed])

    def _verdicts_of(self, market: MarketDay, files: Mapping[str, CheckResult] | None) -> list[VerifiedDay]:
        if self._night.kills.is_given_up(market.ticker):
            return self._failed(market, _KILLED)
        try:
            with self._night.kills.working_on(market.ticker):
                files = files or check_files(self._tables, [market])[market.ticker]
                return list(verify_market(self._tables, market, files))
        except Exception as error:  # noqa: BLE001 - whatever one market's rows cause must not end the night
            _LOG.exception("market_not_verified", ticker=market.ticker)
            return self._failed(market, redact(str(error) if isinstance(error, RelayError) else repr(error))[:300])

    def _failed(self, market: MarketDay, reason: str) -> list[VerifiedDay]:
        """Return verdicts that say why, and that keep the differences which are known."""
        failure = CheckResult(reasons.FAILURE, silence=reason)
        found = []
        for kind in sorted(market.kinds - market.skipped):
            earlier = self._known.get((market.ticker, kind))
            differing = tuple(one for one in earlier.testimonies if one.difference_count) if earlier else ()
            found.append(VerifiedDay(market.ticker, kind, self._span, None, None, (*differing, failure)))
        return found

    def _decide_conventions(self) -> None:
        known = _stored(self._tables, self._span).values()
        days = [one for one in known if one.has_probable_convention or conventions.moved_volume(one)]
        peers = conventions.stored_peers(self._tables, days)
        days = conventions.decided(days, peers)
        for convention in conventions.unreported(days, peers):
            if convention.is_news:
                self._night.news.of_convention(convention)
            days = [conventions.noted(one, convention) for one in days]
        self._store_unless_withdrawn(days)

    def _correct_words(self) -> None:
        """Store verdicts again to which 0.5.0 gave another word, since lists and SQL read only that column."""
        rows = self._tables.read_verdicts("*", within=self._span, verdict="agrees").to_pylist()
        self._store([one for one in map(VerifiedDay.of_row, rows) if one.verdict != "agrees"])

    def _store_unless_withdrawn(self, verdicts: Sequence[VerifiedDay]) -> None:
        stored = _stored(self._tables, self._span) if verdicts else {}
        changed = []
        for one in verdicts:
            now = stored.get(_key(one))
            if now and (now.rows, now.digest) == (one.rows, one.digest) and now.testimonies != one.testimonies:
                changed.append(one)
        self._store(changed)

    def _store(self, verdicts: Sequence[VerifiedDay]) -> None:
        self._night.news.of_verdicts(verdicts, self._known)
        self._night.writer.store(verdicts)
        # An excused difference that was told before is no news if the excuse fails.
        self._known |= {_key(one): one for one in verdicts if one.difference_count or not one.has_probable_convention}

    def _read_or_set_aside(self) -> dict[tuple[str, str], VerifiedDay]:
        """Set damaged files of verdicts aside. They can be made again without an operator."""
        try:
            return _stored(self._tables, self._span)
        except RelayError as error:
            if (location := file_named_by(error)) is None:
                raise
            with closing(DamagedFiles(self._night.settings)) as files:
                if not (damaged := files.find([location])):
                    raise
                files.set_aside(damaged)
        self._night.news.of_damaged_verdicts(location)
        self._has_lost_verdicts = True
        return self._read_or_set_aside()


def _stored(tables: LocalTableReader, day: Range) -> dict[tuple[str, str], VerifiedDay]:
    return {_key(one): one for one in map(VerifiedDay.of_row, tables.read_verdicts("*", within=day).to_pylist())}


def _key(verdict: VerifiedDay) -> tuple[str, str]:
    return verdict.ticker, verdict.kind
