"""A team's storage: real PostgreSQL, and a real S3 server (SeaweedFS) behind a proxy that counts and delays.

Tests take the fixture ``team_tables``. Benchmarks use ``running_team_storage``.
"""

from __future__ import annotations

import itertools
import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from pyarrow.fs import AwsStandardS3RetryStrategy, S3FileSystem
from sqlalchemy import create_engine, text

from relay.tables import TableSettings
from tests.support.processes import Process, free_port, wait_until
from tests.support.servers.postgres import running_postgres
from tests.support.servers.s3_proxy import S3Proxy

BUCKET = "lake"
_INSTALLED = Path(__file__).resolve().parents[3] / ".cache" / "seaweedfs" / "bin"
_ACCOUNTS = {"writer": ["Admin", "Read", "Write", "List"], "reader": ["Read", "List"]}
_PORT_OPTIONS = (
    *("master.port", "master.port.grpc", "volume.port", "volume.port.grpc"),
    *("filer.port", "filer.port.grpc", "s3.port", "s3.port.grpc"),
)


@dataclass(frozen=True)
class TeamTables:
    """An empty catalog and an empty warehouse."""

    settings: TableSettings
    """The writer's, through the proxy."""
    reader_properties: dict[str, str]
    """Of an account that can only read the bucket."""
    proxy: S3Proxy
    store: S3FileSystem
    """Past the proxy, so that what a test does itself is not counted."""


class TeamStorage:
    """The two servers."""

    def __init__(self, postgres_uri: str, store_port: int, host: str) -> None:
        self._host = host
        self._postgres_uri = postgres_uri
        self._store_port = store_port
        self._numbers = itertools.count()

    def new_catalog(self) -> str:
        """Return the address of a new, empty database."""
        name = f"lake{next(self._numbers)}"
        engine = create_engine(self._postgres_uri, isolation_level="AUTOCOMMIT")
        with engine.connect() as connection:
            connection.execute(text(f"CREATE DATABASE {name}"))
        engine.dispose()
        return f"{self._postgres_uri.rpartition('/')[0]}/{name}"

    def new_direct_tables(self) -> TableSettings:
        """Return the writer's settings without the proxy, which other hosts cannot reach."""
        properties = _properties("writer", f"http://{self._host}:{self._store_port}")
        return TableSettings(self.new_catalog(), f"s3://{BUCKET}/warehouse{next(self._numbers)}", properties=properties)

    @contextmanager
    def new_tables(self) -> Iterator[TeamTables]:
        proxy = S3Proxy(self._store_port)
        warehouse = f"s3://{BUCKET}/warehouse{next(self._numbers)}"
        settings = TableSettings(self.new_catalog(), warehouse, properties=_properties("writer", proxy.endpoint))
        try:
            yield TeamTables(settings, _properties("reader", proxy.endpoint), proxy, _file_system(self._store_port))
        finally:
            proxy.close()


@contextmanager
def running_team_storage(folder: Path, host: str = "127.0.0.1") -> Iterator[TeamStorage]:
    weed = shutil.which("weed", path=os.pathsep.join([os.environ["PATH"], str(_INSTALLED)]))
    if weed is None:
        pytest.skip("SeaweedFS is not installed; see CONTRIBUTING.md")
    # No client of the tests may ask a cloud's metadata service for credentials or a region.
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    identities = [
        {"name": name, "credentials": [{"accessKey": name, "secretKey": f"{name}-secret"}], "actions": actions}
        for name, actions in _ACCOUNTS.items()
    ]
    (folder / "objects").mkdir(parents=True)
    (folder / "accounts.json").write_text(json.dumps({"identities": identities}))
    ports = {option: free_port() for option in _PORT_OPTIONS}
    command = [
        *(weed, "server", "-s3", f"-dir={folder / 'objects'}", f"-s3.config={folder / 'accounts.json'}"),
        *(f"-ip={host}", "-master.telemetry=false", "-s3.port.iceberg=0"),
        *("-volume.max=100", "-master.volumeSizeLimitMB=256", "-master.raftHashicorp"),
        *(f"-s3.localSocket={folder / 's3.sock'}", f"-filer.localSocket={folder / 'filer.sock'}"),
        *(f"-{option}={port}" for option, port in ports.items()),
    ]
    store = Process(command, log=folder / "store.log")

    def takes_a_file() -> bool:
        assert store.returncode is None, store.tail()
        files = _file_system(ports["s3.port"], host=host, attempts=1)
        try:
            files.create_dir(BUCKET)
            with files.open_output_stream(f"{BUCKET}/probe") as probe:
                probe.write(b"x" * 1024)
        except OSError:
            return False
        return True

    try:
        with running_postgres(host) as postgres_uri:
            wait_until(takes_a_file, what="SeaweedFS", deadline_s=120)
            yield TeamStorage(postgres_uri, ports["s3.port"], host)
    finally:
        store.kill()


def _properties(account: str, endpoint: str) -> dict[str, str]:
    return {
        "s3.endpoint": endpoint,
        "s3.region": "us-east-1",
        "s3.access-key-id": account,
        "s3.secret-access-key": f"{account}-secret",
    }


def _file_system(port: int, *, host: str = "127.0.0.1", attempts: int = 3) -> S3FileSystem:
    return S3FileSystem(
        access_key="writer",
        secret_key="writer-secret",
        region="us-east-1",
        endpoint_override=f"http://{host}:{port}",
        # Arrow's own threads may be in another network namespace than the caller.
        background_writes=False,
        allow_bucket_creation=True,
        retry_strategy=AwsStandardS3RetryStrategy(max_attempts=attempts),
    )
