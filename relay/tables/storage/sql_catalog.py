"""PyIceberg's SQL catalog with a timeout on every exchange with PostgreSQL."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from copy import copy
from typing import Any

from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.table import CommitTableResponse, StagedTable, Table
from pyiceberg.table.update import TableRequirement, TableUpdate
from sqlalchemy import event
from sqlalchemy.exc import DatabaseError

from relay.tables.settings import catalog_timeout_s
from relay.tables.storage.metadata_files import read_metadata

__all__ = ["TimedSqlCatalog"]


class TimedSqlCatalog(SqlCatalog):
    """An SQL catalog that fails when its server is silent, and that several processes may create at once."""

    def _convert_orm_to_iceberg(self, orm_table: CatalogRow) -> Table:
        """Read a table's metadata once for each version; the cost grows with its snapshots."""
        name = orm_table.table_namespace, orm_table.table_name
        table = self._loaded.get(name)
        if table is None or table.metadata_location != orm_table.metadata_location:
            table = self._read_table(orm_table)
            self._loaded[name] = table
        # A commit or a refresh changes the object that it is called on.
        return copy(table)

    def _read_table(self, row: CatalogRow) -> Table:
        location = row.metadata_location
        if not location:
            raise NoSuchTableError(f"the catalog names no metadata file for {row.table_namespace}.{row.table_name}")
        metadata = read_metadata(self._load_file_io(location=location).new_input(location))
        identifier = (*self.identifier_to_tuple(row.table_namespace), row.table_name)
        return Table(identifier, metadata, location, self._load_file_io(metadata.properties, location), self)

    def commit_table(
        self, table: Table, requirements: tuple[TableRequirement, ...], updates: tuple[TableUpdate, ...]
    ) -> CommitTableResponse:
        """Commit, and keep the new version, which the next commit would otherwise read back."""
        response = super().commit_table(table, requirements, updates)
        committed = copy(table)
        name = self.namespace_to_string(self.namespace_from(table.name())), self.table_name_from(table.name())
        # The staged table of a creation can be neither scanned nor refreshed.
        is_loaded = name in self._loaded and not isinstance(table, StagedTable)
        if is_loaded and response.metadata.properties == table.metadata.properties:
            committed.metadata = response.metadata
            committed.metadata_location = response.metadata_location
            self._loaded[name] = committed
        return response

    def _init_catalog(self) -> None:
        self._loaded: dict[tuple[str, str], Table] = {}
        if self.engine.dialect.name == "postgresql":
            event.listen(self.engine, "do_connect", self._set_timeouts)
            # PyIceberg takes a failed connection for missing tables, and would wait again to create them.
            self.engine.connect().close()
        super()._init_catalog()

    def create_tables(self) -> None:
        # The race against another process can be lost once for each of the catalog's two tables.
        for _ in range(2):
            with suppress(DatabaseError):
                return super().create_tables()
        return super().create_tables()

    def _set_timeouts(self, dialect: Any, _record: object, _arguments: object, options: dict[str, Any]) -> None:
        timeout_s = catalog_timeout_s(self.properties)
        if dialect.driver.startswith("psycopg"):
            options.setdefault("connect_timeout", timeout_s)
        if dialect.driver == "psycopg2":
            options.update(_timed_factories(dialect.loaded_dbapi.extensions, timeout_s))


def _timed_factories(psycopg: Any, timeout_s: float) -> dict[str, type]:
    """Return psycopg classes with a read timeout. libpq has none, and a hung server still answers TCP keepalives."""

    class TimedCursor(psycopg.cursor):  # type: ignore[misc]
        def execute(self, *arguments: Any) -> None:
            with _deadline(self.connection.fileno(), timeout_s):
                super().execute(*arguments)

    class TimedConnection(psycopg.connection):  # type: ignore[misc]
        def commit(self) -> None:
            with _deadline(self.fileno(), timeout_s):
                super().commit()

        def rollback(self) -> None:
            with _deadline(self.fileno(), timeout_s):
                super().rollback()

    return {"cursor_factory": TimedCursor, "connection_factory": TimedConnection}


@contextmanager
def _deadline(descriptor: int, timeout_s: float) -> Iterator[None]:
    """Shut a socket down if the block takes too long, which wakes the call that waits on it."""
    with socket.socket(fileno=os.dup(descriptor)) as connection:

        def cut() -> None:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

        timer = threading.Timer(timeout_s, cut)
        timer.daemon = True
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
