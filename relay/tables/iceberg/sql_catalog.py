"""PyIceberg's SQL catalog with a timeout on every exchange with PostgreSQL."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from copy import copy
from typing import Any

from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import NoSuchNamespaceError, NoSuchTableError
from pyiceberg.io import FileIO
from pyiceberg.table import CommitTableResponse, StagedTable, Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.update import TableRequirement, TableUpdate
from pyiceberg.typedef import Identifier
from sqlalchemy import TextClause, event, text
from sqlalchemy.exc import DatabaseError

from relay.tables.iceberg.metadata_files import read_metadata, write_metadata
from relay.tables.settings import catalog_timeout_s

__all__ = ["TimedSqlCatalog"]

# Prebuilt queries that every read and commit runs. PyIceberg builds an ORM query each time, which costs far more than
# running it.
_LOCATION = text(
    "SELECT metadata_location FROM iceberg_tables "
    "WHERE catalog_name = :catalog AND table_namespace = :namespace AND table_name = :name"
)
_LOCATION_OF_TABLE = text(f"{_LOCATION.text} AND (iceberg_type = 'TABLE' OR iceberg_type IS NULL)")
"""The same query for the catalog's newer schema, which can hold views too."""
_HAS_PROPERTIES = text(
    "SELECT 1 FROM iceberg_namespace_properties WHERE catalog_name = :catalog AND namespace = :namespace LIMIT 1"
)


class TimedSqlCatalog(SqlCatalog):
    """An SQL catalog that fails when its server is silent, and that several processes may create at once."""

    def load_table(self, identifier: str | Identifier) -> Table:
        """Read a table's metadata once for each version; the cost grows with its snapshots."""
        namespace, name = self._namespace_and_table_name(identifier)
        query = _LOCATION_OF_TABLE if self._schema_version == "v1" else _LOCATION
        location = self._value(query, namespace=namespace, name=name)
        if not location:
            raise NoSuchTableError(f"Table does not exist: {namespace}.{name}")
        table = self._loaded.get((namespace, name))
        if table is None or table.metadata_location != location:
            table = self._read_table(namespace, name, location)
            self._loaded[namespace, name] = table
        # Return a copy, because a commit or a refresh mutates the table object.
        return copy(table)

    def namespace_exists(self, identifier: str | Identifier) -> bool:
        """Return whether a namespace exists, trying a cheap query first. PyIceberg asks twice for each new table."""
        namespace = self.namespace_to_string(identifier, NoSuchNamespaceError)
        return bool(self._value(_HAS_PROPERTIES, namespace=namespace)) or super().namespace_exists(identifier)

    def _value(self, query: TextClause, **names: str) -> Any:
        with self.engine.connect() as connection:
            return connection.scalar(query, {"catalog": self.name, **names})

    def _namespace_and_table_name(self, identifier: str | Identifier) -> tuple[str, str]:
        return self.namespace_to_string(self.namespace_from(identifier)), self.table_name_from(identifier)

    def _read_table(self, namespace: str, name: str, location: str) -> Table:
        metadata = read_metadata(self._load_file_io(location=location).new_input(location))
        identifier = (*self.identifier_to_tuple(namespace), name)
        return Table(identifier, metadata, location, self._load_file_io(metadata.properties, location), self)

    def commit_table(
        self, table: Table, requirements: tuple[TableRequirement, ...], updates: tuple[TableUpdate, ...]
    ) -> CommitTableResponse:
        """Commit, and keep the new version, which the next commit would otherwise read back."""
        response = super().commit_table(table, requirements, updates)
        committed = copy(table)
        name = self._namespace_and_table_name(table.name())
        # The staged table of a creation can be neither scanned nor refreshed.
        is_loaded = name in self._loaded and not isinstance(table, StagedTable)
        if is_loaded and response.metadata.properties == table.metadata.properties:
            committed.metadata = response.metadata
            committed.metadata_location = response.metadata_location
            self._loaded[name] = committed
        return response

    @staticmethod
    def _write_metadata(metadata: TableMetadata, io: FileIO, metadata_path: str) -> None:
        write_metadata(metadata, io.new_output(metadata_path))

    def _init_catalog(self) -> None:
        self._loaded: dict[tuple[str, str], Table] = {}
        if self.engine.dialect.name == "postgresql":
            event.listen(self.engine, "do_connect", self._set_timeouts)
            # Fail early: PyIceberg mistakes a failed connection for missing tables, and would wait again to create
            # them.
            self.engine.connect().close()
        super()._init_catalog()

    def create_tables(self) -> None:
        # Retry twice, because another process may create each of the catalog's two tables first.
        for _ in range(2):
            with suppress(DatabaseError):
                return super().create_tables()
        return super().create_tables()

    def _set_timeouts(self, dialect: Any, _record: object, _arguments: object, options: dict[str, Any]) -> None:
        timeout_s = catalog_timeout_s(self.properties)
        if dialect.driver.startswith("psycopg"):
            options.setdefault("connect_timeout", timeout_s)
        if dialect.driver == "psycopg2":
            options.update(_psycopg_timeout_factories(dialect.loaded_dbapi.extensions, timeout_s))


def _psycopg_timeout_factories(psycopg: Any, timeout_s: float) -> dict[str, type]:
    """Return psycopg classes with a read timeout. libpq has none, and a hung server still answers TCP keepalives."""

    class TimedCursor(psycopg.cursor):  # type: ignore[misc]
        def execute(self, *arguments: Any) -> None:
            with _socket_deadline(self.connection.fileno(), timeout_s):
                super().execute(*arguments)

    class TimedConnection(psycopg.connection):  # type: ignore[misc]
        def commit(self) -> None:
            with _socket_deadline(self.fileno(), timeout_s):
                super().commit()

        def rollback(self) -> None:
            with _socket_deadline(self.fileno(), timeout_s):
                super().rollback()

    return {"cursor_factory": TimedCursor, "connection_factory": TimedConnection}


@contextmanager
def _socket_deadline(descriptor: int, timeout_s: float) -> Iterator[None]:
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
