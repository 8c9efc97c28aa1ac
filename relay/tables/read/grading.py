"""Grades the complete time of a series (decision 0094). Every call, list and job gets its grades here.

:mod:`~relay.tables.read.missing` decides which time is complete. All of that is at least received.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from relay.model.books.confirmed import last_update_ns
from relay.model.evidence import CHECKED_NUMBER, Run, Span, has_exchange_ids, joined
from relay.model.exchanges import facts_of
from relay.model.grades import BOOK_GRADES, Grade
from relay.model.id_series import exchange_id
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.model.sources import API, FEED, file_of
from relay.model.venues import has_local_numbers
from relay.tables.read.missing import Evidence
from relay.tables.rows.correction_marks import removes_a_check

__all__ = ["BOOK_RUNS_MAX", "HigherGrades", "grade_time"]

BOOK_RUNS_MAX = 4_000
"""The most runs of books whose last rows one call reads. The shortest others count as received."""
_FIRST_IDS = (0, 1)


class HigherGrades(NamedTuple):
    """The parts of the complete time that are more than received. They are ascending and disjoint."""

    proved: RangeArray
    checked: RangeArray


def grade_time(
    kind: Kind,
    ticker: str,
    evidence: Evidence,
    complete: Sequence[Range],
    *,
    within: Range,
    book_runs_max: int = BOOK_RUNS_MAX,
) -> HigherGrades:
    """Return which of the complete time in a range is proved, and which is checked."""
    found: dict[Grade | None, list[Range]] = {Grade.PROVED: []}
    found[Grade.CHECKED] = [_range_of(span) for span in evidence.spans if span.last == CHECKED_NUMBER]
    facts = facts_of(ticker)
    book_grade = BOOK_GRADES.get(facts.books) if facts.books else None
    if kind is TICK:
        found[Grade.PROVED] += _proved_trades(ticker, evidence)
    elif book_grade and kind is BOOK:
        found[book_grade] += _confirmed_books(evidence, within, book_runs_max)
    elif book_grade and kind is QUOTE and facts.has_quotes_from_books:
        between = [Range(run.first_ns + 1, run.last_ns) for run in joined(evidence.runs)]
        found[book_grade] += RangeArray.of(between).without(_unchecked_by_feed(evidence.spans))
    missing = RangeArray.of(complete).holes(within)
    proved = RangeArray.of(found[Grade.PROVED]).inside(within).without(missing)
    checked = RangeArray.of(found[Grade.CHECKED]).inside(within).without(RangeArray.of(missing, proved))
    return HigherGrades(proved, checked)


def _proved_trades(ticker: str, evidence: Evidence) -> list[Range]:
    """Return the time between consecutive ids, and that of fetches.

    An archive proves its time only with consecutive ids, because nothing else would show a missing line. Nothing
    proves the time before a market's first id, because an exchange may serve no trade of an earlier listing.
    """
    runs = joined(evidence.runs)
    between = [Range(run.first_ns + 1, run.last_ns) for run in runs if has_exchange_ids(run)]
    has_ids = not has_local_numbers(ticker)
    fetched = (span for span in evidence.spans if span.source != FEED and not file_of(span.source))
    pages = RangeArray.of([_range_of(span) for span in fetched if has_ids or span.source == API])
    before_first = [Range(0, run.first_ns) for run in runs if exchange_id(run.first) in _FIRST_IDS]
    return [*between, *pages.without(before_first)]


def _confirmed_books(evidence: Evidence, within: Range, runs_max: int) -> Sequence[Range]:
    """Return the time between each run's first row and its last update.

    Updates that the run lacks may share the timestamp of either. After the last one, only a further update would show
    that none was left out. Where runs overlap, a read may follow either, so the time must be confirmed in both.
    """
    if evidence.read is None:
        return []
    touching = [run for run in joined(evidence.runs) if run.last_ns >= within.start_ns and run.first_ns < within.end_ns]
    confirmed = []
    unconfirmed = _unchecked_by_feed(evidence.spans)
    for index, run in enumerate(sorted(touching, key=_length_ns, reverse=True)):
        end_ns = last_update_ns(evidence.read, run, within) if index < runs_max else run.first_ns
        confirmed.append(Range(run.first_ns + 1, end_ns))
        unconfirmed += [Range(run.first_ns, run.first_ns + 1), Range(end_ns, run.last_ns + 1)]
    return RangeArray.of(confirmed).without([one for one in unconfirmed if one])


def _unchecked_by_feed(spans: Sequence[Span]) -> list[Range]:
    """Return the time of files, and that in which a user's correction has removed the check of a book's updates."""
    return [_range_of(span) for span in spans if file_of(span.source) or removes_a_check(span)]


def _range_of(span: Span) -> Range:
    return Range(span.start_ns, span.end_ns)


def _length_ns(run: Run) -> int:
    return run.last_ns - run.first_ns
