"""The last release from the repository's history, as a baseline."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from benchmarks.processes import ROOT

__all__ = ["RELEASE", "install_release"]

RELEASE = "21da617"


def install_release(folder: Path, commit: str = RELEASE) -> dict[str, str] | None:
    """Install its Python packages; return the environment that selects them, or None if the clone lacks the commit.

    It shares this checkout's dependencies and accelerator.
    """
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        return None
    source, site, tools = folder / "source", folder / "site", Path(sys.executable).parent
    source.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-xf", "-"], input=archive.stdout, cwd=source, check=True)
    options = [
        "-q",
        "--no-deps",
        "--no-sources",
        "--no-build-isolation",
        f"--python={sys.executable}",
        f"--target={site}",
    ]
    path = {"PATH": f"{tools}{os.pathsep}{os.environ['PATH']}"}
    subprocess.run(
        [tools / "uv", "pip", "install", *options, source, source / "clients/python"], env=os.environ | path, check=True
    )
    return {"PYTHONPATH": str(site), "PYTHONSAFEPATH": "1"}
