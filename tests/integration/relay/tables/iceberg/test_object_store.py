"""The compose file's reader account reads the tables and can change nothing."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from relay.tables import TableSettings
from relay.tables.catalog import open_catalog, open_table
from relay.tables.writer import open_writable_tables
from spark_jobs.runtime.state.snapshot import JobSnapshot
from spark_jobs.runtime.state.state_store import StateStore
from tests.support.servers.object_store import running_object_store
from tests.support.stored.lake import add_ticks

SCRIPT = Path(__file__).resolve().parents[5] / "docker" / "objects" / "reader.py"


def test_the_reader_account_reads_but_neither_writes_nor_deletes(tmp_path: Path, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with running_object_store(tmp_path) as writer:
        keys = {"S3_ACCESS_KEY": "writer", "S3_SECRET_KEY": "writer-secret", "S3_READER_ACCESS_KEY": "reader"}
        for secret in ("first", "changed<&>"):
            environment = os.environ | keys | {"S3_READER_SECRET_KEY": secret}
            subprocess.run([sys.executable, SCRIPT, writer["s3.endpoint"], "lake"], env=environment, check=True)
        settings = TableSettings(f"sqlite:///{tmp_path}/catalog.db", "s3://lake/warehouse", properties=writer)
        add_ticks(open_writable_tables(settings), range(10))
        reader = writer | {"s3.access-key-id": "reader", "s3.secret-access-key": secret}
        table = open_table(open_catalog(replace(settings, properties=reader)), "ticks")
        with pytest.raises(OSError, match="ACCESS_DENIED"):
            table.io.delete(table.metadata_location)
        with pytest.raises(OSError, match="ACCESS_DENIED"):
            table.io.new_output(table.metadata_location).create(overwrite=True).close()
        assert len(table.refresh().scan().to_arrow()) == 10


def test_snapshots_are_stored_under_either_scheme_with_the_catalogs_credentials(team_tables):
    snapshot = JobSnapshot("cluster", "topic", {}, [b"shard"])
    writer = team_tables.settings.properties
    StateStore("s3a://lake/checkpoints", job="bars", properties=writer).save(snapshot)
    assert StateStore("s3://lake/checkpoints", job="bars", properties=writer).load() == snapshot


def test_rows_are_stored_with_postgresql_and_s3_and_read_by_an_account_that_cannot_write(team_tables):
    with team_tables.proxy.counting() as requests:
        add_ticks(open_writable_tables(team_tables.settings), range(10))
    assert any(request.method == "PUT" and ".parquet" in request.target for request in requests)
    table = open_table(open_catalog(replace(team_tables.settings, properties=team_tables.reader_properties)), "ticks")
    assert len(table.scan().to_arrow()) == 10
    with pytest.raises(OSError, match="ACCESS_DENIED"):
        table.io.delete(table.metadata_location)
