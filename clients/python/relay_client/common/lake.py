"""A client's access to the tables. The relay supplies their location, and the client's settings the credentials."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import TYPE_CHECKING

from relay.errors import RelayError, SettingsError
from relay.model.kinds.kind import Kind
from relay.observability.hosts import is_loopback
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import request_pb2
from relay.tables import TableSettings
from relay.tables.time_limits import check_time_limit, pause_time_limit
from relay_client.common.settings import ClientSettings

if TYPE_CHECKING:
    from relay.tables.read.series_snapshot import SeriesSnapshot
    from relay.tables.reader import LocalTableReader
    from relay_client.common.remote_tables import RemoteTables

    Tables = LocalTableReader | RemoteTables

__all__ = ["Lake", "import_table_reader", "reader_endpoints", "table_settings"]

_IDLE_READERS_MAX = 4
_Location = TableSettings | tuple[str, ...]


def table_settings(reply: request_pb2.ProbeReply, settings: ClientSettings) -> TableSettings:
    """Return the tables' location and credentials.

    Raises:
        SettingsError: neither the relay nor the settings name a catalog.
    """
    uri = settings.catalog_uri or reply.catalog_uri
    warehouse = settings.warehouse or reply.warehouse
    if not uri or not warehouse:
        raise SettingsError(
            "expected the relay to say where the tables are (its settings catalog_uri and warehouse), but it says "
            "nothing; set them there, or RELAY_CLIENT_CATALOG_URI and RELAY_CLIENT_WAREHOUSE here"
        )
    properties = {name: secret.get_secret_value() for name, secret in settings.catalog_properties.items()}
    store = settings.object_store_endpoint or reply.object_store_endpoint
    if store:
        properties.setdefault("s3.endpoint", store)
    name = settings.catalog_name or reply.catalog_name or "lake"
    return TableSettings(_add_user_to_uri(uri, settings), warehouse, name, properties)


def reader_endpoints(reply: request_pb2.ProbeReply, settings: ClientSettings) -> tuple[str, ...]:
    """Return the readers to use; none if the client reads Iceberg itself."""
    if settings.reader_endpoint:
        return () if settings.reader_endpoint == "off" else (settings.reader_endpoint,)
    own = settings.catalog_uri, settings.catalog_name, settings.warehouse, settings.object_store_endpoint
    if any(own) or settings.catalog_user or settings.catalog_properties:
        return ()
    return tuple(endpoint.replace("//*:", f"//{settings.gateway_host}:") for endpoint in reply.readers)


def import_table_reader(reply: request_pb2.ProbeReply, settings: ClientSettings) -> None:
    """Import the table reader's modules now, so that the import time is not charged to a call's timeout."""
    with pause_time_limit(), suppress(ImportError):
        import_module(
            "relay_client.common.remote_tables" if reader_endpoints(reply, settings) else "relay.tables.reader"
        )


class Lake:
    """Keeps open readers for reuse; each is used by one thread at a time."""

    def __init__(self, settings: ClientSettings) -> None:
        self._settings = settings
        self._lock = threading.Lock()
        self._idle: list[tuple[_Location, Tables]] = []
        self._pid = os.getpid()
        self._is_closed = False

    @contextmanager
    def reader(self, reply: request_pb2.ProbeReply) -> Iterator[Tables]:
        """Lend a reader of the tables that the relay's answer names.

        Raises:
            SettingsError: the tables' location is unknown, or its scheme is not supported.
            RetryableError: the catalog or the object store is unavailable.
        """
        with self._borrow_reader(
            reader_endpoints(reply, self._settings) or table_settings(reply, self._settings)
        ) as tables:
            yield tables

    def local_snapshot(self, reply: request_pb2.ProbeReply, kind: Kind) -> SeriesSnapshot | None:
        """Return a kind's table opened directly, bypassing the reader process; None if the client may not do that.

        That is allowed on the machine of a platform without keys, unless the settings name a reader.
        """
        settings = self._settings
        with self.reader(reply) as tables:
            if not reader_endpoints(reply, settings):
                return tables.snapshot(kind)
            is_open = not settings.reader_endpoint and settings.own_key() is None and is_loopback(settings.gateway_host)
            if not (is_open and reply.catalog_uri.startswith("sqlite:///")):
                return None
            served = tables.markets(limit=1)[1]
        # Check that the local tables are those that the reader serves: through a tunnel, a remote gateway looks local.
        with suppress(ImportError, RelayError), self._borrow_reader(table_settings(reply, settings)) as own:
            if served and own.markets(limit=1)[1] == served:
                return own.snapshot(kind)
        return None

    @contextmanager
    def _borrow_reader(self, where: _Location) -> Iterator[Tables]:
        check_time_limit()
        tables = self._acquire_reader(where)
        try:
            yield tables
        except BaseException:
            tables.close()
            raise
        self._release_reader(where, tables)

    def close(self) -> None:
        """Close the idle readers. A replay can outlive its client, and then opens a reader for each page."""
        with self._lock:
            self._is_closed = True
            idle = self._idle
            self._idle = []
        for _, tables in idle:
            tables.close()

    def _acquire_reader(self, where: _Location) -> Tables:
        with self._lock:
            for index, (known, tables) in enumerate(self._idle if self._pid == os.getpid() else ()):
                if known == where:
                    del self._idle[index]
                    return tables
        if isinstance(where, tuple):
            from relay_client.common.remote_tables import RemoteTables

            return RemoteTables(where, self._settings)
        try:
            from relay.tables.reader import open_tables
        except ImportError as error:
            raise SettingsError(
                f"expected the catalog's drivers, because this client opens the tables without a reader ({error}); "
                "install market-relay-client[tables]",
                code=ErrorCode.MISSING_EXTRA,
            ) from error
        return open_tables(where)

    def _release_reader(self, where: _Location, tables: Tables) -> None:
        with self._lock:
            if len(self._idle) < _IDLE_READERS_MAX and not self._is_closed and self._pid == os.getpid():
                self._idle.append((where, tables))
                return
        tables.close()


def _add_user_to_uri(uri: str, settings: ClientSettings) -> str:
    """Put the user into an SQL catalog's address; the relay publishes it without one."""
    scheme, separator, rest = uri.partition("://")
    if not settings.catalog_user or not scheme.startswith("postgresql") or "@" in rest:
        return uri
    from urllib.parse import quote

    user = settings.catalog_user
    password = settings.catalog_password.get_secret_value()
    login = quote(user, safe="") + (f":{quote(password, safe='')}" if password else "")
    return f"{scheme}{separator}{login}@{rest}"
