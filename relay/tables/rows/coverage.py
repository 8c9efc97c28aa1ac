"""Interprets rows of ``market.coverage``: what is covered, what is provisional, and what was covered too early."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.intervals import IntervalSet
from relay.model.periods import SECOND_NS, align_down_ns
from relay.model.ranges import Range, intersect, subtract, union
from relay.model.settling import default_settling
from relay.model.tickers import BUILT_IN_EXCHANGES
from relay.tables.rows.range_columns import contained_range_mask, flat_ranges, joined_ranges
from relay.tables.values import CoverageRow, PrematureRange

__all__ = [
    "COVERED_FIELDS",
    "MERGED_JOB",
    "PREMATURE_FIELDS",
    "SERIES_FIELDS",
    "UNPROVEN_FIELDS",
    "ProvisionalFetch",
    "SeriesCoverage",
    "coverage_by_series",
    "coverage_row",
    "covered_by_series",
    "covered_ranges",
    "has_open_provisional",
    "premature_ranges",
    "series_coverage",
    "unproven_ranges",
]

COVERED_FIELDS = ("covered", "unknown", "is_bracketed", "rows", "source")
SERIES_FIELDS = (*COVERED_FIELDS, "provisional", "fetched_at_ns", "settling_seconds")
UNPROVEN_FIELDS = (*COVERED_FIELDS, "ticker", "period_seconds", "job_id", "attempt")
PREMATURE_FIELDS = ("ticker", "period_seconds", "covered", "covered_to", "fetched_at_ns", "settling_seconds", "job_id")
MERGED_JOB = "merged"
"""The ``job_id`` of a coverage row that was merged from many.

The row has their earliest ``fetched_at_ns``, and as ``settling_seconds`` the shortest time between the end of a range
and its fetch.
"""
_SERIES = ["ticker", "period_seconds"]


@dataclass(frozen=True, slots=True)
class ProvisionalFetch:
    """A provisional range that no settled fetch has covered yet.

    Attributes:
        has_every_bar: the fetch returned a bar for every period.
    """

    span: Range
    fetched_ns: int
    settles_ns: int
    has_every_bar: bool


@dataclass(frozen=True, slots=True)
class SeriesCoverage:
    """What has been fetched of one ticker and period. Provisional fetches may overlap each other."""

    covered: tuple[Range, ...] = ()
    provisional: tuple[ProvisionalFetch, ...] = ()

    @property
    def delivered(self) -> list[Range]:
        """Covered and provisional ranges together, united and ascending."""
        return union([*self.covered, *(fetch.span for fetch in self.provisional)])


def coverage_row(row: dict[str, Any]) -> CoverageRow:
    """Return a table row of either format version as a value."""
    values = {name: row.get(name) for name in CoverageRow.__slots__}
    filled: dict[str, Any] = values | {
        "covered": _cell_to_ranges(row["covered"]),
        "provisional": _cell_to_ranges(row.get("provisional")),
        "settling_seconds": row.get("settling_seconds") or 0,
        "error_code": row["error_code"] or "",
        "error_message": row["error_message"] or "",
    }
    return CoverageRow(**filled)


def covered_ranges(rows: Sequence[dict[str, Any]], period_seconds: int) -> list[Range]:
    """Return what the :data:`COVERED_FIELDS` of one series' rows cover.

    A range that any fetch has reported as unknown is subtracted from the coverage rows older than format 4. It is not
    subtracted if a row has more bars than its remaining time could hold: stored bars do not become missing just because
    the exchange no longer serves them.
    """
    unknown = IntervalSet((span.start_ns, span.end_ns - 1) for row in rows for span in _cell_to_ranges(row["unknown"]))
    found: list[Range] = []
    for row in rows:
        spans = list(_cell_to_ranges(row["covered"]))
        if spans and _is_unbracketed(row):
            for first, last in unknown.present(spans[0].start_ns, spans[-1].end_ns - 1):
                rest = [part for span in spans for part in subtract(span, [Range(first, last + 1)])]
                spans = rest if _bar_count(rest, period_seconds) >= row["rows"] else spans
        found += spans
    return union(found)


def unproven_ranges(rows: pa.Table, starts_ns: Callable[[str, int, Range], Sequence[int]]) -> list[PrematureRange]:
    """Return the ranges that fetches before format 4 stored as empty without proof.

    They lie after a fetch's newest bar or, for fetches through ccxt, before its oldest.

    Args:
        rows: the :data:`UNPROVEN_FIELDS` of all rows.
        starts_ns: returns the ascending starts of the stored bars of a ticker and period in a range.
    """
    found = []
    for (ticker, period_seconds), own in _group_rows_by_series(rows).items():
        if not (pieces := _pieces_with_gaps(own, period_seconds)):
            continue
        hull = Range(min(piece.start_ns for piece in pieces), max(piece.end_ns for piece in pieces))
        starts = starts_ns(ticker, period_seconds, hull)
        edges = []
        for piece in pieces:
            first = bisect_left(starts, piece.start_ns)
            end = bisect_left(starts, piece.end_ns)
            if first == end:
                edges.append(piece)
                continue
            edges.append(Range(starts[end - 1] + period_seconds * SECOND_NS, piece.end_ns))
            if ticker.rpartition(".")[2] not in BUILT_IN_EXCHANGES:
                edges.append(Range(piece.start_ns, starts[first]))
        judged = IntervalSet(
            (span.start_ns, span.end_ns - 1)
            for row in own
            if not _is_unbracketed(row)
            for span in (*_cell_to_ranges(row["covered"]), *_cell_to_ranges(row["unknown"]))
        )
        found += [
            PrematureRange(ticker, period_seconds, Range(first, last + 1), 0)
            for edge in union(edges)
            for first, last in judged.absent(edge.start_ns, edge.end_ns - 1)
        ]
    return sorted(found, key=lambda one: (-one.span.end_ns, one.ticker, one.period_seconds))


def _pieces_with_gaps(rows: Sequence[dict[str, Any]], period_seconds: int) -> list[Range]:
    """Return the ranges that each attempt before format 4 covered, if it had fewer bars than buckets."""
    attempts: defaultdict[tuple[str, int], list[dict[str, Any]]] = defaultdict(list)
    for row in filter(_is_unbracketed, rows):
        attempts[row["job_id"], row["attempt"]].append(row)
    pieces = []
    for batches in attempts.values():
        spans = union(span for row in batches for span in _cell_to_ranges(row["covered"]))
        if _bar_count(spans, period_seconds) > sum(row["rows"] for row in batches if row["covered"]):
            pieces += spans
    return pieces


def _is_unbracketed(row: dict[str, Any]) -> bool:
    return not row["is_bracketed"] and row["source"] != "IMPORT"


def _bar_count(spans: Sequence[Range], period_seconds: int) -> int:
    return sum(span.end_ns - span.start_ns for span in spans) // (period_seconds * SECOND_NS)


def series_coverage(rows: pa.Table, period_seconds: int, within: Range) -> SeriesCoverage:
    """Return the coverage of a range from the :data:`SERIES_FIELDS` of its rows."""
    covered = intersect(within, covered_ranges(rows.select(COVERED_FIELDS).to_pylist(), period_seconds))
    waiting = rows.filter(pc.greater(pc.list_value_length(rows["provisional"]), 0))
    return _with_provisional(covered, waiting.to_pylist(), period_seconds, within)


def covered_by_series(rows: pa.Table) -> dict[tuple[str, int], list[Range]]:
    """Return :func:`covered_ranges` of each ticker and period. Rows of format 4 and later are processed vectorized.

    Args:
        rows: ``ticker``, ``period_seconds`` and the :data:`COVERED_FIELDS`.
    """
    found = defaultdict[tuple[str, int], list[Range]](list)
    for row in joined_ranges(flat_ranges(rows, "covered", _SERIES), _SERIES).to_pylist():
        found[row["ticker"], row["period_seconds"]].append(Range(row["start_ns"], row["end_ns"]))
    old = rows.filter(~pc.coalesce(pc.field("is_bracketed"), pc.scalar(False)) & (pc.field("source") != "IMPORT"))
    with_unknown = rows.filter(pc.greater(pc.list_value_length(rows["unknown"]), 0))
    tickers = pc.unique(with_unknown["ticker"].filter(pc.is_in(with_unknown["ticker"], pc.unique(old["ticker"]))))
    for series, own in _group_rows_by_series(rows.filter(pc.is_in(rows["ticker"], tickers))).items():
        found[series] = covered_ranges(own, series[1])
    return found


def coverage_by_series(rows: pa.Table, within: Range) -> dict[tuple[str, int], SeriesCoverage]:
    """Return :func:`series_coverage` of each ticker and period; ``rows`` have these two columns too."""
    covered = covered_by_series(rows)
    waiting = _group_rows_by_series(rows.filter(has_open_provisional(rows, rows)))
    return {
        series: _with_provisional(intersect(within, covered[series]), waiting[series], series[1], within)
        for series in {*covered, *waiting}
    }


def has_open_provisional(rows: pa.Table, covering: pa.Table) -> np.ndarray:
    """Return a mask of the rows with a provisional range that no ``is_bracketed`` row of ``covering`` covers."""
    numbered = rows.select([*_SERIES, "provisional"]).append_column("row", pa.arange(0, len(rows)))
    waiting = flat_ranges(numbered, "provisional", (*_SERIES, "row"))
    settled = joined_ranges(flat_ranges(covering.filter(covering["is_bracketed"]), "covered", _SERIES), _SERIES)
    is_open = np.zeros(len(rows), bool)
    is_open[waiting["row"].to_numpy()[~contained_range_mask(waiting, settled, _SERIES)]] = True
    return is_open


def _group_rows_by_series(rows: pa.Table) -> defaultdict[tuple[str, int], list[dict[str, Any]]]:
    found = defaultdict[tuple[str, int], list[dict[str, Any]]](list)
    for row in rows.to_pylist():
        found[row["ticker"], row["period_seconds"]].append(row)
    return found


def _with_provisional(
    covered: Sequence[Range], rows: Sequence[dict[str, Any]], period_seconds: int, within: Range
) -> SeriesCoverage:
    known = IntervalSet((span.start_ns, span.end_ns - 1) for span in covered)
    fetches = []
    for row in rows:
        spans = _cell_to_ranges(row["provisional"])
        is_full = row["rows"] * period_seconds * SECOND_NS >= sum(span.end_ns - span.start_ns for span in spans)
        settling_ns = (row["settling_seconds"] or 0) * SECOND_NS
        fetches += [
            ProvisionalFetch(
                Range(first, last + 1),
                row["fetched_at_ns"],
                align_down_ns(last, period_seconds) + period_seconds * SECOND_NS + settling_ns,
                is_full,
            )
            for span in intersect(within, spans)
            for first, last in known.absent(span.start_ns, span.end_ns - 1)
        ]
    return SeriesCoverage(tuple(covered), tuple(fetches))


def premature_ranges(rows: pa.Table, *, settling_seconds: int | None) -> list[PrematureRange]:
    """Return the ranges that were fetched only within the settling time. ``rows`` has the :data:`PREMATURE_FIELDS`."""
    if settling_seconds is None and not rows["settling_seconds"].null_count:
        return []

    def settling_ns(ticker: str) -> int:
        default = default_settling(ticker.rpartition(".")[2]).bars_seconds
        return (default if settling_seconds is None else settling_seconds) * SECOND_NS

    early: defaultdict[tuple[str, int], IntervalSet] = defaultdict(IntervalSet)
    settled: defaultdict[tuple[str, int], IntervalSet] = defaultdict(IntervalSet)
    for batch in rows.sort_by("covered_to").drop_columns("covered_to").to_batches(max_chunksize=10_000):
        for row in batch.to_pylist():
            series = row["ticker"], row["period_seconds"]
            edge_ns = 2**63
            is_judged = settling_seconds is not None or row["settling_seconds"] is None
            if row["job_id"] == MERGED_JOB and (settling_seconds or 0) <= row["settling_seconds"]:
                is_judged = False
            if row["period_seconds"] and is_judged:
                edge_ns = align_down_ns(row["fetched_at_ns"] - settling_ns(row["ticker"]), row["period_seconds"])
            for span in _cell_to_ranges(row["covered"]):
                settled[series].add_span(span.start_ns, min(span.end_ns, edge_ns) - 1)
                early[series].add_span(max(span.start_ns, edge_ns), span.end_ns - 1)
    found = [
        PrematureRange(ticker, period_seconds, Range(first, last + 1), last + 1 + settling_ns(ticker))
        for (ticker, period_seconds), spans in early.items()
        for span in spans.spans
        for first, last in settled[ticker, period_seconds].absent(*span)
    ]
    return sorted(found, key=lambda one: (-one.span.end_ns, one.ticker, one.period_seconds))


def _cell_to_ranges(cell: list[dict[str, int]] | None) -> tuple[Range, ...]:
    return tuple(Range(item["start_ns"], item["end_ns"]) for item in cell or ())
