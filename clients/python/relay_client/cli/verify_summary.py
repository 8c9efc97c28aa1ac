"""Summaries of the results of ``relay verify``, which a user can safely publish.

They hold no price, amount, address, path or key: only names, counts, times and ratios.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal, InvalidOperation

from relay import __version__
from relay.model.ranges import minute_of
from relay.model.times import format_ns
from relay.tables.check_results import CheckResult, Difference
from relay.tables.verify.headlines import format_verdict_summary, percent_text
from relay.tables.verify.verdicts import VerifiedDay

__all__ = ["exchange_lines", "format_checked_share", "market_lines", "report_text"]

_DAYS_SHOWN_MAX = 10
_NO_ROWS = "unchecked: no rows in this range; choose another with --last or --start"


def market_lines(days: Sequence[VerifiedDay]) -> Iterator[str]:
    """Yield one line for each market, those that differ first. Each data kind and day counts once."""
    markets: dict[str, list[VerifiedDay]] = {}
    for day in sorted(days, key=lambda one: (one.verdict != "differs", one.ticker)):
        markets.setdefault(day.ticker, []).append(day)
    width = max(map(len, markets), default=0)
    for ticker, own in markets.items():
        is_empty = all(day.rows == 0 and not day.difference_count for day in own)
        yield f"{ticker:<{width}}  {_NO_ROWS if is_empty else format_verdict_summary(own)}"


def exchange_lines(days: Sequence[VerifiedDay]) -> Iterator[str]:
    """Yield for each exchange which of its witnesses differ, agree, or were always skipped."""
    for exchange, own in _group_by_exchange(days).items():
        named = [(f"{day.kind} {result.witness}", result) for day in own for result in day.results]
        differing = {name: None for name, result in named if result.difference_count}
        agreeing = {name: None for name, result in named if result.checked and name not in differing}
        skipped = {name: None for name, _ in named if name not in differing and name not in agreeing}
        yield f"{exchange}: {format_verdict_summary(own)}"
        for title, names in (("differs", differing), ("no difference", agreeing), ("not checked", skipped)):
            if names:
                yield f"  {title + ':':<15}{', '.join(names)}"
        for text in sorted({text for day in own for text in day.corrections}):
            yield f"  {'corrected:':<15}{text}"


def report_text(days: Sequence[VerifiedDay], *, is_simulated: bool) -> str:
    """Return the file of ``--report``."""
    source = "simulated exchanges" if is_simulated else "real exchanges or imported files"
    lines = [f"relay verify, Market Relay {__version__}, {source}", "", *exchange_lines(days)]
    for own in _group_by_exchange(days).values():
        shown = sorted(own, key=lambda day: day.verdict != "differs")[:_DAYS_SHOWN_MAX]
        lines += ["", *(line for day in shown for line in _day_lines(day))]
        if len(own) > len(shown):
            lines.append(f"and {len(own) - len(shown):,} more")
    return "\n".join([*lines, ""])


def format_checked_share(day: VerifiedDay, result: CheckResult) -> str:
    """Return, as text, the share of the stored time that a witness has checked."""
    return f"checked {percent_text(result.checked_ns, day.stored_ns)} of the stored time"


def _group_by_exchange(days: Sequence[VerifiedDay]) -> dict[str, list[VerifiedDay]]:
    found: dict[str, list[VerifiedDay]] = {}
    for day in days:
        if day.rows != 0 or day.difference_count:
            found.setdefault(day.exchange, []).append(day)
    return dict(sorted(found.items()))


def _day_lines(day: VerifiedDay) -> Iterator[str]:
    rows = "" if day.rows is None else f", {day.rows:,} rows"
    yield f"{day.ticker} {day.kind} {day.span}: {day.verdict}{rows}, missing ranges: {len(day.holes):,}"
    for result in day.results:
        if result.differences:
            first = result.differences[0]
            minute = format_ns(minute_of(first.time_ns).start_ns)
            count = result.difference_count
            ratio_text = _format_witness_ratio(first)
            yield f"  {result.witness:<10}differences: {count:,}, from {minute}: {first.what}{ratio_text}"
        elif result.checked:
            yield f"  {result.witness:<10}no difference; {format_checked_share(day, result)}"


def _format_witness_ratio(difference: Difference) -> str:
    try:
        ratio = Decimal(difference.stored.removeprefix("about ")) / Decimal(difference.witnessed)
    except InvalidOperation, ZeroDivisionError:
        return ""
    return f", {ratio:.3g} times the witness's"
