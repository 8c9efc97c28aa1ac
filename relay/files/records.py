"""Converts one batch of a file's cells to checked rows of a data kind other than bars and trades."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import PeerError
from relay.files.cells.numbers import (
    refuse,
    to_flags,
    to_integers,
    to_lists,
    to_numbers,
    to_plain_number_text,
    to_rates,
    without_formula_escape,
)
from relay.files.conversion import Batch, Converter, is_text, refuse_nulls
from relay.files.forms import KindForm
from relay.files.layouts import SIDES
from relay.files.rows import union_of_masks
from relay.files.source import BadCellError
from relay.model.kinds.form import CellType, ColumnRole, Columns, own_columns

__all__ = ["PLACEHOLDERS", "RecordConverter"]

PLACEHOLDERS = "rows with 0 in place of a value"
_COMMON_COLUMNS = ("time", "received", "number", "order")
_PERCENT_WORDS = ("%", "percent", "pct")


@dataclass(slots=True, kw_only=True)
class RecordConverter(Converter):
    """Converts cells to the columns of a data kind or of book levels, plus time, received, number and order.

    Attributes:
        adjust: corrects the parsed columns for the known conventions of the file's source.
        rate_unit: the value of ``--rate-unit``. If it is empty, the column's name decides the unit.
    """

    form: KindForm
    adjust: Callable[[Columns], Columns]
    rate_unit: str = ""

    def convert(self, batch: Batch) -> Batch:
        """Turn the batch's cells into values."""
        roles = [self.form.roles[name] for name in self.form.roles if name in batch.columns]
        self.parse_times(batch)
        for role in roles:
            self._step(batch, role.name, partial(self._parse_cells, role))
        own = [role for role in self.form.form.roles if role.name in batch.columns]
        for role in own:
            if role.is_never_zero and not self.keeps_empty:
                self._drop_zeros(batch, role)
        # For kinds with a feed, keep rows that have only a time: they show that the values are unknown or lost.
        shown = [role.name for role in own] + ([] if self.form.kind.no_feed else ["time"])
        batch.skip(pc.invert(union_of_masks(batch.columns[name].is_valid() for name in shown)), "rows without values")
        filled = [role.name for role in own if role.is_needed and not role.may_be_empty]
        for name in ("time", *filled, *(batch.columns.keys() & {"number"})):
            self._step(batch, name, partial(refuse_nulls, name))
        batch.columns = self.adjust(batch.columns)
        if self.form.form.is_levels:
            self._step(batch, "", _check_levels)
            batch.columns = {name: one for name, one in batch.columns.items() if name not in ("symbol", "clock")}
        else:
            self._finalize_batch(batch)
        return batch

    def _drop_zeros(self, batch: Batch, role: ColumnRole) -> None:
        values = batch.columns[role.name]
        is_zero = pc.equal(pc.sign(values), 0).fill_null(False)
        if role.is_needed:
            batch.skip(is_zero, PLACEHOLDERS)
        elif is_zero.true_count:
            batch.skipped[f"zeros in place of {role.name}, which is stored as null"] += is_zero.true_count
            batch.columns[role.name] = pc.if_else(is_zero, None, values)

    def _parse_cells(self, role: ColumnRole, columns: Columns) -> pa.Array:
        cells = columns[role.name]
        unit = self.rate_unit or self.names[role.name].lower()
        is_percent = any(word in unit for word in _PERCENT_WORDS)
        readers: dict[CellType, Callable[[], pa.Array]] = {
            CellType.NUMBER: lambda: self._parse_numbers(role, cells),
            CellType.SIGNED: lambda: self._parse_numbers(role, cells),
            CellType.DIGITS: lambda: to_plain_number_text(cells, self.mark),
            CellType.RATE: lambda: to_rates(cells, self.mark, is_percent=is_percent),
            CellType.INTEGER: lambda: to_integers(cells, self.mark),
            CellType.FLAG: lambda: to_flags(cells, *(role.words or SIDES["taker_buy"])),
            CellType.TIME: lambda: self.times.parse(_zeros_to_nulls(cells), columns["order"]),
            CellType.TEXT: lambda: _parse_text_cells(cells),
            CellType.LIST: lambda: to_lists(cells),
        }
        return readers[role.cell]()

    def _parse_numbers(self, role: ColumnRole, cells: pa.Array) -> pa.Array:
        numbers, rounded = to_numbers(cells, self.mark)
        if rounded:
            self.note(f"binary floats in column {self.names[role.name]!r} are rounded to 18 decimals")
        if role.cell is CellType.NUMBER:
            refuse(pc.less(pc.sign(numbers), 0), cells, "a number of zero or more")
        return numbers

    def _finalize_batch(self, batch: Batch) -> None:
        form = self.form.form
        values = batch.columns if form.finish is None else form.finish(batch.columns)
        count = len(values["time"])
        batch.columns = {name: values[name] for name in _COMMON_COLUMNS if name in values}
        for column in own_columns(self.form.kind):
            batch.columns[column.name] = values.get(column.name, pa.nulls(count, column.type))
        self._step(batch, "", self._check_messages)

    def _check_messages(self, columns: Columns) -> None:
        """Check that each row survives a round trip through the kind's message, in which clients will receive it."""
        kind = self.form.kind
        suspects = self.form.form.suspects
        rows = pa.table({column.name: columns[column.name] for column in own_columns(kind)})
        indexes = range(len(rows)) if suspects is None else pc.indices_nonzero(suspects(columns)).to_pylist()
        faults = {}
        for start in range(0, len(indexes), 1_024):
            part = list(indexes[start : start + 1_024])
            for index, row in zip(part, rows.take(part).to_pylist(), strict=True):
                if fault := self._round_trip_error(row):
                    faults[index] = fault
        if faults:
            raise BadCellError(list(faults), faults.__getitem__)

    def _round_trip_error(self, row: dict[str, Any]) -> str:
        storage = self.form.kind.storage
        try:
            again = storage.to_row(self.form.kind.message(**storage.to_fields(row)))
        except (ValueError, TypeError, ArithmeticError, PeerError) as error:
            return f"expected values that fit {self.form.form.noun}: {error!s:.200}"
        lost = [name for name, value in row.items() if not _is_same(again.get(name), value)]
        if not lost:
            return ""
        found = "none" if row[lost[0]] is None else "one that does not"
        return f"expected a value of {lost[0]} that fits the row's others, found {found}"


def _is_same(value: object, other: object) -> bool:
    """Compare two values, treating absent as equal to 0, false or empty text, as a message does."""
    if isinstance(value, Decimal) or isinstance(other, Decimal):
        return value == other
    return (value or None) == (other or None)


def _check_levels(rows: Columns) -> None:
    for name in rows:
        other = name.removesuffix("price") + "amount"
        if name.endswith(".price") and other in rows:
            refuse(
                pc.xor(rows[name].is_null(), rows[other].is_null()), rows[name], f"both {name} and {other} or neither"
            )


def _zeros_to_nulls(cells: pa.Array) -> pa.Array:
    if is_text(cells):
        return pc.if_else(pc.is_in(cells, pa.array(["0", "0.0", ""], cells.type)), None, cells)
    is_number = pa.types.is_integer(cells.type) or pa.types.is_floating(cells.type)
    return pc.if_else(pc.equal(cells, 0), None, cells) if is_number else cells


def _parse_text_cells(cells: pa.Array) -> pa.Array:
    encoded = cells.cast(pa.string()).dictionary_encode()
    return without_formula_escape(encoded.dictionary).take(encoded.indices)
