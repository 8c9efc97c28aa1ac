"""Turns the results of witnesses into findings, which change grades (decision 0094). No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import NamedTuple

from relay.model.candles.shifted_trades import SHIFT_MAX_NS
from relay.model.kinds.registry import QUOTE, TICK
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range, intersect, length_ns, minute_of, subtract_all, union
from relay.model.venues import may_have_local_numbers
from relay.tables.check_results import CheckResult
from relay.tables.verify.marks import Finding
from relay.tables.verify.verdicts import ARCHIVE, CANDLES, VerifiedDay

__all__ = ["Agreement", "findings_of", "short_minutes", "with_shift_margins"]

_WITNESSES = {TICK.name: (CANDLES, ARCHIVE), QUOTE.name: ("book",)}
"""The witnesses that would show a lost row. Quotes do not check a book, because they show only its best levels."""
_AGREED_MIN = 5
_DIFFERENCES_FEW = 2
_STEADY_RATIO = 2


class Agreement(NamedTuple):
    """How many minutes with trades have agreed with their candles, and how many have not."""

    agreed: int = 0
    differed: int = 0

    @classmethod
    def total(cls, parts: Iterable[Agreement]) -> Agreement:
        """Return the sum."""
        return cls(*map(sum, zip(*parts, strict=True)))

    def shows_losses(self, exchange: Agreement) -> bool:
        """Return whether this market's candles may make time missing. Otherwise they may follow an unknown rule.

        Two thirds of the exchange's candles must agree. So must half of the market's own, because a rule may show
        only in busy markets.
        """
        is_exchange_usual = exchange.agreed >= max(_AGREED_MIN, 2 * exchange.differed)
        return is_exchange_usual and self.differed <= max(_DIFFERENCES_FEW, self.agreed)


def short_minutes(candles: CheckResult, market: Agreement) -> list[Range]:
    """Return the minutes whose candle has more volume than their trades, unless an adjacent candle may have less.

    An adjacent minute that could not be compared counts as such, unless the market's candles mostly agree.
    """
    volumes = [one for one in candles.differences if one.what == "volume"]
    is_short = {one.time_ns: Decimal(one.stored) < Decimal(one.witnessed) for one in volumes}
    is_steady = market.agreed >= max(_AGREED_MIN, _STEADY_RATIO * market.differed)

    def may_offset(start_ns: int) -> bool:
        if start_ns in is_short:
            return not is_short[start_ns]
        return not is_steady and not intersect(minute_of(start_ns), candles.checked)

    short = [at for at in is_short if is_short[at]]
    if candles.shifted and candles.shifted.excesses:
        short = [at for at in short if intersect(minute_of(at), candles.shifted.unexplained)]
    return [minute_of(at) for at in short if not may_offset(at - MINUTE_NS) and not may_offset(at + MINUTE_NS)]


def with_shift_margins(finding: Finding) -> Finding:
    """Return the finding for a market whose lost trade may lie just outside the minute whose candle shows it.

    A minute can also agree because a shifted trade has the amount of a lost one, so its neighbors must agree too.
    """
    inner = (Range(one.start_ns + MINUTE_NS, one.end_ns - MINUTE_NS) for one in finding.agreeing)
    lost = union(Range(one.start_ns - SHIFT_MAX_NS, one.end_ns + SHIFT_MAX_NS) for one in finding.lost)
    return finding._replace(agreeing=list(filter(None, inner)), lost=lost)


def findings_of(days: Iterable[VerifiedDay]) -> Iterator[Finding]:
    """Yield what verdicts show about the grades of their days."""
    for day in days:
        if day.rows is None or (day.kind == TICK.name and not may_have_local_numbers(day.ticker)):
            continue
        results = [one.original or one for one in day.results if one.witness in _WITNESSES.get(day.kind, ())]
        if not results:
            continue
        differing = [span for one in results for span in one.doubtful]
        agreeing = subtract_all((span for one in results for span in one.checked), differing)
        finding = Finding(day.ticker, day.kind, agreeing, differing)
        candles = day.result_of(CANDLES)
        yield _with_lost_trades(finding, candles.original or candles) if candles else finding


def _with_lost_trades(finding: Finding, candles: CheckResult) -> Finding:
    """A whole day of one market says enough about the exchange's candles."""
    differed = len({one.time_ns for one in candles.differences}) + candles.unlisted
    if candles.shifted and candles.shifts_trades:
        unexplained = length_ns(candles.shifted.unexplained) // MINUTE_NS
        own = Agreement(candles.agreed_minutes + differed - unexplained, unexplained)
        return with_shift_margins(finding._replace(lost=candles.shifted.short if own.shows_losses(own) else ()))
    own = Agreement(candles.agreed_minutes, differed)
    is_trusted = candles.moved is None and own.shows_losses(own)
    return finding._replace(lost=short_minutes(candles, own) if is_trusted else ())
