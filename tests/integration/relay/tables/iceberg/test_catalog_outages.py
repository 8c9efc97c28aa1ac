"""A catalog that is silent fails the call, and one that was restarted does not."""

from __future__ import annotations

import os
import signal
import socket

import psutil
import pytest

from relay.errors import RetryableError
from relay.tables import TableSettings
from relay.tables.catalog import ensure_tables, open_catalog, open_table, storage_errors
from tests.support.processes import suspend, wait_until
from tests.support.servers.postgres import running_postgres


@pytest.mark.parametrize(
    ("address", "properties"),
    [("http://{}", {}), ("http://{}", {"credential": "a:b"}), ("postgresql+psycopg2://{}/lake", {})],
)
def test_a_catalog_that_accepts_the_connection_and_is_silent_times_out(address, properties, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        uri = address.format(f"127.0.0.1:{silent.getsockname()[1]}")
        with pytest.raises(RetryableError, match=r"timed out|timeout expired"):
            open_catalog(TableSettings(uri, f"file://{tmp_path}", properties={"timeout-seconds": "1", **properties}))


def test_postgres_connections_that_hang_or_were_cut_are_replaced(tmp_path):
    with running_postgres() as uri:
        catalog = open_catalog(TableSettings(uri, f"file://{tmp_path}", properties={"timeout-seconds": "5"}))
        ensure_tables(catalog)
        with catalog.engine.connect() as connection:
            backend = connection.exec_driver_sql("SELECT pg_backend_pid()").scalar()
            suspend(backend)
            try:
                with pytest.raises(RetryableError), storage_errors("reading"):
                    connection.exec_driver_sql("SELECT 1")
            finally:
                os.kill(backend, signal.SIGCONT)
        catalog.engine.dispose()
        with catalog.engine.connect() as connection:
            backend = connection.exec_driver_sql("SELECT pg_backend_pid()").scalar()
        os.kill(backend, signal.SIGTERM)
        wait_until(lambda: not psutil.pid_exists(backend), what="the connection to be cut")
        assert open_table(catalog, "ticks") is not None
