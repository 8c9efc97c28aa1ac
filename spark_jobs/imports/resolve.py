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
from relay.files.rows import any_of, grid_offsets, off_grid_error
from relay.protocol.kinds.form import forms_of, own_columns
from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import TICK
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range
from relay.protocol.times import format_ns
from relay.tables.matching import has_exchange_ids, match_rows, places_in
from relay.tables.merge import BAR_NUMBERS, differing_bars, fetched_mask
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
    "differing_rows",
    "resolve_bars",
    "resolve_rows",
    "resolve_ticks",
]

ADDED = "added"
UNCHANGED = "already stored"
REPLACED = "replaced"
KEPT = "differ from stored rows, which were kept"
_SAME_TRADE_NS = 60 * NANOSECONDS
"""A file, a socket and a REST page round the time of one trade differently."""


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
    period_ns = period_seconds * NANOSECONDS
    firsts = starts[np.diff(starts, prepend=-(2**62)) != period_ns]
    lasts = starts[np.diff(starts, append=2**63 - 1) != period_ns]
    return [Range(first, last + period_ns) for first, last in zip(firsts.tolist(), lasts.tolist(), strict=True)]


def resolve_bars(new: pa.Table, stored: pa.Table, *, period_seconds: int, replace: bool) -> Resolution:
    """Resolve new bars against stored ones.

    Stored bars stay, except incomplete bars made from ticks and, with ``replace``, provisional or differing bars.

    Raises:
        SettingsError: the bars are the stored ones in another time zone.
    """
    if not replace:
        check_zone(*((bars["start"].cast(pa.int64()).to_numpy() * 1_000, bars["close"]) for bars in (new, stored)))
    differs = _is_in(stored, differing_bars(new, stored), "start")
    is_provisional = stored["is_provisional"].fill_null(False)
    is_partial = pc.and_not(stored["incomplete"], fetched_mask(stored))
    yields = pc.and_(
        _is_in(stored, new, "start"), any_of([is_partial, *([differs, is_provisional] if replace else [])])
    )
    resolution = _resolved(new, stored, "start", differs=differs, yields=yields)
    doubtful = stored.filter(pc.and_not(pc.or_(is_provisional, is_partial), yields))
    resolution.unsettled.extend(bar_spans(pc.multiply(doubtful["start"].cast(pa.int64()), 1_000), period_seconds))
    return resolution


def resolve_ticks(new: pa.Table, stored: pa.Table, span: Range, *, replace: bool) -> Resolution:
    """Resolve new trades against stored ones, which stay unless ``replace`` is set.

    Args:
        stored: the ticks in ``span``, and those elsewhere whose numbers lie among the new ones.

    Raises:
        SettingsError: the file numbers its trades differently than the table, so that trades would be doubled or lost.
    """
    twins = new.take(pc.index_in(stored["trade_number"], new["trade_number"]))
    is_far = pc.greater(pc.abs(pc.subtract(twins["time_ns"], stored["time_ns"])), _SAME_TRADE_NS).fill_null(False)
    if pc.any(is_far).as_py():
        row = stored.filter(is_far).slice(0, 1).to_pylist()[0]
        raise SettingsError(
            f"expected the id {row['trade_number']} to be the stored trade of {format_ns(row['time_ns'])}, found it at "
            "another time; check --timezone, or pass --columns id=none if the file has ids of another kind"
        )
    is_inside = pc.and_(pc.greater_equal(stored["time_ns"], span.start_ns), pc.less(stored["time_ns"], span.end_ns))
    differs = any_of(pc.not_equal(twins[name], stored[name]) for name in ("price", "amount", "taker_buy"))
    is_foreign = pc.and_(is_inside, _is_numbered_otherwise(new, stored, has_twin=twins["time_ns"].is_valid()))
    if pc.any(is_foreign).as_py() and not replace:
        if (resolution := _stored_under_other_numbers(new, stored)) is not None:
            return resolution
        first_ns = pc.min(stored.filter(is_foreign)["time_ns"]).as_py()
        raise SettingsError(
            f"expected the file's trade ids to match the stored ones, found trades with other ids from "
            f"{format_ns(first_ns)} on, which the import would double; pass --replace to store the file's instead, "
            "or --fill for only the missing time"
        )
    yields = pc.and_(pc.and_(pc.or_(differs, is_foreign), is_inside), replace)
    return _resolved(new, stored, "trade_number", differs=differs, yields=yields, is_inside=is_inside)


def _stored_under_other_numbers(new: pa.Table, stored: pa.Table) -> Resolution | None:
    """Recognize trades without ids that a feed or a fetch has stored, all of them, with numbers of its own."""
    if any(has_exchange_ids(trades["trade_number"].to_numpy()).any() for trades in (new, stored)):
        return None
    matches = match_rows(TICK, new, stored)
    if not matches.is_stored.all():
        return None
    kept = int(matches.differs.sum())
    return Resolution(new[:0], False, Counter({UNCHANGED: len(new) - kept, KEPT: kept}))


def resolve_rows(
    kind: Kind, new: pa.Table, stored: pa.Table, span: Range, proved: Sequence[Range], *, replace: bool
) -> Resolution:
    """Stored rows of a kind without a feed stay, unless ``replace`` is set. Both have the column ``identity``.

    Args:
        stored: the rows in ``span`` and near it.
        proved: by the tables.

    Raises:
        SettingsError: the rows contradict the stored ones, and ``replace`` is off.
    """
    differs = differing_rows(new.take(pc.index_in(stored["identity"], new["identity"])), stored)
    is_inside = pc.and_(pc.greater_equal(stored["time_ns"], span.start_ns), pc.less(stored["time_ns"], span.end_ns))
    is_displaced = _displaced(kind, new, stored, proved, replace=replace)
    if not replace and _count(differs):
        check_zone(*(_series_of(kind, rows) for rows in (new, stored)))
    yields = pc.and_(pc.and_(pc.or_(differs, is_displaced), is_inside), replace)
    found = _resolved(new, stored, "identity", differs=differs, yields=yields, is_inside=is_inside)
    return Resolution(found.rows.drop_columns("identity").sort_by("number"), found.is_rewrite, found.counts)


def _displaced(kind: Kind, new: pa.Table, stored: pa.Table, proved: Sequence[Range], *, replace: bool) -> pa.Array:
    """Return a mask of the stored rows whose place new ones take, which lie where the tables prove that none is."""
    form = forms_of(kind)[0]
    nothing = pa.array(np.zeros(len(stored), bool))
    if form.is_exhaustive is None or not len(new):
        return nothing
    times_ns = new["time_ns"].to_numpy()
    stored_ns = stored["time_ns"].to_numpy()
    is_unstored = ~_is_in(new, stored, "identity").to_numpy()
    is_unexpected = form.is_exhaustive(new) & is_unstored & (places_in(proved, times_ns) >= 0)
    if not is_unexpected.any():
        return nothing
    if not replace:
        raise unexpected_error(form.noun, times_ns[is_unexpected], stored_ns)
    # A stored row gives way only where it stands alone between two new ones. Elsewhere the file merely lacks it, and
    # its time would stay proved without it.
    order = np.argsort(times_ns)
    is_new = np.concatenate(([False], is_unstored[order], [False]))
    places = times_ns[order].searchsorted(stored_ns)
    is_unmatched = form.is_exhaustive(stored) & ~_is_in(stored, new, "identity").to_numpy()
    is_alone = np.bincount(places[is_unmatched], minlength=len(is_new))[places] == 1
    return pa.array(is_unmatched & is_alone & is_new[places] & is_new[places + 1])


def _series_of(kind: Kind, rows: pa.Table) -> tuple[Any, pa.ChunkedArray]:
    """Return the rows' times to the second, in which sources agree, and their first value."""
    name = next(column.name for column in own_columns(kind) if pa.types.is_decimal(column.type))
    return rows["time_ns"].to_numpy() // NANOSECONDS * NANOSECONDS, rows[name]


def differing_rows(rows: pa.Table, others: pa.Table) -> pa.ChunkedArray:
    """Return a mask of the rows whose values differ between two aligned tables. A null is no difference."""
    names = [column.name for column in rows.schema if pa.types.is_decimal(column.type)]
    return any_of(pc.not_equal(rows[name], others[name]) for name in ("identity", *names))


def _is_numbered_otherwise(new: pa.Table, stored: pa.Table, *, has_twin: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return a mask of the stored trades that use another id scheme than the file.

    A stored trade that lies within the file's times but is not in the file must have an id within the file's ids.
    """
    times, ids = (pc.min_max(new[name]).as_py() for name in ("time_ns", "trade_number"))
    at = stored["time_ns"]
    number = stored["trade_number"]
    is_above = pc.and_(pc.greater(number, ids["max"]), pc.less(at, times["max"]))
    is_below = pc.and_(pc.less(number, ids["min"]), pc.greater(at, times["min"]))
    # Made-up numbers follow from times, which another file may round differently.
    step_ns = max(_time_step_ns(new), _time_step_ns(stored))
    start_ns = times["min"] // step_ns * step_ns
    end_ns = times["max"] // step_ns * step_ns + step_ns
    is_amid = pc.and_(pc.greater_equal(at, start_ns), pc.less(at, end_ns))
    is_made_up = pc.and_(is_amid, pc.or_(pc.less(number, 0), ids["min"] < 0))
    is_foreign = pc.and_not(any_of([is_above, is_below, is_made_up]), has_twin)
    if pc.any(has_twin).as_py():
        return pc.and_not(is_made_up, has_twin)
    return pc.and_(is_amid, pc.any(is_foreign, min_count=0))


def _time_step_ns(trades: pa.Table) -> int:
    """Return the unit to which the trades' times are rounded: a second, a millisecond, a microsecond or none."""
    times_ns = trades["time_ns"].to_numpy()
    return next(step_ns for step_ns in (NANOSECONDS, 1_000_000, 1_000, 1) if not (times_ns % step_ns).any())


def _resolved(
    new: pa.Table,
    stored: pa.Table,
    key: str,
    *,
    differs: pa.ChunkedArray,
    yields: pa.ChunkedArray,
    is_inside: Any = True,
) -> Resolution:
    stays = pc.invert(yields)
    taken = new.filter(pc.invert(_is_in(new, stored.filter(stays), key))) if len(stored) else new
    replaced = _count(yields)
    kept = _count(pc.and_(differs, stays))
    added = len(taken) - _count(_is_in(taken, stored, key))
    counts = Counter({ADDED: added, UNCHANGED: len(new) - len(taken) - kept, REPLACED: replaced, KEPT: kept})
    if replaced:
        taken = pa.concat_tables([stored.filter(pc.and_(stays, is_inside)), taken]).sort_by(key)
    return Resolution(taken, bool(replaced), counts)


def _is_in(rows: pa.Table, others: pa.Table, key: str) -> pa.ChunkedArray:
    return pc.is_in(rows[key], others[key].combine_chunks())


def _count(mask: pa.ChunkedArray) -> int:
    return int(pc.sum(mask).as_py() or 0)


def _stored_time(rows: pa.Table) -> pa.ChunkedArray:
    return pc.divide(rows["time"], 1_000).cast(STORED_TIME)


def _table(columns: dict[str, Any], constants: dict[str, Any], schema: pa.Schema) -> pa.Table:
    count = len(columns["imported_from"])
    # These rows were never in the event log.
    constants = constants | {"log_partition": -1, "log_offset": -1}
    return fitted(pa.table(columns | {name: pa.repeat(value, count) for name, value in constants.items()}), schema)
