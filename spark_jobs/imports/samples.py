"""A few rows from all over a file, by which the plausibility of its numbers is judged."""

from __future__ import annotations

from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.scaled import from_scaled

__all__ = ["FileSample", "SampledRow", "price_of", "snapshot_rows_only"]

_ROWS = 100
"""The sample size. For a long file, between this many rows and twice as many are kept."""
_PRICES = ("price", "open", "bid_price", "mark_price")
_RATES = ("rate", "funding_rate")


class SampledRow(NamedTuple):
    """The values that rows of different kinds have in common."""

    time_ns: int
    price: Decimal | None
    amount: Decimal | None
    rate: Decimal | None


@dataclass(slots=True)
class FileSample:
    """A sample of evenly spaced rows of a file, and the file's funding rate that is furthest from zero."""

    rows: list[SampledRow] = field(default_factory=list)
    extreme_rate: Decimal = Decimal(0)
    _seen: int = 0
    _step: int = 1

    def add(self, rows: pa.Table) -> None:
        """Update the sample with the file's next rows."""
        names = set(rows.column_names)
        if "bid_prices" in names:
            rows = snapshot_rows_only(rows)
        if "is_special" in names:
            rows = rows.filter(pc.invert(rows["is_special"].fill_null(False)))
        for name in names.intersection(_RATES):
            if pa.types.is_decimal(rows[name].type):
                extremes = filter(None, pc.min_max(rows[name]).as_py().values())
                self.extreme_rate = max([self.extreme_rate, *extremes], key=abs)
        while self._seen + len(rows) > 2 * _ROWS * self._step:
            self._step *= 2
            del self.rows[1::2]
        places = pa.array(range(-self._seen % self._step, len(rows), self._step), pa.int64())
        self.rows += map(_to_sampled_row, rows.take(places).to_pylist())
        self._seen += len(rows)


def snapshot_rows_only(updates: pa.Table) -> pa.Table:
    """Return a book's rows without the deltas, whose levels may be far from the market."""
    return updates.filter(pc.is_in(updates["kind"], pa.array(["SNAPSHOT", "CHECKPOINT"])))


def price_of(row: dict[str, Any]) -> Decimal | None:
    """Return a price of a row of any kind."""
    if row.get("bid_prices"):
        return from_scaled(max(row["bid_prices"]), row["price_decimals"])
    return _first_decimal_value(row, _PRICES)


def _to_sampled_row(row: dict[str, Any]) -> SampledRow:
    amount = _first_decimal_value(row, ("amount", "bid_amount"))
    return SampledRow(row.get("time_ns", row["time"]), price_of(row), amount, _first_decimal_value(row, _RATES))


def _first_decimal_value(row: dict[str, Any], names: tuple[str, ...]) -> Decimal | None:
    return next((row[name] for name in names if isinstance(row.get(name), Decimal)), None)
