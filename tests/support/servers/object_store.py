"""The object store of the compose file as a local process."""

from __future__ import annotations

import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.processes import Process, free_port, wait_until


@contextmanager
def running_object_store(folder: Path) -> Iterator[dict[str, str]]:
    """Yield the catalog properties of an account that may write the bucket ``lake``."""
    if shutil.which("versitygw") is None:
        pytest.skip("versitygw is not installed (docker-compose.yml names its version)")
    for name in ("objects/lake", "accounts"):
        (folder / name).mkdir(parents=True)
    port = free_port()
    environment = {
        "ROOT_ACCESS_KEY": "writer",
        "ROOT_SECRET_KEY": "writer-secret",
        "VGW_PORT": f"127.0.0.1:{port}",
        "VGW_IAM_DIR": str(folder / "accounts"),
    }
    store = Process(["versitygw", "posix", str(folder / "objects")], log=folder / "store.log", environment=environment)

    def listens() -> bool:
        assert store.returncode is None, store.tail()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        wait_until(listens, what="the object store")
        yield {
            "s3.endpoint": f"http://127.0.0.1:{port}",
            "s3.region": "us-east-1",
            "s3.access-key-id": "writer",
            "s3.secret-access-key": "writer-secret",
        }
    finally:
        store.kill()
