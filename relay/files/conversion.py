"""Converts one batch of a file's cells to checked rows, using the detected layout."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.bad_rows import LISTED_MAX, BadRows
from relay.files.cells.numbers import (
    clean_text_cells,
    expand_suffixes,
    refuse,
    to_flags,
    to_integers,
    to_numbers,
    without_formula_escape,
)
from relay.files.cells.sides import make_sale_amounts_positive
from relay.files.cells.times import TimeParser
from relay.files.layouts import REQUIRED, SIDES, TAKER_FLAGS
from relay.files.rows import check_rows, union_of_masks
from relay.files.source import MARKED_LIQUIDATIONS, BadCellError

__all__ = [
    "FAULT",
    "OTHER_VOLUME",
    "PARTIAL_BARS",
    "PARTIAL_TRADES",
    "ZERO_TRADES",
    "Batch",
    "Converter",
    "is_text",
    "refuse_nulls",
]

PARTIAL_BARS = "bars with an empty price or volume"
PARTIAL_TRADES = "trades with an empty price or amount"
ZERO_TRADES = "trades with the amount 0"
FAULT = "fault"
"""The role of the column that says why a row has no cells."""
OTHER_VOLUME = "other_volume"
"""The role of a second volume that is not stored. Its cells stay as they are, and serve only to check the first."""
_Columns = dict[str, pa.Array]


@dataclass(slots=True)
class Batch:
    """A batch's columns by role, with row numbers in ``order``, and the counts of its skipped and bad rows."""

    columns: _Columns
    skipped: Counter[str] = field(default_factory=Counter)
    bad: BadRows = field(default_factory=BadRows)
    bad_numbers: list[int] = field(default_factory=list)

    def skip(self, mask: pa.Array, reason: str) -> None:
        """Drop the rows in a mask, and count them as skipped."""
        if count := pc.sum(mask).as_py():
            self.skipped[reason] += count
            self._filter_rows(pc.invert(mask.fill_null(False)))

    def reject(
        self, indexes: Sequence[int], describe: Callable[[int], str], place: str = "", times: pa.Array | None = None
    ) -> None:
        """Remove bad rows, and record each as its row number followed by ``place`` and its description."""
        numbers = self.columns["order"]
        first = [(numbers[at].as_py(), f"row {numbers[at]}{place}{describe(at)}") for at in indexes[:LISTED_MAX]]
        self.bad.add(len(indexes), first, () if times is None else times.take(indexes).to_pylist())
        self.bad_numbers += numbers.take(indexes).to_pylist()
        is_kept = np.ones(len(numbers), bool)
        is_kept[list(indexes)] = False
        self._filter_rows(pa.array(is_kept))

    def _filter_rows(self, mask: pa.Array) -> None:
        self.columns = {name: column.filter(mask) for name, column in self.columns.items()}


@dataclass(slots=True)
class Converter:
    """Converts batches; several threads may use it.

    Attributes:
        names: the file's column of each role.
        side_words: the values of the side's column that mean the taker bought, and sold.
        is_signed: sales have negative amounts. ``sign_gives_side`` is set if the sign is the only source of the side.
        keeps_empty: keep bars without a volume and trades with the amount 0, instead of skipping them.
    """

    kind: str
    names: dict[str, str]
    times: TimeParser
    mark: str
    note: Callable[[str], None]
    side_words: tuple[Sequence[str], Sequence[str]] = ((), ())
    is_signed: bool = False
    sign_gives_side: bool = False
    keeps_empty: bool = False

    def convert(self, batch: Batch) -> Batch:
        """Turn the batch's cells into values.

        Raises:
            SettingsError: a value is ambiguous, and the user must pass an option to resolve it.
        """
        roles = batch.columns.keys() - {"order", "symbol", "clock", "time", FAULT, OTHER_VOLUME}
        self.parse_times(batch)
        for role in sorted(roles):
            self._step(batch, role, partial(self._convert_column, role))
        batch.columns = {"taker_buy" if role in SIDES else role: one for role, one in batch.columns.items()}
        if (received := batch.columns.pop("received_us", None)) is not None:
            # A time of receipt that equals the exchange's time is a placeholder in a required column, so store null.
            batch.columns["received_ns"] = pc.if_else(pc.equal(received, batch.columns["time"]), None, received)
        needed = [*REQUIRED[self.kind][1:], *(() if self.keeps_empty else roles & {"volume"})]
        if self.kind == "bars":
            batch.skip(_is_partial_bar(batch.columns, needed), PARTIAL_BARS)
        else:
            batch.skip(pc.xor(batch.columns["price"].is_null(), batch.columns["amount"].is_null()), PARTIAL_TRADES)
        batch.skip(union_of_masks(batch.columns[name].is_null() for name in needed), "rows without values")
        for role in sorted(batch.columns.keys() & {"time", "id"}):
            self._step(batch, role, partial(refuse_nulls, role))
        if self.is_signed:
            batch.columns = make_sale_amounts_positive(batch.columns, gives_side=self.sign_gives_side)
        for role in roles & TAKER_FLAGS.keys():
            self.note(
                f"the side is a user's, and is turned where {self.names[role]!r} shows a maker; a trade that the file "
                "lists for both of its users counts twice, unless it has an id"
            )
            batch.columns["taker_buy"] = pc.equal(batch.columns["taker_buy"], batch.columns.pop(role))
        self._step(batch, "", lambda rows: check_rows(self.kind, rows))
        if self.kind == "trades" and not self.keeps_empty:
            # Skip trades with the amount 0: no real trade has it, so the file has lost the amount.
            batch.skip(pc.equal(pc.sign(batch.columns["amount"]), 0), ZERO_TRADES)
        return batch

    def parse_times(self, batch: Batch) -> None:
        """Convert only the batch's times."""
        if FAULT in batch.columns and batch.columns[FAULT].null_count < len(batch.columns[FAULT]):
            batch.skip(pc.equal(batch.columns[FAULT], MARKED_LIQUIDATIONS), MARKED_LIQUIDATIONS)
        if (faults := batch.columns.pop(FAULT, None)) is not None and faults.null_count < len(faults):
            batch.reject(pc.indices_nonzero(faults.is_valid()).to_pylist(), lambda at: faults[at].as_py())
        self._step(batch, "time", lambda one: self.times.parse(one["time"], one["order"], one.get("clock")))

    def _step(self, batch: Batch, role: str, change: Callable[[_Columns], pa.Array | None]) -> None:
        """Apply a conversion, dropping the rows that it rejects and retrying.

        A check rejects all its bad rows at once.
        """
        column = f", column {self.names[role]!r}" if role else ""
        while True:
            try:
                values = change(batch.columns)
            except BadCellError as error:
                if error.needs_option:
                    raise SettingsError(f"row {batch.columns['order'][error.indexes[0]]}{column}: {error}") from error
                times = None if role == "time" else batch.columns["time"]
                batch.reject(error.indexes, error.describe, f"{column}: ", times)
            else:
                batch.columns |= {} if values is None else {role: values}
                return

    def _convert_column(self, role: str, cells: _Columns) -> pa.Array:
        text = cells[role]
        if role in SIDES:
            return to_flags(text, *self.side_words, f"; --buy or another role ({', '.join(SIDES)}) may fit")
        if role in ("is_final", "incomplete", "is_provisional", "is_block", "backfill", *TAKER_FLAGS):
            return to_flags(text, *TAKER_FLAGS.get(role, SIDES["taker_buy"]))
        if role == "received_us":
            return _receipts_ns(text)
        if role == "exchange_trade_id":
            return without_formula_escape(text)
        if role in ("id", "received_ns", "sequence", "trades", "period_seconds", "price_decimals", "amount_decimals"):
            return to_integers(text, self.mark)
        if (decimals := cells.get(f"{role}_decimals")) is not None:
            text = pc.binary_join_element_wise(clean_text_cells(text), clean_text_cells(decimals), "e-")
        elif role.endswith(("volume", "amount")) and (whole := expand_suffixes(text)) is not None:
            self.note(f"column {self.names[role]!r} has numbers such as 98.4K, which the file's source has rounded")
            text = whole
        numbers, rounded = to_numbers(text, self.mark)
        if rounded:
            self.note(f"binary floats in column {self.names[role]!r} are rounded to 18 decimals")
        return numbers


def is_text(cells: pa.Array) -> bool:
    """Return whether the cells are strings."""
    return cells.type in (pa.string(), pa.large_string())


def refuse_nulls(role: str, rows: _Columns) -> None:
    """Raise for the rows without a value in a role."""
    refuse(rows[role].is_null(), rows[role], "a value")


def _receipts_ns(cells: pa.Array) -> pa.Array:
    """Convert times of receipt from microseconds or nanoseconds, or from seconds as cryptofeed writes them.

    An invalid cell becomes null, because the trade is still useful.
    """
    text = cells.cast(pa.string())
    if pa.types.is_floating(cells.type):
        # Convert float seconds to integer microseconds first, because a float's text would have an exponent.
        is_seconds = pc.and_(pc.greater(cells, 1e9), pc.less(cells, 4e9))
        text = pc.round(pc.multiply(pc.if_else(is_seconds, cells, None), 1e6)).cast(pa.int64()).cast(pa.string())
    micros = pc.if_else(pc.match_substring_regex(text, r"^[1-3][0-9]{15}$"), text, None)
    if micros.null_count > text.null_count:
        parts = pc.extract_regex(text, r"^(?P<whole>[1-3][0-9]{9})(?:\.(?P<fraction>[0-9]{0,6})[0-9]*)?$")
        fractions = pc.ascii_rpad(pc.struct_field(parts, "fraction"), 6, "0")
        micros = pc.coalesce(
            micros, pc.binary_join_element_wise(pc.struct_field(parts, "whole"), fractions, pa.scalar("", text.type))
        )
    received = pc.multiply(micros.cast(pa.int64()), 1_000)
    if received.null_count == text.null_count:
        return received
    nanos = pc.if_else(pc.match_substring_regex(text, r"^[1-3][0-9]{18}$"), text, None)
    return pc.coalesce(received, nanos.cast(pa.int64()))


def _is_partial_bar(rows: _Columns, needed: Iterable[str]) -> pa.Array:
    """Return a mask of the bars that show trading but lack a value. A row without prices and volume had no trades."""
    was_traded = union_of_masks(rows[name].is_valid() for name in REQUIRED["bars"][1:])
    if "volume" in rows:
        was_traded = pc.coalesce(pc.greater(rows["volume"].cast(pa.float64()), 0), was_traded)
    return pc.and_(was_traded, union_of_masks(rows[name].is_null() for name in needed))
