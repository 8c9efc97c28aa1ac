"""Counters and gauges of a process, under the same names in ``relay stat`` and the metrics endpoint."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Protocol

from relay.observability.released import legacy_metric_name

__all__ = ["CounterCell", "Counters", "printable_counter_name"]


class CounterCell(Protocol):
    """The storage of one counter's value. A cell in shared memory can be read by other processes."""

    def add(self, amount: int = 1) -> None:
        """Add to the value."""

    def set(self, value: int) -> None:
        """Replace the value."""

    def get(self) -> int:
        """Return the value."""


def printable_counter_name(name: str, *, encoding: str = "utf-8") -> str:
    """Return a counter's name on one line, for people: what cannot be printed or encoded is replaced."""
    line = "".join(one if one.isprintable() else "\ufffd" for one in name)
    return line.encode(encoding, "replace").decode(encoding)


class _InProcessCounterCell:
    """A counter of unbounded size that only this process sees."""

    __slots__ = ("_value",)

    def __init__(self) -> None:
        self._value = 0

    def add(self, amount: int = 1) -> None:
        self._value += amount

    def set(self, value: int) -> None:
        self._value = value

    def get(self) -> int:
        return self._value


class _AliasedCell:
    """Keeps a metric's released name at the same value as its current name."""

    __slots__ = ("_alias", "_cell")

    def __init__(self, cell: CounterCell, alias: CounterCell) -> None:
        self._cell = cell
        self._alias = alias

    def add(self, amount: int = 1) -> None:
        self._cell.add(amount)
        self._alias.add(amount)

    def set(self, value: int) -> None:
        self._cell.set(value)
        self._alias.set(value)

    def get(self) -> int:
        return self._cell.get()


class Counters:
    """Named integer counters and gauges. An increment costs one dictionary lookup and one addition.

    Names are dotted lower-case (``relay.requests.forwarded``). Increments come from one thread (the owner's loop),
    reads from any.

    Args:
        new_cell: allocates a new counter's cell. If it is None or returns None, only this process sees the counter.
    """

    def __init__(self, new_cell: Callable[[str], CounterCell | None] | None = None) -> None:
        self._new_cell = new_cell
        self._cells: dict[str, CounterCell] = {}

    def add(self, name: str, amount: int = 1) -> None:
        """Add to a counter; it starts at zero."""
        cell = self._cells.get(name)
        if cell is None:
            cell = self._create_cell(name)
        cell.add(amount)

    def set(self, name: str, value: int) -> None:
        """Set a gauge."""
        cell = self._cells.get(name)
        if cell is None:
            cell = self._create_cell(name)
        cell.set(value)

    def get(self, name: str) -> int:
        """Return a value, zero when it was never counted."""
        cell = self._cells.get(name)
        return 0 if cell is None else cell.get()

    def snapshot(self) -> Mapping[str, int]:
        """Return a sorted copy of all values."""
        return {name: cell.get() for name, cell in sorted(self._cells.copy().items())}

    def _create_cell(self, name: str) -> CounterCell:
        made = self._new_cell(name) if self._new_cell is not None else None
        cell: CounterCell = made if made is not None else _InProcessCounterCell()
        if (alias := legacy_metric_name(name)) is not None:
            cell = _AliasedCell(cell, self._create_cell(alias))
        return self._cells.setdefault(name, cell)
