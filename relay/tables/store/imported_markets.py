"""The tickers that have imported rows, for the search of markets."""

from __future__ import annotations

import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.expressions.parser import parse
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.table import Table

from relay.tables.catalog import open_table, storage_errors
from relay.tables.schema import OHLC_TABLE, SERIES_TABLES
from relay.tables.store.bulk import BULK_WRITE_PROPERTY

__all__ = ["ImportedMarkets"]

_IMPORTED = parse("log_partition < 0")


class ImportedMarkets:
    """Caches the tickers that have imported rows. A table is read again only after an import or a deletion."""

    def __init__(self) -> None:
        self._cache: dict[str, tuple[str, frozenset[str]]] = {}

    def tickers(self, catalog: Catalog | None) -> frozenset[str]:
        """Return the tickers that have imported rows in any table."""
        with storage_errors("looking for imported markets"):
            for name in (OHLC_TABLE, *SERIES_TABLES):
                table = open_table(catalog, name)
                version = "" if table is None else table.properties.get(BULK_WRITE_PROPERTY, "")
                if version != self._cache.get(name, ("",))[0]:
                    self._cache[name] = version, _read_imported_tickers(table) if table and version else frozenset()
        return frozenset().union(*(tickers for _, tickers in self._cache.values()))


def _read_imported_tickers(table: Table) -> frozenset[str]:
    scan = table.scan(_IMPORTED, ("ticker",))
    field = table.schema().find_field("ticker").field_id
    found = set[str]()
    for task in scan.plan_files():
        lowest, highest = (bounds.get(field) for bounds in (task.file.lower_bounds, task.file.upper_bounds))
        # Equal bounds identify the file's only ticker. Truncated bounds of a long name always differ.
        if lowest is not None and lowest == highest:
            found.add(lowest.decode())
        else:
            rows = ArrowScan(table.metadata, table.io, scan.projection(), _IMPORTED).to_table([task])
            found.update(pc.unique(rows["ticker"]).to_pylist())
    return frozenset(found)
