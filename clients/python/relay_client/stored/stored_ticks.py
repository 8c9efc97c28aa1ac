"""The stored ticks of a ticker and range, as Arrow, pandas, polars or :class:`Tick` values."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from relay_client.stored.stored_records import StoredRecords
from relay_client.values.tick import Tick

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["StoredTicks"]


class StoredTicks(StoredRecords[Tick]):
    """The stored trades of one ticker, ascending by exchange time and id. Prices and amounts are decimal(38,18)."""

    __slots__ = ()

    def _values(self, rows: pa.Table) -> Iterator[Tick]:
        from relay_client.stored.tick_page import TickPage

        return TickPage(rows).ticks(0, len(rows))
