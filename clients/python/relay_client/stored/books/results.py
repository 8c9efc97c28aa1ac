"""Stored order books of a range: their updates, and samples on a grid."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, cast, overload

from relay.model.books.levels import PriceLevels
from relay.model.contracts import BASE_UNIT, AmountUnit, parse_unit
from relay.model.kinds.book.value import BookUpdate
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range, describe
from relay.model.scaled import decimals_needed, plain_text, to_scaled
from relay_client.common.frames import Tabular, row_at
from relay_client.stored.outcome import RequestStatus
from relay_client.values.book import Book, known_unit

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["BookSamples", "BookUpdates", "QuoteSamples"]


@dataclass(frozen=True, slots=True, repr=False, eq=False)
class _StoredBooks[T](Tabular):
    """Values of one ticker, ascending by time.

    Attributes:
        missing: the parts of ``span`` in which the book, or one of its best levels, is not known.
        warning: why a fetch has left some ranges missing, and which are only below the ``grade`` that was asked for.
    """

    ticker: str
    span: Range
    missing: tuple[Range, ...]
    is_simulated: bool
    _rows: pa.Table
    _unit: str = ""
    warning: str = field(default="", kw_only=True)

    def __len__(self) -> int:
        return int(self._rows.num_rows)

    def __iter__(self) -> Iterator[T]:
        for batch in self._rows.to_batches(max_chunksize=1_024):
            yield from map(self._row_to_value, batch.to_pylist())

    @overload
    def __getitem__(self, index: int) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> list[T]: ...
    def __getitem__(self, index: int | slice) -> T | list[T]:
        if isinstance(index, slice):
            return [self[one] for one in range(len(self))[index]]
        return self._row_to_value(row_at(self._rows, index))

    def __repr__(self) -> str:
        state = f"missing {describe(self.missing)}" if self.missing else self.status
        simulated = ", simulated" if self.is_simulated else ""
        return f"{type(self).__name__}({self.ticker}: {len(self)}{simulated}, {state})"

    @property
    def amount_unit(self) -> AmountUnit | None:
        """The unit of the amounts; None for a contract whose size is not known."""
        return parse_unit(self.ticker, self._unit)

    @property
    def status(self) -> RequestStatus:
        """OK if nothing is missing, NOT_FOUND if no book is known at all, otherwise PARTIAL."""
        if not self.missing:
            return RequestStatus.OK
        is_unknown = self.missing == (self.span,) and not self._has_values()
        return RequestStatus.NOT_FOUND if is_unknown else RequestStatus.PARTIAL

    def _has_values(self) -> bool:
        return bool(self._rows["is_valid"].to_numpy().any())

    def _row_to_value(self, row: Mapping[str, Any]) -> T:
        raise NotImplementedError

    def _index(self) -> list[str]:
        return ["time"]


class BookUpdates(_StoredBooks[BookUpdate]):
    """A snapshot at the start and after each interruption, and the deltas between. As a table, each level is a row."""

    __slots__ = ()

    def _has_values(self) -> bool:
        return len(self) > 0

    def to_arrow(self) -> pa.Table:
        """Return ``side``, ``price`` and ``amount`` of each level. Those of one update share its ``number``."""
        from relay.model.books.updates import level_table

        return level_table(self._rows)

    def _row_to_value(self, row: Mapping[str, Any]) -> BookUpdate:
        return cast("BookUpdate", BOOK.value(BOOK, BOOK.message(**BOOK.storage.series_fields(row))))


@dataclass(frozen=True, slots=True, repr=False, eq=False)
class BookSamples(_StoredBooks[Book | None]):
    """The book at each of some times; None, or a row of nulls, where it is not known or not complete."""

    _is_in_base: bool = False

    @property
    def amount_unit(self) -> AmountUnit | None:
        """The unit of the frame's amounts; None for a contract whose size is not known."""
        return BASE_UNIT.named(self.ticker) if self._is_in_base else parse_unit(self.ticker, self._unit)

    def to_arrow(self) -> pa.Table:
        """Return ``time``, ``is_valid``, ``sequence``, ``asks[0].price`` to ``bids[N].amount``, and ``mid``."""
        from relay.model.books.samples import amounts_to_base_asset

        return (
            amounts_to_base_asset(self._rows, known_unit(self.ticker, self._unit)) if self._is_in_base else self._rows
        )

    def _row_to_value(self, row: Mapping[str, Any]) -> Book | None:
        edges = row["complete_from"], row["complete_to"]
        if not row["is_valid"] and edges == (None, None):
            return None
        depth = sum(name.startswith("bids") for name in row) // 2
        levels = PriceLevels(decimals_needed([edge for edge in edges if edge is not None]), 0)

        def side(name: str) -> bytes:
            pairs = ((row[f"{name}[{at}].price"], row[f"{name}[{at}].amount"]) for at in range(depth))
            return (
                f"[{','.join(f'[{plain_text(price)},{plain_text(size)}]' for price, size in pairs if size)}]".encode()
            )

        levels.apply_json(side("bids"), side("asks"), 0)
        low, high = (None if edge is None else to_scaled(edge, levels.decimals[0]) for edge in edges)
        return Book(self.ticker, levels, depth, row["time_ns"], 0, row["sequence"], (low, high), self._unit)


class QuoteSamples(_StoredBooks[Mapping[str, Any] | None]):
    """The best bid and ask at each of some times. An item is a row by its column names, or None where none is known."""

    __slots__ = ()

    def to_arrow(self) -> pa.Table:
        """Return ``time``, ``is_valid``, the prices and amounts, ``mid``, and the quote's own times and clock."""
        return self._rows

    def _row_to_value(self, row: Mapping[str, Any]) -> Mapping[str, Any] | None:
        return row if row["is_valid"] else None
