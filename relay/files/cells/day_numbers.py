"""A spreadsheet's dates, which are days since 1900 with the time of day as a fraction: 45306.5."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from decimal import Decimal

import pyarrow as pa

from relay.files.cells.numbers import clean_text_cells
from relay.model.periods import DAY_US

__all__ = ["dates_of_day_numbers", "day_fractions_to_times", "is_day_number"]

_DAY_ZERO = datetime(1899, 12, 30)  # noqa: DTZ001 - a spreadsheet has no zones
_DAY_NUMBER = re.compile(r"([3-7]\d{4})([.,]\d{1,30})?", re.ASCII)
_FRACTION = re.compile(r"0[.,]\d{1,30}", re.ASCII)
_FIRST_CELLS = 20


def is_day_number(cell: str) -> bool:
    """Return whether a cell could be a day between 1985 and 2100."""
    found = _DAY_NUMBER.fullmatch(cell)
    return found is not None and 31_048 <= int(found[1]) <= 73_051


def dates_of_day_numbers(cells: pa.Array) -> pa.Array | None:
    """Return ISO text without a zone, or None if the cells are not day numbers."""
    if pa.types.is_temporal(cells.type):
        return None
    first = clean_text_cells(cells[:_FIRST_CELLS]).drop_null().to_pylist()
    if 2 * sum(map(is_day_number, first)) <= len(first):
        return None
    dates = [
        _to_datetime(cell).isoformat(" ").removesuffix(" 00:00:00") if cell and is_day_number(cell) else cell
        for cell in clean_text_cells(cells).to_pylist()
    ]
    return pa.array(dates, pa.string())


def day_fractions_to_times(cells: pa.Array) -> pa.Array:
    """Return times of day as text where they are fractions of a day."""
    if not any(map(_FRACTION.fullmatch, cells[:_FIRST_CELLS].drop_null().to_pylist())):
        return cells
    clocks = [
        _to_datetime(cell).time().isoformat() if cell and (cell == "0" or _FRACTION.fullmatch(cell)) else cell
        for cell in cells.to_pylist()
    ]
    return pa.array(clocks, pa.string())


def _to_datetime(cell: str) -> datetime:
    """Convert a spreadsheet day number to a time, rounded as coarsely as its digits allow.

    Times such as 08:00, a third of a day, have no exact decimal fraction.
    """
    text = cell.replace(",", ".")
    micros = Decimal(text) * DAY_US
    error = max(2, Decimal(DAY_US) / 2 / 10 ** len(text.partition(".")[2]))
    candidates = (round(micros / unit) * unit for unit in (60 * 10**6, 10**6, 10**3, 1))
    return _DAY_ZERO + timedelta(microseconds=next(one for one in candidates if abs(one - micros) <= error))
