"""The argument ``grade`` of reads: time below that grade is reported as missing.

It is applied to a finished read. So it withholds no row, and a fetch never sees the time that it adds.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Any

from relay.errors import SettingsError
from relay.model.grades import Grade, parse_grade
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.ranges import Range, union
from relay.protocol.topics import MarketTopic
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.stored.books.results import BookSamples, BookUpdates, QuoteSamples
from relay_client.stored.stored_batches import StoredBatches
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.tick_flows import read_reports
from relay_client.ticker_lists import map_results
from relay_client.values.completeness import Completeness

__all__ = ["check_gradable", "with_least_grade"]

_Books = BookUpdates | BookSamples | QuoteSamples


def with_least_grade[T](context: ClientContext, reading: Flow[T], grade: str) -> Flow[T]:
    """Read the result of one ticker or several, and report its time below a grade as missing."""
    least = parse_grade(grade)
    found = yield from reading
    if least is Grade.RECEIVED:
        return found
    return (yield from map_results(found, partial(_at_least, context, least)))


def check_gradable(topics: Iterable[MarketTopic], grade: str) -> Grade:
    """Return a least grade. One above received is refused if a topic has bars."""
    least = parse_grade(grade)
    bars = [topic for topic in topics if topic.period_seconds is not None]
    if bars and least is not Grade.RECEIVED:
        raise _bars_error(bars[0], least)
    return least


def _bars_error(what: object, grade: Grade) -> SettingsError:
    return SettingsError(
        f"expected trades, quotes or books for the grade {grade}, got {what}; bars are at best received, "
        "so leave the grade out"
    )


def _at_least(context: ClientContext, least: Grade, found: Any) -> Flow[Any]:
    if isinstance(found, Completeness):
        return found.at_least(least)
    if isinstance(found, StoredRecords):
        report = found.completeness.at_least(least)
        return replace(found, completeness=report, warning=_with_note(found.warning, report))
    if isinstance(found, StoredBatches):
        if found.completeness is None:
            raise _bars_error(found.topic, least)
        report = found.completeness.at_least(least)
        missing = tuple(union([*found.missing, *report.below_grade_ranges]))
        return replace(found, completeness=report, missing=missing, warning=_with_note(found.warning, report))
    return (yield from _books_at_least(context, least, found))


def _books_at_least(context: ClientContext, least: Grade, found: _Books) -> Flow[_Books]:
    """Grade a result that has no report of its own."""
    if not found.span:
        return found
    kind = QUOTE if isinstance(found, QuoteSamples) else BOOK
    reports = yield from read_reports(context, kind, [found.ticker], found.span, timeout_s=None)
    report = reports[found.ticker].at_least(least)
    if not isinstance(found, BookUpdates):
        # Samples claim nothing about the time between them.
        times = found._rows["time_ns"].to_numpy().copy()
        times.sort()
        sampled = tuple(part for part in report.below_grade_ranges if _holds_any(part, times))
        report = replace(report, below_grade_ranges=sampled)
    missing = tuple(union([*found.missing, *report.below_grade_ranges]))
    return replace(found, missing=missing, warning=_with_note(found.warning, report))


def _holds_any(part: Range, ascending_ns: Any) -> bool:
    return bisect_left(ascending_ns, part.start_ns) < bisect_left(ascending_ns, part.end_ns)


def _with_note(warning: str, report: Completeness) -> str:
    return "; ".join(filter(None, (warning, report.grade_warning)))
