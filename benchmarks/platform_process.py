"""``relay up`` of this checkout or of the last release, on free ports."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from benchmarks.processes import RELAY, endpoint, running, wait_for
from relay.supervisor.settings import Ports

__all__ = ["running_platform", "starting_platform", "status_of"]


@contextmanager
def running_platform(
    folder: Path, *, release: Mapping[str, str], settings: Mapping[str, str] | None = None
) -> Iterator[dict[str, str]]:
    """Yield the ports by name once the jobs are ready. ``release`` is the environment that selects it, or empty."""
    with starting_platform(folder, release=release, settings=settings) as ports:
        wait_for(lambda: status_of(ports["history_status"]).get("ready"), what="the platform", within_s=900)
        yield ports


@contextmanager
def starting_platform(
    folder: Path, *, release: Mapping[str, str], settings: Mapping[str, str] | None = None
) -> Iterator[dict[str, str]]:
    """Like :func:`running_platform`, but yield at once."""
    # Releases know no port for Spark's UI, and this version takes a free one by itself.
    ports = {name: endpoint().rpartition(":")[2] for name in Ports.model_fields if name != "spark_ui"}
    environment = {f"RELAY_UP_PORTS__{name.upper()}": port for name, port in ports.items()}
    environment |= {"RELAY_UP_DATA_FOLDER": str(folder), **release, **(settings or {})}
    with running([*RELAY, "up", "--no-first-request"], log=folder.with_suffix(".log"), environment=environment):
        yield ports


def status_of(port: str) -> dict[str, Any]:
    """Return a process's status page; empty while it does not answer."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/status", timeout=30) as answer:
            return dict(json.load(answer))
    except OSError:
        return {}
