"""A real PostgreSQL server for tests."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.processes import free_port, wait_until


@contextmanager
def running_postgres(host: str = "127.0.0.1") -> Iterator[str]:
    """Yield the catalog address of a server whose user name and password need quoting."""
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if initdb is None:
        pytest.skip("PostgreSQL is not installed")
    programs, port = Path(initdb).resolve().parent, str(free_port())
    with tempfile.TemporaryDirectory() as folder:
        how = {"cwd": folder, "stdout": subprocess.DEVNULL}
        Path(folder, "password").write_text("p@ss/w")
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            shutil.chown(folder, "nobody")
            how["user"] = "nobody"
        options = ["-N", "-E", "UTF8", "--no-locale", "-U", "relay@corp", "-A", "scram-sha-256", "--pwfile=password"]
        subprocess.run([initdb, *options, "data"], check=True, **how)
        Path(folder, "data", "pg_hba.conf").write_text("host all all samenet scram-sha-256\n")
        address = ["-h", host, "-p", port]
        with subprocess.Popen([programs / "postgres", "-F", "-D", "data", "-k", "", *address], **how) as server:
            try:
                wait_until(lambda: subprocess.call([programs / "pg_isready", "-q", *address]) == 0, what="PostgreSQL")
                yield f"postgresql+psycopg2://relay%40corp:p%40ss%2Fw@{host}:{port}/postgres"
            finally:
                server.send_signal(signal.SIGINT)
