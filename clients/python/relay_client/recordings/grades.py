"""The grades of what a recording has stored, and whether the checks of its trades keep up. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from relay.model.graded_time import GradeTotals
from relay.model.grades import Grade
from relay.model.periods import DAY_NS, HOUR_NS, MINUTE_NS
from relay.model.ranges import Range
from relay.model.venues import may_have_local_numbers
from relay.tables.port import StoredSeries

__all__ = ["RecordingQuality", "late_checks_notice"]

_CHECK_DUE_MINUTES = 30
"""Candles settle, are fetched and are compared within about 20 minutes."""
_JUDGED_MIN_NS = 5 * MINUTE_NS


@dataclass(frozen=True, slots=True)
class RecordingQuality:
    """A recording's completeness by kind and period, and its grades by kind.

    Attributes:
        check_notice: says that the checks are not keeping up; otherwise empty.
    """

    completeness: Mapping[str, float | None]
    grades: Mapping[str, GradeTotals]
    check_notice: str


def late_checks_notice(trades: Iterable[StoredSeries], *, added_ns: int, now_ns: int) -> str:
    """Return a notice if recorded trades that only a candle can check are overdue; otherwise an empty text."""
    due_ns = now_ns - _CHECK_DUE_MINUTES * MINUTE_NS
    # A recording's first minute is not whole, so it can never be checked.
    if due_ns - added_ns < _JUDGED_MIN_NS:
        return ""
    # The hour shows at once that the checks have stopped, and the day shows a backlog behind the newest checks.
    judged = [Range(max(added_ns, start_ns), due_ns) for start_ns in (due_ns - HOUR_NS, now_ns - DAY_NS)]
    late = [one.ticker for one in trades if may_have_local_numbers(one.ticker) and _is_mostly_received(one, judged)]
    if not late:
        return ""
    markets = late[0] if len(late) == 1 else f"{len(late):,} markets, such as {late[0]},"
    return (
        f"the trades of {markets} are mostly still only received after {_CHECK_DUE_MINUTES} minutes: either the "
        "checks are not keeping up (see `relay status`), or the candles differ from the trades (see `relay verify`)"
    )


def _is_mostly_received(series: StoredSeries, judged: Iterable[Range]) -> bool:
    grades = series.grades
    return any(GradeTotals.of([grades.inside(within)]).usual is Grade.RECEIVED for within in judged)
