"""Arrow batches as CSV: plain decimals, times in UTC, and text that no spreadsheet reads as a formula."""

from __future__ import annotations

import json
from collections.abc import Sequence
from decimal import Decimal

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.scaled import plain_text

__all__ = ["as_text", "csv_header", "csv_lines"]


def csv_header(names: Sequence[str]) -> bytes:
    """Return the CSV header line."""
    return csv_lines([pa.array([name]) for name in names])


def csv_lines(columns: Sequence[pa.Array]) -> bytes:
    """Return one line for each row; null is an empty cell."""
    cells = [_to_quoted_csv_text(one).fill_null("") for one in columns]
    lines = pc.binary_join_element_wise(pc.binary_join_element_wise(*cells, ","), "", "\n")
    return bytes(pc.binary_join(pa.ListArray.from_arrays([0, len(lines)], lines), "")[0].as_buffer())


def as_text(column: pa.Array) -> pa.Array:
    """Return the cells as text."""
    if pa.types.is_decimal(column.type):
        text = column.cast(pa.string())
        has_exponent = pc.match_substring(text, "E").fill_null(False)
        spelled = [plain_text(Decimal(cell)) for cell in text.filter(has_exponent).to_pylist()]
        if column.type.scale > 0:
            text = pc.ascii_rtrim(pc.ascii_rtrim(text, "0"), ".")
        return pc.replace_with_mask(text, has_exponent, pa.array(spelled, pa.string()))
    if pa.types.is_timestamp(column.type):
        text = pc.replace_substring(column.cast(pa.timestamp(column.type.unit)).cast(pa.string()), " ", "T")
        return pc.binary_join_element_wise(
            pc.replace_substring_regex(text, r"\.0+$", ""), "Z" if column.type.tz else "", ""
        )
    if pa.types.is_nested(column.type) or pa.types.is_interval(column.type) or pa.types.is_binary(column.type):
        cells = [None if cell is None else json.dumps(cell, default=_json_text) for cell in column.to_pylist()]
        return pa.array(cells, pa.string())
    return column.cast(pa.string())


def _json_text(value: object) -> str:
    return plain_text(value) if isinstance(value, Decimal) else value.hex() if isinstance(value, bytes) else str(value)


def _to_quoted_csv_text(column: pa.Array) -> pa.Array:
    text = as_text(column)
    types = pa.types
    if any(check(column.type) for check in (types.is_decimal, types.is_integer, types.is_floating, types.is_timestamp)):
        return text
    is_formula = pc.and_not(
        pc.match_substring_regex(text, r"^\s*[=+\-@\t\r]"), pc.match_substring_regex(text, r"^-\d+(\.\d+)?$")
    )
    text = pc.if_else(is_formula, pc.binary_join_element_wise("'", text, ""), text)
    quoted = pc.binary_join_element_wise('"', pc.replace_substring(text, '"', '""'), '"', "")
    return pc.if_else(pc.match_substring_regex(text, r'[",\r\n]'), quoted, text)
