"""Flags the tickers of a simulated platform that hold imported rows, and so accept none from the event log.

The flag is a property of each table. A writer that has read the table before the flag was set gets a commit conflict
and reads again, so no simulated row in flight can be stored after an import.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from relay.tables.schema import (
    ASSETS_TABLE,
    MINUTES_TABLE,
    RECORDED_TABLE,
    SYMBOL_CHANGES_TABLE,
    SYMBOL_TABLE,
    TABLE_COLUMNS,
    VERDICTS_TABLE,
)

__all__ = ["MARKED_TABLES", "MARK_PREFIX", "ImportMark", "import_marks", "without_simulated"]

MARK_PREFIX = "market-relay.imported."
_UNMARKED_TABLES = (SYMBOL_TABLE, SYMBOL_CHANGES_TABLE, VERDICTS_TABLE, ASSETS_TABLE, RECORDED_TABLE, MINUTES_TABLE)
MARKED_TABLES = tuple(
    name for name, columns in TABLE_COLUMNS.items() if "ticker" in columns.names and name not in _UNMARKED_TABLES
)


class ImportMark(NamedTuple):
    """The table property that flags a ticker as imported, so that its simulated rows are no longer stored.

    Attributes:
        is_clean: its simulated rows have been removed.
        first_ns, last_ns: times of its oldest and newest imported trade; 0 without any.
    """

    is_clean: bool = False
    first_ns: int = 0
    last_ns: int = 0

    def text(self) -> str:
        """Return the value of the table property."""
        return " ".join(str(int(number)) for number in self)

    def with_trades(self, first_ns: int, last_ns: int) -> ImportMark:
        """Return a copy whose time range includes newly imported trades."""
        return self._replace(first_ns=min(self.first_ns or first_ns, first_ns), last_ns=max(self.last_ns, last_ns))


def import_marks(properties: Mapping[str, str]) -> dict[str, ImportMark]:
    """Return the import flags among a table's properties, by ticker."""
    marks = {}
    for name, value in properties.items():
        if name.startswith(MARK_PREFIX):
            is_clean, first_ns, last_ns = map(int, value.split())
            marks[name.removeprefix(MARK_PREFIX)] = ImportMark(bool(is_clean), first_ns, last_ns)
    return marks


def without_simulated(rows: pa.Table, properties: Mapping[str, str]) -> pa.Table:
    """Return rows of the event log without those of tickers that are flagged as imported.

    Complete bars among the imported trades stay, because ``relay job rebuild-bars`` stores them through the log.
    """
    marks = import_marks(properties)
    if marks:
        for ticker in marks.keys() & set(pc.unique(rows["ticker"]).to_pylist()):
            stays = pc.field("ticker") != ticker
            mark = marks[ticker]
            if "revision" in rows.column_names and mark.last_ns:
                period_ns = pc.field("period_seconds").cast(pa.int64()) * 10**9
                end_ns = pc.field("start").cast(pa.int64()) * 1_000 + period_ns
                is_made = ~pc.field("is_fetched") if "is_fetched" in rows.column_names else pc.scalar(True)
                stays |= is_made & ~pc.field("incomplete") & (end_ns > mark.first_ns) & (end_ns <= mark.last_ns + 1)
            rows = rows.filter(stays)
    return rows
