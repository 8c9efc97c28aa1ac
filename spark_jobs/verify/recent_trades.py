"""Compares the last hours' trades that have local numbers with the exchange's candles (decision 0094)."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import pyarrow as pa

from relay.model.candles.conventions import conventions_of
from relay.model.contracts import is_contract
from relay.model.kinds.registry import TICK
from relay.model.periods import MINUTE_NS, align_down_ns
from relay.model.ranges import Range, common, intersect, minute_of, subtract_all, union
from relay.model.venues import may_have_local_numbers
from relay.protocol.recordings import CHECK_PERIOD_SECONDS, CHECK_REACH_NS
from relay.tables.check_results import CheckResult
from relay.tables.reader import LocalTableReader
from relay.tables.rows.coverage import SeriesCoverage
from relay.tables.rows.period_sums import SUMMED_COLUMNS, PeriodSums
from relay.tables.rows.tickers import rows_by_ticker
from relay.tables.values import FeedRange
from relay.tables.verify.candles import StoredCandles, check_against_candles
from relay.tables.verify.findings import Agreement, short_minutes, with_shift_margins
from relay.tables.verify.marks import Finding, loss_marks

__all__ = ["RecentTradeCheck"]

_TRADE_COLUMNS = pa.schema(map(TICK.storage.columns.field, ("ticker", *SUMMED_COLUMNS)))
_STEP_NS = MINUTE_NS
"""The time whose trades are in memory at once."""
_MINUTES_KEPT = 60
"""How many of a market's newest minutes with trades show whether its candles usually agree."""
_UNSHIFTED_MINUTES_MIN = 15
"""After so many minutes have agreed without a shift, a short candle is a loss even if a shift could explain it."""


@dataclass(slots=True)
class _Market:
    """What is known of one market.

    Attributes:
        settled_ns: the time before it has been compared with settled candles.
        coverage: its candles' coverage at the last comparison.
        has_agreed: by the start of each minute with trades.
        shifts_trades: its candles have been seen to count trades in adjacent minutes. Such minutes count as agreeing.
        doubtful: the time that may lack trades because of a difference that is no longer compared.
    """

    settled_ns: int
    coverage: SeriesCoverage = field(default_factory=SeriesCoverage)
    has_agreed: dict[int, bool] = field(default_factory=dict)
    shifts_trades: bool = False
    doubtful: Sequence[Range] = ()

    @property
    def agreement(self) -> Agreement:
        agreed = sum(self.has_agreed.values())
        return Agreement(agreed, len(self.has_agreed) - agreed)

    def count(self, result: CheckResult, traded: Sequence[int]) -> None:
        """Note which minutes have agreed. Those without any trade say nothing about the exchange's rules."""
        self.has_agreed |= {at: True for at in traded if intersect(minute_of(at), result.checked)}
        self.shifts_trades |= result.shifts_trades
        for at in {one.time_ns for one in result.differences}:
            shifted = result.shifted if self.shifts_trades else None
            self.has_agreed[at] = shifted is not None and not intersect(minute_of(at), shifted.unexplained)
        self.has_agreed = dict(sorted(self.has_agreed.items())[-_MINUTES_KEPT:])

    def short_time(self, result: CheckResult, *, may_shift: bool) -> Sequence[Range]:
        """Return the time whose candles have trades that are not stored."""
        if not may_shift or result.shifted is None:
            return short_minutes(result, self.agreement)
        if self.shifts_trades or self.agreement.agreed < _UNSHIFTED_MINUTES_MIN:
            return result.shifted.short
        return union([*result.shifted.short, *short_minutes(result, self.agreement)])


class RecentTradeCheck:
    """Follows the candles of a minute that recordings fetch.

    Only a settled candle makes time checked. A provisional one can already show a loss.
    """

    def __init__(self) -> None:
        self._markets: dict[str, _Market] = {}

    def findings(self, tables: LocalTableReader, now_ns: int, *, stopping: threading.Event) -> list[Finding]:
        """Compare the markets that have new candles. Call :meth:`restart` if the findings cannot be stored."""
        reach = Range(align_down_ns(now_ns - CHECK_REACH_NS, CHECK_PERIOD_SECONDS), now_ns)
        coverages = tables.coverage_by_ticker(CHECK_PERIOD_SECONDS, since_ns=reach.start_ns)
        self._markets = {
            ticker: self._markets.get(ticker) or _Market(reach.start_ns)
            for ticker in coverages
            if may_have_local_numbers(ticker)
        }
        due = {}
        for ticker, market in self._markets.items():
            # One minute is compared again, because volume may move across its end.
            since = Range(max(reach.start_ns, market.settled_ns - MINUTE_NS), now_ns)
            coverage = _coverage_within(coverages[ticker], since)
            if coverage != _coverage_within(market.coverage, since) and coverage.delivered:
                due[ticker] = coverage
        results = self._compare(tables, due, stopping)
        agreements = self._agreement_by_exchange()
        # A quiet market seldom trades near the end of a minute, so the others show its exchange's rule sooner.
        shifting = {_exchange_of(ticker) for ticker, market in self._markets.items() if market.shifts_trades}
        return [
            self._conclude(ticker, due[ticker], result, agreements, may_shift=_exchange_of(ticker) in shifting)
            for ticker, result in results.items()
        ]

    def restart(self) -> None:
        """Compare all of the last hours again."""
        self._markets.clear()

    def _compare(
        self, tables: LocalTableReader, due: Mapping[str, SeriesCoverage], stopping: threading.Event
    ) -> dict[str, CheckResult]:
        asked = [FeedRange(ticker, TICK.name, _hull(coverage.delivered)) for ticker, coverage in due.items()]
        # The complete time is read first, so that the trades which are read afterwards include all of it.
        complete = _complete_or_short_time(tables, asked)
        if not complete:
            return {}
        hulls = {ticker: _hull(own) for ticker, own in complete.items()}
        sums = _sum_trades(tables, hulls, stopping)
        if stopping.is_set():
            return {}
        bars = tables.read_bars_of(list(hulls), CHECK_PERIOD_SECONDS, within=_hull(list(hulls.values())))
        fetched = dict(rows_by_ticker(bars))
        answers = tables.provisional_candles(list(hulls), since_ns=min(one.start_ns for one in hulls.values()))
        results = {}
        for ticker, hull in hulls.items():
            candles = StoredCandles(bars[fetched.get(ticker, slice(0, 0))], due[ticker].covered)
            settled_ns = max((one.end_ns for one in candles.covered), default=0)
            provisional = {at: bar for at, bar in answers.get(ticker, {}).items() if at >= settled_ns}
            results[ticker] = check_against_candles(
                sums[ticker], candles, complete[ticker], hull, provisional=provisional
            )
            self._markets[ticker].count(results[ticker], list(sums[ticker].bars()))
        return results

    def _agreement_by_exchange(self) -> dict[tuple[str, bool], Agreement]:
        groups = defaultdict[tuple[str, bool], list[Agreement]](list)
        for ticker, market in self._markets.items():
            groups[_exchange_of(ticker)].append(market.agreement)
        return {exchange: Agreement.total(own) for exchange, own in groups.items()}

    def _conclude(
        self,
        ticker: str,
        coverage: SeriesCoverage,
        result: CheckResult,
        agreements: Mapping[tuple[str, bool], Agreement],
        *,
        may_shift: bool,
    ) -> Finding:
        market = self._markets[ticker]
        agreeing = subtract_all(common(result.checked, coverage.covered), [*result.doubtful, *market.doubtful])
        lost: list[Range] = []
        if market.agreement.shows_losses(agreements[_exchange_of(ticker)]):
            # The first and the newest minute lack a neighbor, in whose candle the difference might cancel.
            inner = Range(market.settled_ns, coverage.delivered[-1].end_ns - MINUTE_NS)
            lost = intersect(inner, market.short_time(result, may_shift=may_shift))
        market.coverage = coverage
        if coverage.covered:
            market.settled_ns = max(market.settled_ns, coverage.covered[-1].end_ns - MINUTE_NS)
        next_start_ns = market.settled_ns - MINUTE_NS
        doubtful = union([*market.doubtful, *result.doubtful])
        market.doubtful = [one for one in doubtful if one.start_ns < next_start_ns < one.end_ns]
        finding = Finding(ticker, TICK.name, agreeing, result.doubtful, lost)
        return with_shift_margins(finding) if may_shift else finding


def _complete_or_short_time(tables: LocalTableReader, asked: Sequence[FeedRange]) -> dict[str, list[Range]]:
    """Return the complete time, and that which a candle has made missing, since the settled one may revoke that."""
    if not asked:
        return {}
    found = {one.ticker: list(own) for one, own in zip(asked, tables.proved_of(asked), strict=True)}
    spans = tables.read_spans_of(TICK, list(found), within=_hull([one.within for one in asked]))
    for mark in loss_marks(spans).to_pylist():
        found[mark["ticker"]].append(Range(mark["start_ns"], mark["end_ns"]))
    return {one.ticker: own for one in asked if (own := intersect(one.within, found[one.ticker]))}


def _sum_trades(
    tables: LocalTableReader, hulls: Mapping[str, Range], stopping: threading.Event
) -> dict[str, PeriodSums]:
    """Sum the trades of each market's range. The markets share row groups, so they are read together."""
    snapshot = tables.snapshot(TICK)
    sums = {ticker: PeriodSums(CHECK_PERIOD_SECONDS, conventions_of(ticker)) for ticker in hulls}
    for step in _steps(_hull(list(hulls.values()))):
        if stopping.is_set():
            break
        tickers = [
            ticker for ticker, hull in hulls.items() if hull.start_ns < step.end_ns and step.start_ns < hull.end_ns
        ]
        PeriodSums.add_markets(sums, snapshot.read_many(tickers, step, _TRADE_COLUMNS))
    return sums


def _steps(whole: Range) -> Iterator[Range]:
    for start_ns in range(whole.start_ns, whole.end_ns, _STEP_NS):
        yield Range(start_ns, min(whole.end_ns, start_ns + _STEP_NS))


def _coverage_within(coverage: SeriesCoverage, within: Range) -> SeriesCoverage:
    provisional = tuple(one for one in coverage.provisional if intersect(within, [one.span]))
    return SeriesCoverage(tuple(intersect(within, coverage.covered)), provisional)


def _hull(ranges: Sequence[Range]) -> Range:
    return Range(min(one.start_ns for one in ranges), max(one.end_ns for one in ranges))


def _exchange_of(ticker: str) -> tuple[str, bool]:
    """Return a market's exchange and type, because the candles of spot markets and contracts are made apart."""
    return ticker.rpartition(".")[2], is_contract(ticker)
