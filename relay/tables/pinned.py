"""All tables at fixed versions, for a process that has no access to the catalog."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass
from typing import cast

from pyiceberg.catalog import Catalog
from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.io import load_file_io
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.typedef import Identifier

from relay.tables.catalog import TableSettings, open_table, storage_errors
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.reader import LocalTableReader
from relay.tables.schema import COVERAGE_TABLE, NAMESPACE, SPANS_TABLE, TABLE_COLUMNS
from relay.tables.store.bulk import warehouse_properties

__all__ = ["PinnedTables", "open_pinned", "pin_tables"]


@dataclass(frozen=True, slots=True)
class PinnedTables:
    """Stands in for a ``FollowedCatalog``, and can be sent to an executor.

    Attributes:
        versions: by name, a table's metadata and what is needed to reach its files.
    """

    versions: Mapping[str, tuple[TableMetadata, dict[str, str]]]
    changes: int = 0

    def current(self) -> Catalog:
        """Return a catalog that has these versions."""
        return _Catalog(self)

    def close(self) -> None:
        """Do nothing, because pinned tables hold no connection."""


def pin_tables(settings: TableSettings) -> PinnedTables:
    """Return the tables' current versions. Spans and coverage are read first, so that they refer to no later rows."""
    versions = {}
    with closing(FollowedCatalog(settings)) as catalog:
        for name in dict.fromkeys([SPANS_TABLE, COVERAGE_TABLE, *TABLE_COLUMNS]):
            with storage_errors(f"opening market.{name}"):
                if (table := open_table(catalog.current(), name)) is not None:
                    versions[name] = table.metadata, warehouse_properties(table)
    return PinnedTables(versions)


def open_pinned(pinned: PinnedTables) -> LocalTableReader:
    """Open pinned tables for reading."""
    return LocalTableReader(cast("FollowedCatalog", pinned))


class _Catalog(NoopCatalog):
    def __init__(self, pinned: PinnedTables) -> None:
        super().__init__("pinned")
        self._pinned = pinned

    def load_table(self, identifier: str | Identifier) -> Table:
        name = Catalog.table_name_from(identifier)
        if name not in self._pinned.versions:
            raise NoSuchTableError(name)
        metadata, properties = self._pinned.versions[name]
        return Table((NAMESPACE, name), metadata, metadata.location, load_file_io(properties, metadata.location), self)
