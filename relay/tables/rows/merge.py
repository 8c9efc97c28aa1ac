"""Decides which row to keep when several have the same key. All writers and readers share this pure Arrow code.

Rows of one bar (ticker, period_seconds, start) are first compared within their kind::

    fetched            settled before provisional, then fetched_at_ns, then the log position
    made from ticks    revision, then complete before incomplete, then when it was made, then the log position

Between the two winners: settled fetched > complete from ticks > provisional fetched > incomplete from ticks.
See ``docs/decisions/0015`` and ``0026``.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.ranges import Range
from relay.tables.schema import OHLC_KEY

__all__ = [
    "BAR_NUMBERS",
    "SPAN_GAP_BARS_MAX",
    "contradicted_tick_bars",
    "differing_bars",
    "fetched_mask",
    "key_spans",
    "latest_bars",
    "latest_rows",
    "latest_tick_bars",
    "paired_bars",
    "series_spans",
]

SPAN_GAP_BARS_MAX = 1_000
"""The largest distance, in bars, between neighboring bars that a merge reads as one time range.

Bars further apart get separate ranges, so that the merge does not read the years between them.
"""
BAR_NUMBERS = ("open", "high", "low", "close", "volume", "quote_volume", "buy_volume", "sell_volume", "trades")
"""The columns in which two bars of one key are compared. Nulls are not compared."""

_RECENCY_COLUMNS = ("fetched_at_ns", "log_partition", "log_offset")


def latest_rows(rows: pa.Table, *, key: Sequence[str], order: Sequence[str]) -> pa.Table:
    """Return one row for each key, the last in ``order``, sorted by key.

    Args:
        rows: rows with possibly repeated keys.
        key: columns that identify a row.
        order: the columns that decide which row is later, most significant first.

    Cost: one sort, O(n log n), without a Python object per row.
    """
    if len(rows) < 2:
        return rows
    ordered = rows.sort_by([(name, "ascending") for name in (*key, *order)]).combine_chunks()
    keep = pa.concat_arrays([_differs_from_next(ordered, key), pa.array([True])])
    return ordered.filter(keep)


def fetched_mask(bars: pa.Table) -> pa.ChunkedArray:
    """Return a mask of the bars that were fetched from the exchange, not made from live ticks."""
    return bars["is_fetched"].fill_null(True)


def latest_bars(bars: pa.Table) -> pa.Table:
    """Return the one bar of each key that stays in ``market.ohlc``, sorted by key.

    Args:
        bars: rows in the columns of ``market.ohlc``.
    """
    is_fetched = fetched_mask(bars)
    is_settled = _settled_mask(bars)
    if pc.all(is_settled, min_count=0).as_py():
        return latest_rows(bars, key=OHLC_KEY, order=_RECENCY_COLUMNS)
    ranks = {
        "rank_fetched": is_fetched,
        "rank_revision": pc.if_else(is_fetched, pa.scalar(0, pa.int32()), bars["revision"]),
        "rank_reliable": pc.if_else(is_fetched, is_settled, pc.invert(bars["incomplete"])),
    }
    ranked = bars
    for name, rank in ranks.items():
        ranked = ranked.append_column(name, rank)
    of_kind = latest_rows(
        ranked, key=(*OHLC_KEY, "rank_fetched"), order=("rank_revision", "rank_reliable", *_RECENCY_COLUMNS)
    )
    return latest_rows(of_kind, key=OHLC_KEY, order=("rank_reliable", "rank_fetched")).select(bars.column_names)


def latest_tick_bars(rows: pa.Table) -> pa.Table:
    """Return the last revision of each bar of ``market.tick_bars``, sorted by key; the order is that of the bars."""
    ranked = rows.append_column("rank_complete", pc.invert(rows["incomplete"]))
    order = ("revision", "rank_complete", "made_at_ns", "log_partition", "log_offset")
    return latest_rows(ranked, key=OHLC_KEY, order=order).select(rows.column_names)


def contradicted_tick_bars(existing: pa.Table, incoming: pa.Table) -> pa.Table:
    """Return the bars made from ticks that are overridden by a settled fetched bar with different values.

    Args:
        existing: bars of the table, one of each key.
        incoming: a batch's bars, both fetched and made from ticks. A key may occur several times.

    Returns:
        For each such bar: its key, both bars' values as ``made_…`` and ``fetched_…``, and ``is_replaced``.
        That flag is true for a stored bar, and false for a refused incoming bar (only the last of each key).
    """
    is_fetched = fetched_mask(incoming)
    was_fetched = fetched_mask(existing)
    incoming_made = incoming.filter(pc.invert(is_fetched))
    existing_made = existing.filter(pc.invert(was_fetched))
    fetched = pa.concat_tables([rows.filter(_settled_mask(rows)) for rows in (existing, incoming)])
    names = [*OHLC_KEY, *BAR_NUMBERS]
    made = pa.concat_tables(
        [
            rows.select(names).append_column("is_replaced", pa.repeat(pa.scalar(is_replaced), len(rows)))
            for rows, is_replaced in ((existing_made, True), (latest_bars(incoming_made), False))
        ]
    )
    # Skip the sort in the usual case, in which no bar was made from ticks.
    fetched = latest_bars(fetched if len(made) else fetched.slice(0, 0)).select(names)
    return differing_bars(made, fetched)


def paired_bars(made: pa.Table, fetched: pa.Table) -> pa.Table:
    """Join two sets of bars by key, with their numbers as ``made_…`` and ``fetched_…``."""
    return _prefix_number_columns(made, "made_").join(
        _prefix_number_columns(fetched, "fetched_"), keys=list(OHLC_KEY), join_type="inner"
    )


def differing_bars(made: pa.Table, fetched: pa.Table) -> pa.Table:
    """Return the pairs of bars with any different value. ``disputed_pairs`` also allows for candle conventions."""
    pairs = paired_bars(made, fetched)
    differs = pa.array([False] * len(pairs), pa.bool_())
    for name in BAR_NUMBERS:
        differs = pc.or_(differs, pc.not_equal(pairs[f"made_{name}"], pairs[f"fetched_{name}"]).fill_null(False))
    return pairs.filter(differs)


def key_spans(rows: pa.Table) -> list[tuple[str, int, Range]]:
    """Return (ticker, period_seconds, range of starts) that together cover the keys of bars.

    Args:
        rows: bars sorted by (ticker, period_seconds, start), as :func:`latest_rows` gives them.
    """
    if len(rows) == 0:
        return []
    starts = rows["start"].combine_chunks().cast(pa.int64())
    steps = pc.subtract(starts.slice(1), starts.slice(0, len(starts) - 1))
    periods = rows["period_seconds"].combine_chunks().cast(pa.int64())
    too_far = pc.greater(steps, pc.multiply(periods.slice(1), SPAN_GAP_BARS_MAX * 1_000_000))
    cuts = pc.or_(_differs_from_next(rows, ("ticker", "period_seconds")), too_far)
    firsts = [0, *(i + 1 for i in pc.indices_nonzero(cuts).to_pylist())]
    lasts = [*(i - 1 for i in firsts[1:]), len(rows) - 1]
    columns = rows["ticker"].take(firsts), periods.take(firsts), starts.take(firsts), starts.take(lasts)
    return [
        (ticker, period_seconds, Range(first_us * 1000, last_us * 1000 + 1))
        for ticker, period_seconds, first_us, last_us in zip(*(one.to_pylist() for one in columns), strict=True)
    ]


def series_spans(rows: pa.Table) -> list[tuple[list[str], int, Range]]:
    """Return the spans of :func:`key_spans`, grouped by period and range, each with its tickers.

    When two hundred tickers end their minute together, this gives one filter instead of two hundred.
    """
    tickers: defaultdict[tuple[int, Range], list[str]] = defaultdict(list)
    for ticker, period_seconds, within in key_spans(rows):
        tickers[period_seconds, within].append(ticker)
    return [(names, period_seconds, within) for (period_seconds, within), names in tickers.items()]


def _settled_mask(bars: pa.Table) -> pa.ChunkedArray:
    return pc.and_not(fetched_mask(bars), bars["is_provisional"].fill_null(False))


def _prefix_number_columns(rows: pa.Table, prefix: str) -> pa.Table:
    return rows.rename_columns([prefix + name if name in BAR_NUMBERS else name for name in rows.column_names])


def _differs_from_next(ordered: pa.Table, columns: Sequence[str]) -> pa.Array:
    """Whether each row but the last differs from the next one in any of the columns."""
    changed: pa.Array | None = None
    for name in columns:
        column = ordered[name].combine_chunks()
        differs = pc.not_equal(column.slice(0, len(column) - 1), column.slice(1))
        changed = differs if changed is None else pc.or_(changed, differs)
    return changed
