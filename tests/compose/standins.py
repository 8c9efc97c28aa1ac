"""Fills the build context of the stand-ins: Kafka's jars, the S3 server, and the files beside their Dockerfile."""

from __future__ import annotations

import shutil
from pathlib import Path

from relay.supervisor.jars_store import ensure_jars
from relay.supervisor.java import find_java
from tests.compose.engine import install_from_conda_forge
from tests.compose.shell import Shell

__all__ = ["fill_standins"]


def fill_standins(shell: Shell, repository: Path, folder: Path) -> Path:
    """Return the folder for ``STANDINS``; what has been fetched before stays."""
    folder.mkdir(parents=True, exist_ok=True)
    for path in (repository / "docker" / "standins").iterdir():
        shutil.copyfile(path, folder / path.name)
    shutil.copytree(ensure_jars("kafka", find_java(), report=print), folder / "kafka-jars", dirs_exist_ok=True)
    if not (folder / "weed").exists():
        install_from_conda_forge(shell, "seaweedfs=4", folder / "weed")
    return folder
