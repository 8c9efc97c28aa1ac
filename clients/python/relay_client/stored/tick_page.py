"""Stored ticks as objects. A tick holds its time, price and amount, and looks up the rest in its page."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from decimal import Context, Decimal
from functools import cached_property
from itertools import repeat
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.scaled import INT64_MAX, decimals_needed, plain_text, to_scaled
from relay.protocol.v1 import market_pb2
from relay.tables.rows.decimal_columns import as_scaled
from relay_client.common.times import from_ns
from relay_client.values.tick import Origin, Tick

__all__ = ["TickPage", "merged_ticks"]

_NUMBERS = ("price", "amount")
_EXACT = Context(prec=60)


class TickPage:
    """Stored ticks of one ticker.

    Args:
        decimals: for scaled integers, the least decimals of price and amount; None for Decimals.
    """

    def __init__(self, rows: pa.Table, decimals: tuple[int, int] | None = None) -> None:
        self.rows = rows
        self.is_scaled = decimals is not None
        self.values = _Columns(rows)
        self._decimals_min = dict(zip(_NUMBERS, decimals or (0, 0), strict=True))

    @cached_property
    def ticker(self) -> str:
        return str(self.rows["ticker"][0].as_py())

    @cached_property
    def scaled(self) -> dict[str, tuple[np.ndarray, np.ndarray]]:
        """Prices and amounts as scaled integers with their decimals, which vary by row only if 64 bits require it."""
        found = {}
        for name, (units, decimals) in self._units.items():
            if decimals is None:
                each = [decimals_needed((number,)) for number in self.values[name]]
                found[name] = (
                    np.array(list(map(to_scaled, self.values[name], each, strict=False))),
                    np.array(each, np.int32),
                )
            else:
                found[name] = units, np.full(len(units), decimals, np.int32)
        return found

    def ticks(self, start: int, end: int) -> Iterator[Tick]:
        """Yield the ticks of some rows."""
        times = self.rows["time_ns"].slice(start, end - start).to_numpy().tolist()
        prices, amounts = (self.numbers(name)[start:end].tolist() for name in _NUMBERS)
        return _columns_to_ticks(times, prices, amounts, repeat(self), range(start, end))

    def numbers(self, name: str) -> np.ndarray:
        """Return the prices or the amounts as the ticks expose them: scaled integers or Decimals."""
        return self.scaled[name][0] if self.is_scaled else self._decimals[name]

    @cached_property
    def _units(self) -> dict[str, tuple[Any, int | None]]:
        least = self._decimals_min
        return {name: as_scaled(self.rows[name].combine_chunks(), least[name]) or (None, None) for name in _NUMBERS}

    @cached_property
    def _decimals(self) -> dict[str, np.ndarray]:
        found = {}
        for name, (units, decimals) in self._units.items():
            if decimals is None:
                found[name] = np.fromiter((Decimal(plain_text(number)) for number in self.values[name]), object)
                continue
            # Create one Decimal per distinct value. The exact division leaves no trailing zeros.
            distinct, places = np.unique(units, return_inverse=True)
            made = map(_EXACT.divide, distinct.tolist(), repeat(Decimal(10**decimals)))
            found[name] = np.fromiter(made, object, len(distinct))[places]
        return found


def merged_ticks(parts: Sequence[tuple[TickPage, int, int]], order: np.ndarray, times: Iterator[int]) -> Iterator[Tick]:
    """Yield the ticks of several page slices in the given order, stopping when ``times`` is exhausted."""
    pages = np.fromiter((page for page, _, _ in parts), object).repeat([end - start for _, start, end in parts])
    rows = np.concatenate([np.arange(start, end) for _, start, end in parts])
    prices, amounts = (np.concatenate([page.numbers(n)[start:end] for page, start, end in parts]) for n in _NUMBERS)
    return _columns_to_ticks(times, *(column[order].tolist() for column in (prices, amounts, pages, rows)))


def _columns_to_ticks(*columns: Iterable[Any]) -> Iterator[Tick]:
    new: Any = _StoredTick
    for time_ns, price, amount, page, row in zip(*columns, strict=False):
        tick = new()
        tick.time_ns = time_ns
        tick.price = price
        tick.amount = amount
        tick._page = page
        tick._row = row
        yield tick


class _Columns(dict[str, list[Any]]):
    def __init__(self, rows: pa.Table) -> None:
        self._rows = rows

    def __missing__(self, name: str) -> list[Any]:
        self[name] = self._rows[name].to_pylist()
        return self[name]


def _column_property(name: str) -> Any:
    return property(lambda tick: tick._page.values[name][tick._row])


def _decimal_to_scaled(number: Decimal) -> tuple[int, int]:
    decimals = decimals_needed((number,))
    return int(number.scaleb(decimals, _EXACT)), decimals


class _SidelessTick(Tick):
    """The unpickled form of a stored trade whose side is unknown, because the imported file had none."""

    __slots__ = ()

    @property
    def taker_buy(self) -> Any:
        return None

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.message, self.origin, self._is_scaled)


class _StoredTick(Tick):
    __slots__ = ("_page", "_row", "amount", "price", "time_ns")
    __init__ = object.__init__
    _page: TickPage
    _row: int

    origin = Origin.HISTORY
    taker_buy = _column_property("taker_buy")
    backfill = _column_property("backfill")
    received_ns = _column_property("received_ns")
    sequence = _column_property("sequence")

    @property
    def ticker(self) -> str:
        return self._page.ticker

    @property
    def trade_id(self) -> str:
        return str(self._page.values["trade_number"][self._row])

    @property
    def time(self) -> datetime:
        return from_ns(self.time_ns)

    @property
    def price_decimals(self) -> int:
        return self._units("price")[1]

    @property
    def amount_decimals(self) -> int:
        return self._units("amount")[1]

    @property
    def message(self) -> market_pb2.Tick:
        message = market_pb2.Tick(
            trade_id=self.trade_id,
            ticker=self.ticker,
            timestamp=self.time_ns,
            taker_buy=self.taker_buy,
            backfill=self.backfill,
            received_at=self.received_ns,
            sequence=self.sequence,
        )
        message.price, message.price_decimals = self._units("price")
        message.amount, message.amount_decimals = self._units("amount")
        if (quote := self._page.values["quote_amount"][self._row]) is not None and _decimal_to_scaled(quote)[
            0
        ] <= INT64_MAX:
            message.quote_amount, message.quote_decimals = _decimal_to_scaled(quote)
        return message

    _message = message
    _is_scaled = property(lambda tick: tick._page.is_scaled)

    def _units(self, name: str) -> tuple[int, int]:
        if self._page.is_scaled:
            return getattr(self, name), int(self._page.scaled[name][1][self._row])
        return _decimal_to_scaled(getattr(self, name))

    def __reduce__(self) -> tuple[object, ...]:
        return _SidelessTick if self.taker_buy is None else Tick, (self.message, self.origin, self._is_scaled)
