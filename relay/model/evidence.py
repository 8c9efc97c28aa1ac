"""The evidence rule for trades: which time is proved to be stored in full (decision 0073).

Time is proved between two stored trades with consecutive ids, and where a feed or an import has recorded a span. The
absence of a gap message proves nothing.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import TYPE_CHECKING, Any, NamedTuple

from relay.model import sources
from relay.model.intervals import IntervalSet
from relay.model.periods import DAY_NS, MILLISECOND_NS, SECOND_NS
from relay.model.ranges import Range, subtract_all, union

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = [
    "CHECKED_NUMBER",
    "COUNTED_NUMBERS",
    "LOCAL_NUMBERS",
    "LOSS_NUMBER",
    "REACH_NS",
    "UNORDERED_NUMBER",
    "WITNESSED",
    "Run",
    "Span",
    "SpanSource",
    "count_rows_without_id",
    "find_consecutive_runs",
    "has_exchange_ids",
    "instant_end_ns",
    "joined",
    "proved",
    "source_of",
    "unrefuted_spans",
    "unrefuted_spans_from_dicts",
]

LOCAL_NUMBERS = range(10**15, 10**16)
"""Ids that a feed gives to trades without consecutive ones. They start at a time in microseconds."""
COUNTED_NUMBERS = range(10**15, 10**15 + 10**14)
"""The local numbers of imported trades whose ids rise by one: the start of this range plus the id.

As times they lie before 2005, so no feed gives them.
"""

LOSS_NUMBER = -(2**62) + 1
"""A span with this ``last`` proves nothing. It marks time in which a second source has shown that rows are missing."""
CHECKED_NUMBER = LOSS_NUMBER + 1
"""A span with this ``last`` proves nothing either. It marks complete time with which a second source agrees."""
UNORDERED_NUMBER = LOSS_NUMBER + 2
"""A span with this ``last`` marks a timestamp whose trades are stored out of order. Nothing outweighs it."""
REACH_NS = 32 * DAY_NS
"""How far outside a range its neighboring trades are looked for. A longer silence is unknown."""
WITNESSED = "/witnessed"
"""The suffix of a span's ``origin`` if a second source has confirmed the span."""
_UNNOTICED_GAP_CAUSES = ("SILENCE", "SEQUENCE")


class Run(NamedTuple):
    """Stored trades with consecutive ids, and the times of the first and the last."""

    first: int
    last: int
    first_ns: int
    last_ns: int


class SpanSource(StrEnum):
    """What recorded a span."""

    FEED = "FEED"
    IMPORT = "IMPORT"
    FETCH = "FETCH"
    CHECK = "CHECK"
    """A comparison of stored rows with a second source. It writes only marks."""


class Span(NamedTuple):
    """A claim about [start_ns, end_ns): no trade before ``first`` and none after ``last`` lies in it.

    It extends the stored run that begins or ends with that id, so it has no effect while the table lacks the trade.
    Without either id, it claims that all rows of the range are stored.

    Attributes:
        is_witnessed: a second source has shown the same state, so a run that begins inside it does not refute it.
        source: see :func:`source_of`.
        origin: the column of ``market.spans``.
    """

    start_ns: int
    end_ns: int
    first: int | None = None
    last: int | None = None
    is_witnessed: bool = False
    source: str = sources.FEED
    origin: str = ""


def source_of(span: Mapping[str, Any]) -> str:
    """Return the source of a row of ``market.spans``, as :mod:`relay.model.sources` names it."""
    if span["source"] in (SpanSource.FEED, SpanSource.CHECK):
        return sources.FEED
    if span["source"] == SpanSource.IMPORT:
        return sources.file_source(span["origin"])
    return span.get("fetched_from") or sources.UNKNOWN


def find_consecutive_runs(rows: pa.Table | pa.RecordBatch, number: str = "trade_number") -> list[Run]:
    """Return the runs of consecutive values in the column ``number``, ascending. The rows also need ``time_ns``."""
    import numpy as np

    numbers, times = (np.asarray(rows[name]) for name in (number, "time_ns"))
    steps = np.diff(numbers)
    if (steps <= 0).any() or (len(numbers) and numbers[0] < 0):
        order = np.argsort(numbers, kind="stable")
        # An import makes up negative numbers for trades without ids, and those prove nothing.
        order = order[numbers[order] >= 0]
        numbers = numbers[order]
        times = times[order]
        steps = np.diff(numbers)
    if not len(numbers):
        return []
    ends = np.flatnonzero(steps > 1)
    firsts = np.append(0, ends + 1)
    lasts = np.append(ends, len(numbers) - 1)
    columns = numbers[firsts], numbers[lasts], times[firsts], times[lasts]
    return list(map(Run, *(column.tolist() for column in columns), strict=True))


def count_rows_without_id(rows: pa.Table | pa.RecordBatch, number: str = "trade_number") -> int:
    """Return how many rows were imported without an id."""
    import numpy as np

    return int(np.count_nonzero(np.asarray(rows[number]) < 0))


def joined(runs: Iterable[Run]) -> list[Run]:
    """Return runs ascending, with those that touch or overlap joined."""
    found: list[Run] = []
    for run in sorted(runs):
        if not found or run.first > found[-1].last + 1:
            found.append(run)
        elif run.last > found[-1].last:
            found[-1] = found[-1]._replace(last=run.last, last_ns=run.last_ns)
    return found


def unrefuted_spans(spans: pa.Table, gaps: pa.Table) -> list[Span]:
    """Return the rows of one ticker in ``market.spans`` that its rows in ``market.gaps`` do not refute.

    A feed that missed a trade without noticing has wrongly recorded that time as having no trades.
    """
    return unrefuted_spans_from_dicts(spans.to_pylist(), gaps.select(["first_number", "cause"]).to_pylist())


def unrefuted_spans_from_dicts(spans: Iterable[Mapping[str, Any]], gaps: Iterable[Mapping[str, Any]]) -> list[Span]:
    """Return the same as :func:`unrefuted_spans`, for rows that are dictionaries."""
    unnoticed = (gap["first_number"] for gap in gaps if gap["cause"] in _UNNOTICED_GAP_CAUSES)
    refuted = {first - 1 for first in unnoticed if first is not None}
    return [_row_to_span(row) for row in spans if row["source"] != SpanSource.FEED or row["last_number"] not in refuted]


def _row_to_span(row: Mapping[str, Any]) -> Span:
    origin = row.get("origin", "")
    is_witnessed = row["source"] == SpanSource.FEED and origin.endswith(WITNESSED)
    numbers = row["first_number"], row["last_number"]
    return Span(row["start_ns"], row["end_ns"], *numbers, is_witnessed, source_of(row), origin)


def instant_end_ns(time_ns: int) -> int:
    """Return the end of the second or millisecond to which an exchange may have rounded a trade's time down."""
    step_ns = MILLISECOND_NS if time_ns % SECOND_NS else SECOND_NS
    return (time_ns // step_ns + 1) * step_ns


def has_exchange_ids(run: Run) -> bool:
    """Return whether a run of trades is numbered by the exchange's consecutive ids."""
    return run.first not in LOCAL_NUMBERS or run.first in COUNTED_NUMBERS


def proved(runs: Sequence[Run], spans: Iterable[Span]) -> list[Range]:
    """Return the time of which every trade is stored, ascending. Runs that overlap contradict each other.

    Args:
        runs: from :func:`joined`. They must include the neighbors of the range in question, or its edges are unknown.
        spans: the spans that touch the range in question.
    """
    spans = _without_refuted_empty_fetches(spans, runs)
    whole, starts, ends = _index_spans(spans)
    _, _, witnessed = _index_spans(span for span in spans if span.is_witnessed)
    is_local = all(run.first in LOCAL_NUMBERS for run in runs)
    known = IntervalSet(() if is_local else ((one.start_ns, one.end_ns - 1) for one in whole))
    if is_local:
        # Sort by time: local numbers derive from clocks, so a run that fills a hole may be numbered out of order.
        runs = sorted(runs, key=lambda run: (run.first_ns, run.first))
        runs = _without_fills_of_runs(runs, whole)
        whole += _first_instants(runs, spans, ends)
    holes = []
    for index, run in enumerate(runs):
        # Exclude the run's first and last timestamp, because a missing adjacent trade may share either one.
        start_ns = run.first_ns + 1
        end_ns = run.last_ns
        before = runs[index - 1] if index else None
        after = runs[index + 1] if index + 1 < len(runs) else None
        # Ignore a span that reaches the neighboring run, because it leaves no time for the missing ids.
        if run.first in starts and (before is None or starts[run.first] > before.last_ns):
            start_ns = min(start_ns, starts[run.first])
        if run.last in ends and (after is None or ends[run.last] <= after.first_ns):
            end_ns = max(end_ns, ends[run.last])
        elif run.last in witnessed and after is not None:
            # Use the witnessed span although it reaches the next run. That run begins by repeating this state, with the
            # time of either the state's last change or the new subscription.
            limit_ns = witnessed[run.last] if after.first_ns <= run.last_ns else after.first_ns
            end_ns = max(end_ns, min(witnessed[run.last], limit_ns))
        if after is not None:
            holes.append((min(run.last_ns, after.last_ns) if is_local else run.last_ns, after.first_ns))
        known.add_span(start_ns, end_ns - 1)
    for first_ns, last_ns in holes:
        if not known.absent(first_ns, last_ns):
            known.remove_span(min(first_ns, last_ns), max(first_ns, last_ns))
    found = [Range(first, last + 1) for first, last in known.spans]
    if lost := [Range(span.start_ns, span.end_ns) for span in spans if span.last == LOSS_NUMBER]:
        # The exchange's ids, a fetch and a file outweigh the mark of a loss. Raw messages have that loss too.
        counted = [Range(run.first_ns + 1, run.last_ns) for run in runs if has_exchange_ids(run)]
        fetched = [Range(span.start_ns, span.end_ns) for span in spans if span.source == sources.API]
        stated, _, _ = _index_spans(span for span in spans if not sources.is_raw_source(span.source))
        lost = subtract_all(lost, [*counted, *fetched, *stated])
        found = subtract_all(found, lost)
        whole = subtract_all(whole, lost)
    # A jump between local numbers does not refute the span of a fetch or a file.
    found = union([*found, *whole]) if is_local else found
    unordered = [Range(span.start_ns, span.end_ns) for span in spans if span.last == UNORDERED_NUMBER]
    return subtract_all(found, unordered) if unordered else found


def _first_instants(runs: Sequence[Run], spans: Iterable[Span], ends: Mapping[int, int]) -> list[Range]:
    """Return the first timestamps of runs, for which a page has added all trades that the run lacks.

    Those trades may form a run of their own with the same timestamp. The page's span holds only once the feed's trades
    of that timestamp are stored too, which a later trade or the feed's quiet span shows.
    """
    stated = {(span.first, span.start_ns) for span in spans if span.source == sources.API and span.last is None}
    return [
        Range(run.first_ns, run.first_ns + 1)
        for run in runs
        if (run.first, run.first_ns) in stated and max(run.last_ns, ends.get(run.last, 0)) > run.first_ns
    ]


def _without_refuted_empty_fetches(spans: Iterable[Span], runs: Sequence[Run]) -> list[Span]:
    """Drop the spans in which an exchange's API had no trade with an id, although one is stored.

    An exchange answers so for the time before it listed a market again. The spans of trades with local numbers have no
    ids either, but do contain rows. So do those of kinds such as funding, whose negative numbers form no runs.
    """
    if any(run.first in LOCAL_NUMBERS for run in runs):
        return list(spans)
    times_ns = sorted(time_ns for run in runs for time_ns in (run.first_ns, run.last_ns))

    def is_refuted(span: Span) -> bool:
        if span.source != sources.API or span.first is not None or span.last is not None:
            return False
        # An API and a socket may round one trade's time differently.
        return bisect_left(times_ns, span.start_ns + SECOND_NS) < bisect_left(times_ns, span.end_ns - SECOND_NS)

    return [span for span in spans if not is_refuted(span)]


def _without_fills_of_runs(runs: Sequence[Run], whole: Sequence[Range]) -> Sequence[Run]:
    """Drop the runs that a fetch has added inside another run, which they would otherwise seem to contradict."""
    if not whole:
        return runs
    fetched = IntervalSet((one.start_ns, one.end_ns - 1) for one in whole)
    kept: list[Run] = []
    for run in runs:
        is_inside = bool(kept) and kept[-1].first_ns < run.first_ns and run.last_ns < kept[-1].last_ns
        if not is_inside or fetched.absent(run.first_ns, run.last_ns):
            kept.append(run)
    return kept


def _index_spans(spans: Iterable[Span]) -> tuple[list[Range], dict[int, int], dict[int, int]]:
    """Return the ranges of spans without ids, the earliest start by first id, and the latest end by last id."""
    whole = []
    starts: dict[int, int] = {}
    ends: dict[int, int] = {}
    for span in spans:
        if span.first is None and span.last is None:
            whole.append(Range(span.start_ns, span.end_ns))
        if span.first is not None:
            starts[span.first] = min(span.start_ns, starts.get(span.first, span.start_ns))
        if span.last is not None:
            ends[span.last] = max(span.end_ns, ends.get(span.last, span.end_ns))
    return whole, starts, ends
