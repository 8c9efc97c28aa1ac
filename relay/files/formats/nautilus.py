"""Converts the files of a NautilusTrader catalog to the usual column names and decimal values.

Their metadata name the instrument. A number is an integer of 8 bytes with 9 decimals, or of 16 bytes with 16.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.source import PriceRange, RawTable
from relay.model.kinds.form import Columns
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, union
from relay.model.scaled import plain_text
from relay.model.times import TIME_NS_MAX

__all__ = ["is_nautilus", "known_ranges_to_metadata", "missing_ranges_to_metadata", "nautilus_table"]

_PRICE = re.compile(r"((bid|ask)_)?price(_\d)?|open|high|low|close|value")
_SIZE = re.compile(r"((bid|ask)_)?size(_\d)?|volume")
_LEVEL = re.compile(r"(bid|ask)_(price|size)_(\d)")
_BAR_TYPE = re.compile(r".+-(\d+)-(SECOND|MINUTE|HOUR|DAY|WEEK)-LAST-(?:EX|IN)TERNAL(?:@.*)?")
_SECONDS = {"SECOND": 1, "MINUTE": 60, "HOUR": 3_600, "DAY": 86_400, "WEEK": 604_800}
_RENAMED = {"ts_init": "receipt_timestamp", "action": "is_snapshot"}
_UNUSED = re.compile(r"order_id|flags|sequence|(bid|ask)_count_\d")
_KIND_BY_COLUMN = {"open": "ohlc", "trade_id": "tick", "bid_price": "quote", "action": "book", "bid_price_0": "book"}
_SIDES = pa.array([None, "buy", "sell"])
_DELETE = 3
_CLEAR = 4
_SNAPSHOT_FLAG = 32
_MISSING_KEY = "market_relay_missing"
_KNOWN_RANGES_KEY = "market_relay_known_ranges"
_KNOWN_RANGE = re.compile(r"(\d{1,19})/(\d{1,38}(?:\.\d{1,38})?)?/(\d{1,38}(?:\.\d{1,38})?)?")


def is_nautilus(schema: pa.Schema) -> bool:
    """Return whether NautilusTrader has written an Arrow file."""
    return {"ts_event", "ts_init"} <= set(schema.names) and b"price_precision" in (schema.metadata or {})


def nautilus_table(table: RawTable, schema: pa.Schema) -> RawTable:
    """Return the table with decimal numbers, words for sides, and the facts of its metadata."""
    metadata = {key.decode(): value.decode() for key, value in schema.metadata.items()}
    names = [name for name in schema.names if not _UNUSED.fullmatch(name)]

    def raw_batches() -> Iterator[Columns]:
        return (dict(zip(schema.names, cells, strict=True)) for cells in table.batches(range(table.width)))

    def batches(positions: Sequence[int]) -> Iterator[list[pa.Array]]:
        parts = _level_changes(raw_batches()) if "action" in names else raw_batches()
        return ([_convert_column(rows, names[at], metadata) for at in positions] for rows in parts)

    facts = {"kind": next((kind for name, kind in _KIND_BY_COLUMN.items() if name in names), "")}
    if instrument := metadata.get("instrument_id") or metadata.get("bar_type", "").rsplit("-", 4)[0]:
        facts["instrument"] = instrument
        facts["symbol"] = re.sub("-(SPOT|LINEAR|INVERSE)$", "", instrument.rpartition(".")[0])
    if "bar_type" in metadata and (first := next(raw_batches(), None)):
        facts |= _bar_facts(metadata["bar_type"], first)
    header = tuple(map(_standard_column_name, names))
    container = f"NautilusTrader's {table.container}"
    missing = union(map(_parse_missing_range, metadata.get(_MISSING_KEY, "").split()))
    known_ranges = dict(map(_parse_known_range, metadata.get(_KNOWN_RANGES_KEY, "").split()))
    converted = replace(table, container=container, header=header, width=len(header), batches=batches)
    return replace(converted, facts=facts, missing=missing, known_ranges=known_ranges)


def missing_ranges_to_metadata(missing: Iterable[Range]) -> dict[str, str]:
    """Return the metadata in which an export states its missing time. NautilusTrader ignores them."""
    return {_MISSING_KEY: " ".join(f"{one.start_ns}/{one.end_ns}" for one in missing)}


def known_ranges_to_metadata(known_ranges: Mapping[int, PriceRange]) -> dict[str, str]:
    """Return the metadata in which an export states the known range of each snapshot, by its ``ts_init``."""
    texts = []
    for local_ns, prices in known_ranges.items():
        low, high = ("" if price is None else plain_text(price) for price in prices)
        texts.append(f"{local_ns}/{low}/{high}")
    return {_KNOWN_RANGES_KEY: " ".join(texts)} if texts else {}


def _parse_known_range(text: str) -> tuple[int, PriceRange]:
    found = _KNOWN_RANGE.fullmatch(text)
    if found is None:
        raise SettingsError(
            f"expected TIME/LOW/HIGH in the metadata {_KNOWN_RANGES_KEY}, found {text!r:.60}; export it again"
        )
    low, high = (None if price is None else Decimal(price) for price in found.group(2, 3))
    return int(found[1]), (low, high)


def _parse_missing_range(text: str) -> Range:
    found = re.fullmatch(r"(\d{1,19})/(\d{1,19})", text)
    if found is None or not int(found[1]) < int(found[2]) <= TIME_NS_MAX:
        raise SettingsError(f"expected START/END in the metadata {_MISSING_KEY}, found {text!r:.60}; export it again")
    return Range(int(found[1]), int(found[2]))


def _standard_column_name(name: str) -> str:
    if level := _LEVEL.fullmatch(name):
        return f"{level[1]}s[{level[3]}].{level[2].replace('size', 'amount')}"
    return _RENAMED.get(name, name)


def _bar_facts(bar_type: str, rows: Columns) -> dict[str, str]:
    found = _BAR_TYPE.fullmatch(bar_type)
    if found is None:
        raise SettingsError(
            f"expected bars of trades with a fixed period, such as 1-MINUTE-LAST, found {bar_type!r:.80}; "
            "import the trades or quotes instead"
        )
    seconds = int(found[1]) * _SECONDS[found[2]]
    delays = rows["ts_init"].cast(pa.int64()).to_numpy() - rows["ts_event"].cast(pa.int64()).to_numpy()
    # ts_event is the bar's end, unless ts_init is about one period later, which shows that it is the start.
    is_start = (abs(delays - seconds * SECOND_NS) < seconds * SECOND_NS // 10).all()
    return {"period": f"{seconds}s", "bar_time": "start" if is_start else "end"}


def _convert_column(rows: Columns, name: str, metadata: dict[str, str]) -> pa.Array:
    cells = rows[name]
    if name == "ts_init":
        # Files converted from other sources copy the exchange's time into ts_init, so it is no time of receipt.
        return pc.if_else(pc.equal(cells, rows["ts_event"]), None, cells)
    if name in ("side", "aggressor_side") and pa.types.is_integer(cells.type):
        return _SIDES.take(cells)
    if not (_PRICE.fullmatch(name) or _SIZE.fullmatch(name)):
        return cells
    if level := _LEVEL.fullmatch(name):
        is_absent = pc.equal(pc.sign(_fixed_point_to_decimals(rows[f"{level[1]}_size_{level[3]}"])), 0)
        cells = pc.if_else(is_absent, None, cells)
    precision = metadata.get("price_precision" if _PRICE.fullmatch(name) else "size_precision", "16")
    # Round, because NautilusTrader's converters scale binary floats, which leaves noise below the precision.
    numbers = pc.round(_fixed_point_to_decimals(cells), int(precision))
    if name == "size" and "is_deleted" in rows:
        return pc.if_else(rows["is_deleted"], pa.scalar(0, numbers.type), numbers)
    return numbers


def _fixed_point_to_decimals(cells: pa.Array) -> pa.Array:
    if cells.type == pa.binary(16):
        return cells.view(pa.decimal128(38, 16))
    if cells.type == pa.binary(8):
        cells = cells.view(pa.int64())
    if pa.types.is_integer(cells.type):
        return cells.cast(pa.decimal128(38, 0)).view(pa.decimal128(38, 9))
    return cells


def _level_changes(batches: Iterable[Columns]) -> Iterator[Columns]:
    """Drop the rows that clear the book, and turn ``action`` into a snapshot flag.

    The rows with the first timestamp after a clear are flagged as a snapshot.
    """
    was_cleared = False
    snapshot_ns = None
    for rows in batches:
        _check_levels(rows)
        actions = rows["action"].to_numpy()
        is_snapshot = np.asarray(rows["flags"].to_numpy() & _SNAPSHOT_FLAG, bool)
        for at, (action, time_ns) in enumerate(zip(actions.tolist(), rows["ts_init"].to_pylist(), strict=True)):
            if was_cleared:
                snapshot_ns = time_ns
            was_cleared = action == _CLEAR
            if time_ns == snapshot_ns:
                is_snapshot[at] = True
        marked = rows | {"action": pa.array(is_snapshot), "is_deleted": pa.array(actions == _DELETE)}
        if (is_level := actions != _CLEAR).any():
            yield {name: cells.filter(is_level) for name, cells in marked.items()}


def _check_levels(rows: Columns) -> None:
    """Refuse a file of individual orders. For price levels, ``order_id`` is 0 or the same for each price."""
    orders = pa.table(rows).filter(pc.not_equal(pc.sign(rows["order_id"]), 0))
    counts = orders.group_by(["side", "price"]).aggregate([("order_id", "count_distinct")])
    if (pc.max(counts["order_id_count_distinct"]).as_py() or 0) > 1:
        raise SettingsError("expected changes of price levels, found single orders; write the book as L2_MBP")
