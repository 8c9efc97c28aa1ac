"""Decides which imported rows are stored, given the rows that the table holds. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.rows import grid_offsets, off_grid_error
from relay.model.kinds.form import forms_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import SAME_RECORD_NS, every_row, matching_of
from relay.model.kinds.registry import TICK
from relay.model.kinds.tick.matching import has_exchange_ids
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.tables.read.matching import Matches, contradicting, doubled_trades, match_rows, parted_at_edges, places_in
from relay.tables.rows.merge import BAR_NUMBERS, differing_bars, fetched_mask
from relay.tables.schema import OHLC_COLUMNS, STORED_TIME, TICKS_COLUMNS, fitted
from spark_jobs.imports.contradictions import check_zone, unexpected_error

__all__ = [
    "ADDED",
    "KEPT",
    "REPLACED",
    "UNCHANGED",
    "Resolution",
    "as_bars",
    "as_ticks",
    "bar_spans",
    "resolve_bars",
    "resolve_rows",
    "resolve_ticks",
]

ADDED = "added"
UNCHANGED = "already stored"
REPLACED = "replaced"
KEPT = "differ from stored rows, which were kept"


@dataclass(frozen=True, slots=True)
class Resolution:
    """What to write for one chunk.

    Attributes:
        rows: to add; if ``is_rewrite``, all rows of the chunk's range, which replace the stored ones.
        unsettled: ranges where a provisional bar stays, so that they must not become covered.
    """

    rows: pa.Table
    is_rewrite: bool
    counts: Counter[str]
    unsettled: list[Range] = field(default_factory=list)


def as_bars(rows: pa.Table, *, ticker: str, period_seconds: int, now_ns: int) -> pa.Table:
    """Return the reader's bars in the columns of ``market.ohlc``."""
    if grid_offsets(rows["time"], period_seconds).any():
        raise off_grid_error(rows, period_seconds)
    wide = pa.decimal256(38, 18)
    sold = pc.subtract(rows["volume"].cast(wide), rows["buy_volume"].cast(wide)).cast(rows["volume"].type)
    columns = {name: rows[name] for name in (*BAR_NUMBERS, "imported_from")} | {"start": _stored_time(rows)}
    columns["sell_volume"] = pc.coalesce(rows["sell_volume"], sold)
    constants = {"ticker": ticker, "period_seconds": period_seconds, "source": "IMPORT", "fetched_at_ns": now_ns}
    flags = {"is_final": True, "incomplete": False, "is_fetched": True, "is_provisional": False, "revision": 0}
    return _table(columns, constants | flags, OHLC_COLUMNS)


def as_ticks(rows: pa.Table, *, ticker: str) -> pa.Table:
    """Return the reader's trades in the columns of ``market.ticks``."""
    names = (
        "price",
        "amount",
        "quote_amount",
        "taker_buy",
        "sequence",
        "imported_from",
        "exchange_trade_id",
        "is_block",
    )
    columns = {name: rows[name] for name in names}
    columns |= {"backfill": rows["backfill"].fill_null(False), "received_ns": rows["received_ns"].fill_null(0)}
    columns |= {"trade_number": rows["id"], "time": _stored_time(rows), "time_ns": rows["time"]}
    return _table(columns, {"ticker": ticker}, TICKS_COLUMNS)


def bar_spans(starts_ns: pa.ChunkedArray, period_seconds: int) -> list[Range]:
    """Return the ranges of consecutive bars."""
    starts = np.sort(starts_ns.to_numpy())
    period_ns = period_seconds * SECOND_NS
    firsts = starts[np.diff(starts, prepend=-(2**62)) != period_ns]
    lasts = starts[np.diff(starts, append=2**63 - 1) != period_ns]
    return [Range(first, last + period_ns) for first, last in zip(firsts.tolist(), lasts.tolist(), strict=True)]


def resolve_bars(
    new: pa.Table, stored: pa.Table, covered: Sequence[Range], *, period_seconds: int, replace: bool
) -> Resolution:
    """Resolve new bars against stored ones.

    Stored bars stay, except incomplete bars made from ticks and, with ``replace``, provisional or differing bars.

    Raises:
        SettingsError: the bars contradict the stored ones, and ``replace`` is off.
    """
    new_ns, stored_ns, differing_ns = map(_starts_ns, (new, stored, differing_bars(new, stored)))
    twins = pc.index_in(new_ns, pa.array(stored_ns)).fill_null(-1).to_numpy()
    matches = Matches(twins, np.isin(new_ns, differing_ns), np.isin(stored_ns, new_ns))
    if not replace:
        check_zone((new_ns, new["close"]), (stored_ns, stored["close"]))
        # Some sources have a bar without volume for each period without trades.
        is_traded = pc.greater(pc.sign(pc.coalesce(new["volume"], new["quote_volume"])), 0).fill_null(False).to_numpy()
        is_unexpected = is_traded & ~matches.is_stored & (places_in(covered, new_ns) >= 0)
        if is_unexpected.any():
            raise unexpected_error("bars", new_ns[is_unexpected], stored_ns)
    is_provisional = stored["is_provisional"].fill_null(False).to_numpy()
    is_partial = pc.and_not(stored["incomplete"], fetched_mask(stored)).to_numpy()
    yields = matches.is_offered & is_partial
    if replace:
        yields |= matches.is_offered & (_of_twins(matches, matches.differs) | is_provisional)
    resolution = _resolved(new, stored, matches, yields, order="start")
    doubtful_ns = stored_ns[(is_provisional | is_partial) & ~yields]
    resolution.unsettled.extend(bar_spans(pa.chunked_array([doubtful_ns]), period_seconds))
    return resolution


def resolve_ticks(
    new: pa.Table, stored: pa.Table, span: Range, proved: Sequence[Range], *, starts_ns: Sequence[int], replace: bool
) -> Resolution:
    """Resolve new trades against stored ones, which stay unless ``replace`` is set.

    Args:
        stored: the ticks in ``span``, and those elsewhere whose numbers lie among the new ones.
        proved: by the tables.
        starts_ns: the times with which the files begin.

    Raises:
        SettingsError: the trades would double stored ones or contradict them.
    """
    numbers = new["trade_number"].to_numpy()
    stored_numbers = stored["trade_number"].to_numpy()
    # Trades with the exchange's ids and trades without never share a period, because a later fetch would double these.
    is_alike = has_exchange_ids(stored_numbers) == has_exchange_ids(numbers[0])
    matches = match_rows(TICK, new, stored, among=is_alike)
    is_beyond = np.zeros(len(stored), bool)
    if not has_exchange_ids(numbers[0]):
        matches, is_beyond = parted_at_edges(new, stored, matches)
    _check_times(new, stored, matches)
    disorder_ns = SAME_RECORD_NS if matches.is_stored.any() else 0
    is_inside = places_in([span], stored["time_ns"]) == 0
    is_doubled = is_inside & ~is_beyond & doubled_trades(new, stored, matches, disorder_ns=disorder_ns)
    yields = np.zeros(len(stored), bool)
    if replace:
        is_renumbered = _of_twins(matches, numbers != np.append(stored_numbers, 0)[matches.twins])
        yields = is_inside & (is_doubled | is_renumbered | _of_twins(matches, matches.differs))
    elif is_doubled.any():
        first_ns = int(stored["time_ns"].to_numpy()[is_doubled].min())
        raise SettingsError(
            f"expected the file's trade ids to match the stored ones, found trades with other ids from "
            f"{format_ns(first_ns)} on, which the import would double; pass --replace to store the file's instead, "
            "or --fill for only the missing time"
        )
    elif (is_unexpected := contradicting(TICK, new, matches, proved)).any():
        raise unexpected_error("trades", new["time_ns"].to_numpy()[is_unexpected], stored["time_ns"].to_numpy())
    new = _with_free_numbers(new, stored_numbers[~yields], _is_taken(matches, yields), starts_ns)
    return _resolved(new, stored, matches, yields, is_inside, order="trade_number")


def _check_times(new: pa.Table, stored: pa.Table, matches: Matches) -> None:
    paired = np.flatnonzero(matches.is_stored)
    stored_ns = stored["time_ns"].to_numpy()[matches.twins[paired]]
    far = np.flatnonzero(np.abs(new["time_ns"].to_numpy()[paired] - stored_ns) > SAME_RECORD_NS)
    if len(far):
        row = new.slice(paired[far[0]], 1).to_pylist()[0]
        trade_id = row["trade_number"] if has_exchange_ids(row["trade_number"]) else row["exchange_trade_id"]
        raise SettingsError(
            f"expected the id {trade_id} to be the stored trade of {format_ns(int(stored_ns[far[0]]))}, found it at "
            "another time; check --timezone, or pass --columns id=none if the file has ids of another kind"
        )


def _with_free_numbers(new: pa.Table, used: Any, is_taken: Any, starts_ns: Sequence[int]) -> pa.Table:
    """Move made-up numbers that other stored trades have, as when two files each have a part of one moment's trades.

    A file that begins in that moment has its later trades, and any other its earlier ones.

    Raises:
        SettingsError: the numbers are another installation's. They prove time, so they cannot be moved.
    """
    numbers = new["trade_number"].to_numpy().copy()
    clashing = np.flatnonzero(is_taken & np.isin(numbers, used))
    if not len(clashing):
        return new
    if numbers[clashing[-1]] >= 0:
        raise SettingsError(
            f"expected the number {numbers[clashing[-1]]} to be the stored trade's, found it on another trade; "
            "pass --fill, which gives the file's trades new numbers"
        )
    times_ns = new["time_ns"].to_numpy()
    is_moved = is_taken & np.isin(times_ns, times_ns[clashing])
    occupied = {*used.tolist(), *numbers[is_taken & ~is_moved].tolist()}
    for time_ns in np.unique(times_ns[clashing]).tolist():
        moment = np.flatnonzero(times_ns == time_ns)
        free = int(numbers[moment[0]])
        if time_ns not in starts_ns:
            free -= int(np.logical_and.accumulate(is_taken[moment]).sum())
        for at in moment[is_taken[moment]].tolist():
            while free in occupied:
                free += 1
            occupied.add(free)
            numbers[at] = free
    place = new.schema.get_field_index("trade_number")
    return new.set_column(place, new.schema.field(place), pa.array(numbers))


def resolve_rows(
    kind: Kind, new: pa.Table, stored: pa.Table, span: Range, proved: Sequence[Range], *, replace: bool
) -> Resolution:
    """Stored rows of a kind without a feed stay, unless ``replace`` is set.

    Args:
        stored: the rows in ``span`` and near it.
        proved: by the tables.

    Raises:
        SettingsError: the rows contradict the stored ones, and ``replace`` is off.
    """
    matches = match_rows(kind, new, stored)
    is_inside = places_in([span], stored["time_ns"]) == 0
    is_unexpected = contradicting(kind, new, matches, proved)
    yields = np.zeros(len(stored), bool)
    if replace:
        yields = _of_twins(matches, matches.differs)
        if is_unexpected.any():
            yields |= _displaced(kind, new, stored, matches)
    elif is_unexpected.any():
        times_ns = new["time_ns"].to_numpy()[is_unexpected]
        raise unexpected_error(forms_of(kind)[0].noun, times_ns, stored["time_ns"].to_numpy())
    elif matches.differs.any():
        check_zone(*(_series_of(kind, rows) for rows in (new, stored)))
    return _resolved(new, stored, matches, yields & is_inside, is_inside, order="number")


def _displaced(kind: Kind, new: pa.Table, stored: pa.Table, matches: Matches) -> Any:
    """Return which stored rows give way to new ones at other times: each that stands alone between two new ones.

    Elsewhere the file merely lacks a stored row, whose time would stay proved without it.
    """
    times_ns = new["time_ns"].to_numpy()
    order = np.argsort(times_ns)
    is_new = np.concatenate(([False], ~matches.is_stored[order], [False]))
    places = times_ns[order].searchsorted(stored["time_ns"].to_numpy())
    is_unmatched = (matching_of(kind).is_exhaustive or every_row)(stored) & ~matches.is_offered
    is_alone = np.bincount(places[is_unmatched], minlength=len(is_new))[places] == 1
    return is_unmatched & is_alone & is_new[places] & is_new[places + 1]


def _series_of(kind: Kind, rows: pa.Table) -> tuple[Any, pa.ChunkedArray]:
    """Return the rows' times to the second, in which sources agree, and their first value."""
    return rows["time_ns"].to_numpy() // SECOND_NS * SECOND_NS, rows[matching_of(kind).values[0]]


def _resolved(
    new: pa.Table, stored: pa.Table, matches: Matches, yields: Any, is_inside: Any = True, *, order: str
) -> Resolution:
    """Take the new rows that have no twin, or whose twin yields."""
    is_taken = _is_taken(matches, yields)
    masks = {
        ADDED: ~matches.is_stored,
        UNCHANGED: ~is_taken & ~matches.differs,
        REPLACED: yields,
        KEPT: ~is_taken & matches.differs,
    }
    taken = new if is_taken.all() else new.filter(is_taken)
    if yields.any():
        taken = pa.concat_tables([stored.filter(~yields & is_inside), taken]).sort_by(order)
    return Resolution(taken, bool(yields.any()), Counter({name: int(mask.sum()) for name, mask in masks.items()}))


def _is_taken(matches: Matches, yields: Any) -> Any:
    # The index -1, of a row without a twin, selects the appended value.
    return np.append(yields, True)[matches.twins]


def _of_twins(matches: Matches, mask: Any) -> Any:
    """Turn a mask of the new rows into one of the stored rows."""
    found = np.zeros(len(matches.is_offered), bool)
    found[matches.twins[mask & matches.is_stored]] = True
    return found


def _starts_ns(bars: pa.Table) -> Any:
    return bars["start"].cast(pa.int64()).to_numpy() * 1_000


def _stored_time(rows: pa.Table) -> pa.ChunkedArray:
    return pc.divide(rows["time"], 1_000).cast(STORED_TIME)


def _table(columns: dict[str, Any], constants: dict[str, Any], schema: pa.Schema) -> pa.Table:
    count = len(columns["imported_from"])
    # These rows were never in the event log.
    constants = constants | {"log_partition": -1, "log_offset": -1}
    return fitted(pa.table(columns | {name: pa.repeat(value, count) for name, value in constants.items()}), schema)
