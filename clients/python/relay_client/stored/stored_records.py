"""What the table of a data kind holds of a ticker and range: as values, Arrow, pandas, polars or DuckDB."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING, Any, overload

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, describe
from relay.model.times import format_ns
from relay_client.common.frames import Tabular
from relay_client.stored.outcome import RequestStatus
from relay_client.values.completeness import Completeness

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["StoredRecords", "rows_to_records"]

_ROWS_AT_ONCE = 4_096


@dataclass(frozen=True, slots=True, repr=False, eq=False)
class StoredRecords[T](Tabular):
    """The stored records of one ticker and kind, ascending by ``time``.

    That is the exchange's time, or the time of receipt where the exchange sends none.

    Attributes:
        ticker: ``BASE/QUOTE.EXCHANGE``.
        span: exchange times, half open, nanoseconds.
        completeness: ids expected and stored, gaps with causes, share of time covered. It describes the whole span,
            even with a ``limit``.
        is_simulated: the records are from a simulated exchange.
        warning: after ``fetch=True``, why something is still missing; with quotes, how many trades have none; and
            which time a stored verdict disputes, is outside the market's life, or is below the ``grade`` asked for.
        ended_at_ns: the market's end as its exchange states it, if the range reaches beyond that.
    """

    ticker: str
    span: Range
    completeness: Completeness
    _rows: pa.Table
    kind: Kind = TICK
    is_simulated: bool = False
    warning: str = ""
    _unit: str = ""
    ended_at_ns: int | None = None
    _missing: tuple[Range, ...] | None = None

    def __len__(self) -> int:
        return int(self._rows.num_rows)

    def __iter__(self) -> Iterator[T]:
        starts = range(0, len(self), _ROWS_AT_ONCE)
        return chain.from_iterable(self._values(self._rows.slice(start, _ROWS_AT_ONCE)) for start in starts)

    @overload
    def __getitem__(self, index: int) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> list[T]: ...
    def __getitem__(self, index: int | slice) -> T | list[T]:
        if isinstance(index, slice):
            rows = list(range(len(self))[index])
            return list(self._values(self._rows.take(rows))) if rows else []
        return next(self._values(self._rows.slice(range(len(self))[index], 1)))

    def __repr__(self) -> str:
        state = f"missing {describe(self.missing)}" if self.missing else self.status
        if self.completeness.below_grade_ranges:
            state += f"; some stored time is not {self.completeness.least_grade}"
        if self.missing and self.completeness.is_lossless:
            state += "; no loss is known in this range"
        if self.ended_at_ns:
            state += f", ended {format_ns(self.ended_at_ns)}"
        what = self.kind.storage.table
        if self.is_simulated:
            what = f"simulated {what}"
        return f"{type(self).__name__}({self.ticker}: {len(self)} {what}, {state})"

    @property
    def missing(self) -> tuple[Range, ...]:
        """The parts of the range that are not known to be stored in full, or are below the ``grade`` asked for."""
        return self.completeness.missing_ranges if self._missing is None else self._missing

    @property
    def status(self) -> RequestStatus:
        """OK if the range is complete, even if it is empty; otherwise PARTIAL, or NOT_FOUND without any record."""
        if self.completeness.is_complete:
            return RequestStatus.OK
        return RequestStatus.PARTIAL if len(self) else RequestStatus.NOT_FOUND

    @property
    def digest(self) -> str | None:
        """A digest of the exchange's values in these rows, as ``relay verify`` prints it; None for books.

        Joined quotes and markouts enter it too, so it then differs from that of the plain trades.
        """
        from relay.tables.rows.digests import has_digest, records_digest

        return records_digest(self.kind, self._rows) if has_digest(self.kind) else None

    def to_arrow(self) -> pa.Table:
        """Return the rows as they are stored."""
        return self._rows

    def _values(self, rows: pa.Table) -> Iterator[T]:
        return rows_to_records(self.kind, rows, self._unit)

    def _index(self) -> list[str]:
        return ["time"]


def rows_to_records(kind: Kind, rows: pa.Table, unit: str = "") -> Iterator[Any]:
    """Yield stored rows as the values of their kind. Only quotes take a ``unit``."""
    named = {"amount_unit": unit} if unit else {}
    for batch in rows.to_batches(max_chunksize=256):
        for row in batch.to_pylist():
            record = kind.value(kind, kind.message(**kind.storage.series_fields(row), **named))
            if row.get("quote_clock") == "estimated" and row.get("exchange_time_ns") == row["time_ns"]:
                record.mark_time_as_estimated()
            yield record
