"""Matches new rows with stored rows by the keys of their kind. Storing and verification both use it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.withdrawals import is_update
from relay.model.kinds.form import own_columns
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import (
    DISORDER_NS,
    TIME_STEP_NS,
    Pairing,
    by_time_and,
    matching_of,
    with_occurrence_index,
)
from relay.model.kinds.registry import BOOK, TICK
from relay.model.kinds.tick.matching import has_exchange_ids, is_second_of_id
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range

if TYPE_CHECKING:
    from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = [
    "Matches",
    "content_keys",
    "contradicting_row_mask",
    "count_differences",
    "differing",
    "is_of_second_source",
    "is_well_inside",
    "lacks_id",
    "match_rows",
    "possible_duplicate_mask",
    "range_indices",
    "read_nearby_stored_rows",
    "rows_without_equal",
    "unambiguous_content_keys",
    "without_edge_matches",
]


class Matches(NamedTuple):
    """The result of matching offered (new) rows with stored rows.

    Attributes:
        stored_index: for each offered row the index of the stored one, or -1.
        differs: which offered rows are stored with other values.
        is_offered: which stored rows match an offered row.
        is_by_id: the rows were matched by id, so an unmatched row is certainly a different row.
    """

    stored_index: Any
    differs: Any
    is_offered: Any
    is_by_id: bool = False

    @property
    def is_stored(self) -> Any:
        """Which offered rows match a stored row."""
        return self.stored_index >= 0


def match_rows(kind: Kind, offered: pa.Table, stored: pa.Table, *, among: Any = None) -> Matches:
    """Pair rows of one ticker by their kind's keys.

    Args:
        among: a mask of the only stored rows that may match.
    """
    matching = matching_of(kind)
    pairing = Pairing(offered, stored, among)
    if matching.pair is not None:
        matching.pair(pairing)
    for key in matching.keys:
        pairing.by_key(key)
    stored_index = pairing.stored_index
    differs = np.zeros(len(offered), bool)
    paired = np.flatnonzero(stored_index >= 0)
    if len(paired):
        values = list(matching.values)
        differs[paired] = differing(
            kind, offered.select(values).take(paired), stored.select(values).take(stored_index[paired])
        )
        if kind is TICK and all("quote_amount" in rows.column_names for rows in (offered, stored)):
            copies = stored["quote_amount"].take(stored_index[paired])
            differs[paired] |= _has_other_size(offered["quote_amount"].take(paired), copies)
    return Matches(stored_index, differs, pairing.is_offered, pairing.is_by_id)


def _has_other_size(quote_amounts: pa.ChunkedArray, copies: pa.ChunkedArray) -> Any:
    """Return which trades count contracts of another size than their stored copies. Sources may round quote amounts."""
    own, other = (column.cast(pa.float64(), safe=False).to_numpy() for column in (quote_amounts, copies))
    # A null becomes NaN, which is no difference.
    return np.abs(own - other) > 0.1 * other + 0.01


def differing(kind: Kind, rows: pa.Table, others: pa.Table) -> Any:
    """Return which rows of two aligned tables have other values. A null is no difference."""
    found = np.zeros(len(rows), bool)
    for name in matching_of(kind).values:
        found |= pc.not_equal(rows[name], others[name]).fill_null(False).to_numpy()
    return found


def read_nearby_stored_rows(
    snapshot: SeriesSnapshot, kind: Kind, rows: pa.Table, columns: pa.Schema | None = None
) -> pa.Table:
    """Read the stored rows that are close enough in time to match the given rows of one ticker."""
    times = pc.min_max(rows["time_ns"]).as_py()
    near_ns = matching_of(kind).near_ns
    near = Range(max(0, times["min"] - near_ns), times["max"] + near_ns + 1)
    return snapshot.read(rows["ticker"][0].as_py(), near, columns)


def contradicting_row_mask(kind: Kind, offered: pa.Table, matches: Matches, proved: Sequence[Range]) -> Any:
    """Return which offered rows are not stored, although they lie in time that is known to be complete."""
    is_exhaustive = matching_of(kind).is_exhaustive
    if is_exhaustive is None or not proved:
        return np.zeros(len(offered), bool)
    return is_exhaustive(offered) & is_well_inside(proved, offered["time_ns"]) & ~matches.is_stored


def possible_duplicate_mask(offered: pa.Table, stored: pa.Table, matches: Matches | None, *, disorder_ns: int) -> Any:
    """Return which unmatched stored trades may be among the offered trades, under different ids or none.

    Args:
        matches: None if only numbers and times were read.
        disorder_ns: how far the times may be out of the order of the ids.
    """
    times, ids = (pc.min_max(offered[name]).as_py() for name in ("time_ns", "trade_number"))
    at = stored["time_ns"].to_numpy()
    numbers = stored["trade_number"].to_numpy()
    # One side may have rounded its times.
    step_ns = max(_time_step_ns(offered), _time_step_ns(stored))
    first = times["min"] // step_ns
    last = times["max"] // step_ns
    steps = at // step_ns
    is_amid = (steps >= first) & (steps <= last)
    is_unmatched = is_amid if matches is None else is_amid & ~matches.is_offered
    is_unmatched = is_unmatched & ~is_second_of_id(numbers)
    is_numbered = has_exchange_ids(numbers)
    if not has_exchange_ids(ids["min"]):
        # Two files may each have a part of one moment's trades.
        is_at_edge = ((steps == first) | (steps == last)) & (matches is not None and matches.is_by_id)
        return is_unmatched & (is_numbered | ~is_at_edge)
    is_above = (numbers > ids["max"]) & (at < times["max"] - disorder_ns)
    is_below = (numbers < ids["min"]) & (at > times["min"] + disorder_ns)
    is_out_of_order = is_numbered & is_amid & (is_above | is_below)
    return is_unmatched if is_out_of_order.any() else is_unmatched & ~is_numbered


def without_edge_matches(offered: pa.Table, stored: pa.Table, matches: Matches) -> tuple[Matches, Any]:
    """Correct the matches for a file without ids that begins or ends within the trades of one millisecond.

    Returns:
        The matches, without pairs of different trades that only share a generated number; and a mask of the stored
        trades in that millisecond that belong to the adjacent file.
    """
    steps = offered["time_ns"].to_numpy() // TIME_STEP_NS
    is_at_edge = (steps == steps.min()) | (steps == steps.max())
    if matches.is_by_id or is_at_edge.all():
        return matches, np.zeros(len(stored), bool)
    # A corrected copy of a file also matches between its first and last millisecond. An adjacent file does not.
    is_neighbor = not matches.is_stored[~is_at_edge].any()
    if is_neighbor:
        is_offered = matches.is_offered.copy()
        is_offered[matches.stored_index[matches.differs]] = False
        matches = Matches(np.where(matches.differs, -1, matches.stored_index), np.zeros(len(offered), bool), is_offered)
    cuts = [step for step in (steps.min(), steps.max()) if is_neighbor or matches.is_stored[steps == step].all()]
    is_at_cut = np.isin(stored["time_ns"].to_numpy() // TIME_STEP_NS, cuts)
    return matches, is_at_cut & ~has_exchange_ids(stored["trade_number"].to_numpy())


def is_well_inside(ranges: Sequence[Range], times: pa.ChunkedArray | Any) -> Any:
    """Return a mask of the times that lie at least ``DISORDER_NS`` inside one of the ascending ranges."""
    inner = [Range(one.start_ns + DISORDER_NS, one.end_ns - DISORDER_NS) for one in ranges]
    return range_indices([one for one in inner if one], times) >= 0


def range_indices(ranges: Sequence[Range], times: pa.ChunkedArray | Any) -> Any:
    """Return for each time the index of the ascending range that holds it, or -1."""
    edges = np.array([edge for one in ranges for edge in (one.start_ns, one.end_ns)], np.int64)
    after = edges.searchsorted(np.asarray(times), "right")
    return np.where(after % 2 == 1, after // 2, -1)


def count_differences(kind: Kind, offered: pa.Table, stored: pa.Table) -> tuple[int, int]:
    """Return how many of a feed's offered rows, and of its stored ones, have no equal on the other side.

    Times of receipt are ignored, because they differ between connections. Of books only the deltas count, because
    two sources repeat the whole book at different times.
    """
    new, old = rows_without_equal(kind, offered, stored)
    return len(new), len(old)


def rows_without_equal(kind: Kind, offered: pa.Table, stored: pa.Table) -> tuple[pa.Table, pa.Table]:
    """Return the rows that :func:`count_differences` counts. Trades pair one for one, by their times and values."""
    sides = [_compared_rows(kind, rows) for rows in (offered, stored)]
    texts = [_trade_content_keys(rows) if kind is TICK else content_keys(kind, rows) for rows in sides]
    new, old = (
        rows.filter(pc.invert(pc.is_in(own, other)))
        for rows, own, other in zip(sides, texts, reversed(texts), strict=True)
    )
    return new, old


def _trade_content_keys(trades: pa.Table) -> pa.Array:
    names = matching_of(TICK).values
    columns = pa.schema(map(TICK.storage.columns.field, ("time_ns", *names)))
    return with_occurrence_index(by_time_and(*names).of(trades.select(columns.names).cast(columns)).combine_chunks())


def _compared_rows(kind: Kind, rows: pa.Table) -> pa.Table:
    if kind is BOOK and len(rows):
        return rows.filter(is_update(rows) & pc.equal(rows["kind"], "DELTA").to_numpy())
    return rows


def is_of_second_source(rows: pa.Table) -> Any:
    """Return which rows a file or a fetch has brought."""
    return pc.or_(rows["imported_from"].is_valid(), rows["fetched_from"].is_valid()).to_numpy()


def lacks_id(kind: Kind, rows: pa.Table) -> Any:
    """Return which rows are events without an id. Two different ones can be alike in time and values."""
    return rows["exchange_trade_id"].is_null().to_numpy() if kind is TICK else np.full(len(rows), not kind.has_state)


def unambiguous_content_keys(kind: Kind, rows: pa.Table) -> pa.Array:
    """Return a text that identifies each row's message, or null if two different messages could give the same text."""
    if kind is TICK:
        # One attempt may have a trade from the stream, and another from a page with coarser times.
        times = pc.if_else(rows["exchange_trade_id"].is_valid(), pc.divide(rows["time_ns"], SECOND_NS), rows["time_ns"])
        names = "exchange_trade_id", *matching_of(TICK).values
        columns = (column.cast(pa.string()) for column in (times, *(rows[name] for name in names)))
        return pc.binary_join_element_wise(*columns, " ", null_handling="replace").combine_chunks()
    is_placed = pc.not_equal(rows["time_ns"], rows["received_ns"]).fill_null(True)
    if "sequence" in rows.column_names:
        is_placed = pc.or_(is_placed, rows["sequence"].is_valid())
    return pc.if_else(is_placed.combine_chunks(), content_keys(kind, rows), None)


def content_keys(kind: Kind, rows: pa.Table) -> pa.Array:
    """Return a text of each row's values and exchange time. Two different messages can have the same text."""
    rows = _compared_rows(kind, rows)
    is_receipt = pc.equal(rows["time_ns"], rows["received_ns"])
    texts = [pc.if_else(is_receipt, 0, rows["time_ns"]).cast(pa.string())]
    for column in own_columns(kind):
        if pa.types.is_list(column.type):
            texts.append(pc.binary_join(rows[column.name].cast(pa.list_(pa.string())), ","))
        else:
            texts.append(rows[column.name].cast(pa.string()))
    return pc.binary_join_element_wise(*texts, " ", null_handling="replace").combine_chunks()


def _time_step_ns(trades: pa.Table) -> int:
    """Return the unit to which the trades' times are rounded: a second, a millisecond, a microsecond or none."""
    times_ns = trades["time_ns"].to_numpy()
    return next(step_ns for step_ns in (SECOND_NS, 1_000_000, 1_000, 1) if not (times_ns % step_ns).any())
