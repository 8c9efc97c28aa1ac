"""Opens the tables of a backup wherever it lies, without writing to it."""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

from relay.errors import StorageError
from relay.tables.backup.relocation import relocate_tables
from relay.tables.catalog import ensure_tables, open_catalog, storage_errors
from relay.tables.schema import NAMESPACE
from relay.tables.settings import TableSettings, folder_table_settings

__all__ = ["mirror_tables"]


def mirror_tables(lake: Path, folder: Path) -> TableSettings:
    """Return tables in an empty folder that have the lake's rows. Only metadata are copied; data files are linked.

    Raises:
        StorageError: the lake is incomplete, or cannot be read.
    """
    lake = lake.resolve()
    try:
        original = sqlite3.connect(f"{(lake / 'catalog.db').as_uri()}?mode=ro", uri=True)
        with closing(original), closing(sqlite3.connect(folder / "catalog.db")) as copy:
            original.backup(copy)
        for table in (lake / "warehouse" / NAMESPACE).iterdir():
            if (table / "metadata").is_dir():
                mirrored = folder / table.relative_to(lake)
                shutil.copytree(table / "metadata", mirrored / "metadata", copy_function=shutil.copyfile)
                (mirrored / "metadata").chmod(0o700)
                (mirrored / "data").symlink_to(table / "data")
    except (OSError, sqlite3.Error) as error:
        raise StorageError(
            f"cannot read the tables in {lake}: {error}; make a new backup, and copy all of it"
        ) from error
    settings = folder_table_settings(folder)
    relocate_tables(settings)
    with open_catalog(settings) as catalog, storage_errors("upgrading the mirrored tables"):
        ensure_tables(catalog)
    return settings
