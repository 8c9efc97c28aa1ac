"""Notices that a data folder was moved or copied, and relocates its tables before any process opens them."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from relay.errors import StorageError
from relay.tables.settings import TableSettings

__all__ = ["adopt_moved_tables"]


def adopt_moved_tables(tables: TableSettings, *, report: Callable[[str], None]) -> None:
    """Relocate the tables of an SQLite catalog that places them outside its warehouse.

    Raises:
        StorageError: the catalog or a table is damaged.
    """
    # Spark writes file:/path where PyIceberg writes file:///path.
    inside = (f"{tables.warehouse}/", f"{tables.warehouse}/".replace("file://", "file:", 1))
    if all(location.startswith(inside) for location in _table_locations(tables)):
        return
    # Imported late: PyIceberg would add a second to every start.
    from relay.tables.backup.relocation import relocate_tables

    report("the data folder was moved or copied; updating the paths in its tables")
    relocate_tables(tables)


def _table_locations(tables: TableSettings) -> list[str]:
    path = Path(tables.catalog_uri.removeprefix("sqlite:///"))
    if not path.exists():
        return []
    try:
        with closing(sqlite3.connect(path)) as catalog:
            if not catalog.execute("SELECT 1 FROM sqlite_master WHERE name = 'iceberg_tables'").fetchall():
                return []
            return [location for (location,) in catalog.execute("SELECT metadata_location FROM iceberg_tables")]
    except sqlite3.Error as error:
        raise StorageError(f"the catalog {path} cannot be read: {error}; restore it from a backup") from error
