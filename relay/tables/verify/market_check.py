"""Reads one market's day page by page, and runs the checks of each data kind on it."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from functools import cached_property, partial

import numpy as np
import pyarrow as pa

from relay.errors import RelayError
from relay.model.books.stored import read_stretches
from relay.model.candles.comparison import Bar
from relay.model.candles.conventions import conventions_of
from relay.model.exchanges import facts_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, DERIVATIVE, FUNDING, KINDS, OPEN_INTEREST, QUOTE, TICK
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range, intersect, length_ns, subtract, union
from relay.protocol.deadlines import STALE_NS
from relay.tables.check_results import CheckResult, Difference
from relay.tables.errors import unreadable_file_in_error
from relay.tables.port import TableReader
from relay.tables.read.exchange_clock import UNKNOWN, is_undated
from relay.tables.read.quote_joins import QuoteJoin, QuoteSources, quotes_before
from relay.tables.rows.digests import Digest, has_digest
from relay.tables.rows.period_sums import SUMMED_COLUMNS, PeriodSums
from relay.tables.schema import SERIES_TABLES
from relay.tables.verify.best_levels import BestLevelsCheck
from relay.tables.verify.book_tops import SEQUENCED_COLUMNS, quotes_at_sequences, top_of_book_tables
from relay.tables.verify.candles import check_against_candles, read_candles
from relay.tables.verify.contracts import LIVE_COLUMNS, LOOK_BACK_NS, LiveValues
from relay.tables.verify.counts import TradeNumberCheck
from relay.tables.verify.late_quotes import LATE_NS_MAX, has_matching_late_quote
from relay.tables.verify.plan import MarketDay
from relay.tables.verify.quote_tolerances import UPDATES_MIN
from relay.tables.verify.reads import MarketReads
from relay.tables.verify.units import DayVolume, check_units_against_24h_volume, check_units_against_candles
from relay.tables.verify.verdicts import CANDLES, VerifiedDay
from relay.tables.verify.votes import VoteCount, sample_rows_for_voting, vote_on_clock, vote_on_spread, vote_on_trades
from relay.tables.verify.whole_books import BookSnapshotCheck

__all__ = ["verify_market"]

_JOIN = QuoteJoin(with_quote=True, markouts={})
_NEIGHBORS_NS = 5 * MINUTE_NS
_BOOK_HEADS = ("time_ns", "received_ns", "fetched_from", "kind")


def verify_market(
    tables: TableReader, day: MarketDay, files: Mapping[str, CheckResult], volume: DayVolume | None = None
) -> Iterator[VerifiedDay]:
    """Yield a verdict for each data kind in ``files``, which has the results of checking its data files."""
    check = _DayCheck(tables, day, files, volume)
    for kind in (one for one in KINDS.values() if one.name in files):
        verified = check.verified(kind)
        if _has_failed_to_read(verified):
            # Maintenance may have replaced a file of the version that was read.
            check = _DayCheck(tables, day, files, volume)
            verified = check.verified(kind)
        yield verified


class _DayCheck:
    """Runs the checks of one market's day. ``files`` has the result for each kind's data files."""

    def __init__(
        self, tables: TableReader, day: MarketDay, files: Mapping[str, CheckResult], volume: DayVolume | None
    ) -> None:
        self._reads = MarketReads(tables, day.ticker)
        self._day = day
        self._span = day.span
        self._files = files
        self._volume = volume
        self._stored = day.kinds

    def verified(self, kind: Kind) -> VerifiedDay:
        files = self._files[kind.name]
        unread = VerifiedDay(self._day.ticker, kind.name, self._span, None, None, (files,))
        if files.differences:
            return unread
        try:
            return self._read(kind)
        except RelayError as error:
            return unread.with_result(_read_failure("rows", error, self._span))

    def _read(self, kind: Kind) -> VerifiedDay:
        proved = self._reads.proved(kind, self._span)
        corrections = tuple(sorted({mark.text for mark in self._reads.marks[kind.name]}))
        count = 0
        times = []
        minutes = set[int]()
        digest = Digest(kind.name) if has_digest(kind) else None
        clock = VoteCount("clock", "time", is_independent=False)
        on_page, own_witnesses = self._checks_for_kind(kind, proved)
        for page in self._reads.pages(kind, self._span, _BOOK_HEADS if kind is BOOK else None):
            count += len(page)
            times += [page["time_ns"][0].as_py(), page["time_ns"][-1].as_py()]
            if digest:
                digest.add(kind, page)
            voters = sample_rows_for_voting(page)
            minutes.update(np.unique(voters["time_ns"].to_numpy() // MINUTE_NS).tolist())
            vote_on_clock(voters, clock)
            on_page(page, voters)
        results = [
            self._files[kind.name],
            *([] if kind.no_feed else [self._check_clock(kind, clock)]),
            *own_witnesses(),
        ]
        # Rows that were imported without ids prove no time.
        stored = proved or ([Range(times[0], times[-1] + 1)] if times else [])
        stored_ns = _stored_ns(stored, minutes)
        limited = tuple(replace(one.limited_to(stored), stored_ns=stored_ns) for one in results)
        holes = self._holes(kind, proved) if proved else ()
        text = str(digest) if digest else None
        return VerifiedDay(
            self._day.ticker, kind.name, self._span, count, text, limited, holes, corrections=corrections
        )

    def _holes(self, kind: Kind, proved: Sequence[Range]) -> tuple[Range, ...]:
        """Return the missing time. At an edge of the span, it counts only if the series goes on beyond that edge."""
        extent = self._day.extents.get(kind.name, self._span)
        start_ns = self._span.start_ns if extent.start_ns < self._span.start_ns else proved[0].start_ns
        end_ns = self._span.end_ns if extent.end_ns > self._span.end_ns else proved[-1].end_ns
        return tuple(subtract(Range(start_ns, end_ns), proved))

    def _check_clock(self, kind: Kind, votes: VoteCount) -> CheckResult:
        result = votes.result(self._span, "both an exchange time and a time of receipt")
        if (misdated := self._day.misdated.get(kind.name)) is None:
            return result
        return replace(result, differences=(misdated, *result.differences))

    def _checks_for_kind(
        self, kind: Kind, proved: Sequence[Range]
    ) -> tuple[Callable[[pa.Table, pa.Table], None], Callable[[], list[CheckResult]]]:
        """Return a kind's own checks as two functions.

        The first takes each page and its sampled rows, and the second returns the results after the last page.
        """
        if kind is TICK:
            trades = _TradeAccumulator(self._day.ticker)
            return trades.add, partial(self._check_trades, trades, proved)
        if kind is QUOTE:
            spread = VoteCount("spread", "quote", is_independent=False)
            return lambda _, voters: vote_on_spread(voters, spread), partial(self._check_quotes, spread)
        if kind is BOOK:
            return lambda *_: None, lambda: self._book_results
        return lambda *_: None, partial(self._check_contract_kind, kind)

    def _check_trades(self, trades: _TradeAccumulator, proved: Sequence[Range]) -> list[CheckResult]:
        gaps = self._reads.tables.read_gaps(self._day.ticker)
        results = [trades.numbers.result(self._span, gaps, proved=proved, now_ns=time.time_ns())]
        bars = trades.minutes.bars()
        results += self._run_check(CANDLES, partial(self._check_against_candles, trades.minutes, bars, proved))
        if self._volume is not None:
            results.append(check_units_against_24h_volume(self._day.ticker, bars, self._volume, self._span))
        return [
            *results,
            *self._run_check("quotes", partial(self._check_trades_against_quotes, trades.voters), QUOTE, BOOK),
        ]

    def _check_against_candles(
        self, minutes: PeriodSums, bars: Mapping[int, Bar], proved: Sequence[Range]
    ) -> list[CheckResult]:
        candles = read_candles(self._reads.tables, self._day.ticker, self._span)
        result = check_against_candles(minutes, candles, proved, self._span)
        if result.differences or (candles.covered and minutes.conventions.aggregate_ns):
            result = self._check_with_adjacent_minutes(minutes, proved) or result
        return [replace(result, basis=candles.fingerprint()), check_units_against_candles(bars, candles.rows, proved)]

    def _check_with_adjacent_minutes(self, minutes: PeriodSums, proved: Sequence[Range]) -> CheckResult | None:
        """Compare beyond both ends of the span, since volume also moves across midnight."""
        wider = Range(max(0, self._span.start_ns - _NEIGHBORS_NS), self._span.end_ns + _NEIGHBORS_NS)
        try:
            for margin in subtract(wider, [self._span]):
                proved = union([*proved, *self._reads.proved(TICK, margin)])
                for page in self._reads.pages(TICK, margin, SUMMED_COLUMNS):
                    minutes.add(page)
            candles = read_candles(self._reads.tables, self._day.ticker, wider)
        except RelayError as error:
            # A damaged file of a neighboring day is named in that day's verdict.
            if unreadable_file_in_error(error) is None:
                raise
            return None
        return check_against_candles(minutes, candles, proved, self._span)

    def _check_trades_against_quotes(self, voters: Sequence[pa.Table]) -> list[CheckResult]:
        sides = VoteCount("sides", "side", is_independent=True)
        prices = VoteCount("prices", "price", is_independent=True)
        if self._stored & {QUOTE.name, BOOK.name}:
            for trades in voters:
                vote_on_trades(trades, partial(_JOIN.apply, sources=self._sources), sides=sides, prices=prices)
        return [sides.result(self._span, "a side and a quote"), prices.result(self._span, "a quote")]

    def _check_quotes(self, spread: VoteCount) -> list[CheckResult]:
        by_book = (
            self._book_results[0] if BOOK.name in self._stored else CheckResult.skipped("", "the book is not stored")
        )
        return [spread.result(self._span, "both sides"), _swap_result_sides(by_book, "book")]

    @cached_property
    def _book_results(self) -> list[CheckResult]:
        """The results for the book. The first is the comparison with the quotes."""
        skip_reason = ""
        if QUOTE.name not in self._stored:
            skip_reason = "no quotes are stored"
        elif facts_of(self._day.ticker).has_quotes_from_books:
            skip_reason = "this exchange's quotes are taken from its book"
        elif damaged := self._damaged_file_message(QUOTE):
            skip_reason = damaged
        return self._run_check("quotes", partial(self._replay_and_check_book, skip_reason), BOOK)

    def _replay_and_check_book(self, quotes_skip_reason: str) -> list[CheckResult]:
        """Replay the book once, and compare it both with the quotes and with its own snapshots."""
        wholes = BookSnapshotCheck(self._span)
        stretches = wholes.watching(read_stretches(self._reads.reader(BOOK), self._span))
        levels = BestLevelsCheck(self._did_quote_arrive_late)
        if not quotes_skip_reason:
            for tops in top_of_book_tables(stretches, self._span):
                self._compare_tops(tops, levels)
        for _ in stretches:
            pass
        by_quotes = (
            CheckResult.skipped("quotes", quotes_skip_reason) if quotes_skip_reason else levels.result(self._span)
        )
        return [by_quotes, *wholes.results()]

    def _did_quote_arrive_late(self, time_ns: int, best: Mapping[str, Decimal | None]) -> bool:
        [received_ns] = self._sources.clock.to_receipt(np.array([time_ns])).tolist()
        if received_ns == UNKNOWN:
            return False
        if self._may_lack_late_quote(received_ns):
            return True
        updates = self._reads.pages(BOOK, Range(time_ns, time_ns + 1), ("time_ns", "sequence"))
        sequence = max((one for page in updates for one in page["sequence"].drop_null().to_pylist()), default=None)
        names = ("time_ns", "received_ns", "sequence", *best)
        later = self._reads.pages(QUOTE, Range(received_ns, received_ns + LATE_NS_MAX), names)
        return has_matching_late_quote(best, sequence, later)

    def _may_lack_late_quote(self, received_ns: int) -> bool:
        """Return whether quotes without an exchange time become missing so soon that a late one may be among those."""
        if not subtract(Range(received_ns, received_ns + STALE_NS), self._complete_quote_ranges):
            return False
        near = Range(max(0, received_ns - LATE_NS_MAX), received_ns + STALE_NS)
        return any(is_undated(page).any() for page in self._reads.pages(QUOTE, near, ("time_ns", "received_ns")))

    def _compare_tops(self, tops: pa.Table, levels: BestLevelsCheck) -> None:
        """Compare best levels with quotes by sequence number if the channels share one, and otherwise by time."""
        is_left = tops["is_complete"].to_numpy()
        times = tops["time_ns"].to_numpy()
        if facts_of(self._day.ticker).has_shared_sequences:
            near = Range(max(0, int(times[0]) - LATE_NS_MAX), int(times[-1]) + LATE_NS_MAX)
            pages = self._reads.pages(QUOTE, near, SEQUENCED_COLUMNS)
            quotes = quotes_at_sequences(tops["sequence"].to_numpy(), pages, self._complete_quote_ranges)
            levels.compare_simultaneous(tops, quotes)
            is_left = is_left & quotes["bid_price"].is_null().to_numpy()
        if is_left.sum() >= UPDATES_MIN:
            book = tops.take(pa.array(np.arange(len(tops)), mask=~is_left))
            left = np.flatnonzero(is_left)
            hull = slice(int(left[0]), int(left[-1]) + 1)
            levels.add(times[hull], book[hull], lambda at: quotes_before(at + 1, self._sources))

    def _check_contract_kind(self, kind: Kind) -> list[CheckResult]:
        if kind in (FUNDING, OPEN_INTEREST):
            return self._run_check("live", lambda: [self._check_against_live_values(kind)], DERIVATIVE)
        if kind is not DERIVATIVE:
            return []
        [funding] = self._run_check("live", lambda: [self._check_against_live_values(FUNDING)], FUNDING)
        [interest] = self._run_check("live", lambda: [self._check_against_live_values(OPEN_INTEREST)], OPEN_INTEREST)
        return [_swap_result_sides(funding, "funding"), _swap_result_sides(interest, "interest")]

    def _check_against_live_values(self, kind: Kind) -> CheckResult:
        if not self._stored >= {kind.name, DERIVATIVE.name}:
            return CheckResult.skipped("live", f"it needs both the kinds {DERIVATIVE.name} and {kind.name}")
        compare = self._live_values.check_funding if kind is FUNDING else self._live_values.check_open_interest
        return compare(self._reads.pages(kind, self._span), self._span)

    @cached_property
    def _live_values(self) -> LiveValues:
        wider = Range(max(0, self._span.start_ns - LOOK_BACK_NS), self._span.end_ns)
        return LiveValues(self._reads.pages(DERIVATIVE, wider, LIVE_COLUMNS))

    @cached_property
    def _complete_quote_ranges(self) -> list[Range]:
        [near] = intersect(_JOIN.quote_span(self._span), [Range(0, self._span.end_ns + LOOK_BACK_NS)])
        return self._reads.proved(QUOTE, near)

    @cached_property
    def _sources(self) -> QuoteSources:
        return self._reads.quote_sources(self._complete_quote_ranges)

    def _run_check(self, witness: str, check: Callable[[], list[CheckResult]], *needed: Kind) -> list[CheckResult]:
        """Run a check, or skip it if a kind that it needs has a damaged file. That kind's verdict names the file."""
        for damaged in filter(None, map(self._damaged_file_message, needed)):
            return [CheckResult.skipped(witness, damaged)]
        try:
            return check()
        except RelayError as error:
            return [_read_failure(witness, error, self._span)]

    def _damaged_file_message(self, kind: Kind) -> str:
        files = self._files.get(kind.name)
        return _unreadable_file_message(files.differences[0].stored) if files and files.differences else ""


class _TradeAccumulator:
    """Accumulates the ids, the sums by minute and the sampled rows of a day's trades."""

    def __init__(self, ticker: str) -> None:
        self.numbers = TradeNumberCheck()
        self.minutes = PeriodSums(60, conventions_of(ticker))
        self.voters: list[pa.Table] = []

    def add(self, page: pa.Table, voters: pa.Table) -> None:
        self.numbers.add(page)
        self.minutes.add(page)
        self.voters.append(voters.select(["time_ns", "price", "taker_buy"]))


def _stored_ns(proved: Sequence[Range], minutes: set[int]) -> int:
    """Return the length of the proved time, plus the minutes that have rows but no proof.

    Without those minutes, one checked hour could make a whole day of unproved rows agree.
    """
    touched = {at for one in proved for at in range(one.start_ns // MINUTE_NS, one.end_ns // MINUTE_NS + 1)}
    return length_ns(proved) + len(minutes - touched) * MINUTE_NS


def _read_failure(witness: str, error: RelayError, span: Range) -> CheckResult:
    """Return the result of a check that met an unreadable file. Any other error is raised again."""
    if (location := unreadable_file_in_error(error)) is None:
        raise error
    if location.rpartition("/data/")[0].rpartition("/")[2] in SERIES_TABLES:
        return CheckResult.skipped(witness, _unreadable_file_message(location))
    # Candles, spans and gaps have no verdict of their own, so their damaged file is reported here.
    return CheckResult(witness, differences=(Difference(span.start_ns, "file", location, "it is damaged or lost"),))


def _has_failed_to_read(day: VerifiedDay) -> bool:
    files, *others = day.results
    is_named = any(one.what == "file" for result in others for one in result.differences)
    return is_named or (day.rows is None and not files.differences)


def _unreadable_file_message(location: str) -> str:
    return f"the file {location} cannot be read"


def _swap_result_sides(result: CheckResult, witness: str) -> CheckResult:
    """Return a comparison's result for its other side, by swapping the stored and the witness's values."""
    differences = tuple(replace(one, stored=one.witnessed, witnessed=one.stored) for one in result.differences)
    return replace(result, witness=witness, differences=differences)
