"""The last release from the repository's history, as a baseline."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from benchmarks.processes import ROOT

__all__ = ["RELEASE", "install_release", "unpack_source"]

RELEASE = "21da617"
_TRUST_STORE = Path("/etc/ssl/certs/java/cacerts")


def unpack_source(folder: Path, commit: str) -> bool:
    """Write a commit's files into a folder; return False if the clone lacks the commit."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        return False
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-xf", "-"], input=archive.stdout, cwd=folder, check=True)
    return True


def install_release(folder: Path, commit: str = RELEASE, *, with_accelerator: bool = False) -> dict[str, str] | None:
    """Install its Python packages; return the environment that selects them, or None if the clone lacks the commit.

    It shares this checkout's dependencies, except pyarrow, whose defaults decide the format of its files. Without
    ``with_accelerator`` it shares the accelerator too, whose lanes an older ingestor cannot use. So a release that
    records live needs its own.
    """
    source, site, tools = folder / "source", folder / "site", Path(sys.executable).parent
    if not unpack_source(source, commit):
        return None
    options = [
        "-q",
        "--no-deps",
        "--no-sources",
        "--no-build-isolation",
        f"--python={sys.executable}",
        f"--target={site}",
    ]
    path = {"PATH": f"{tools}{os.pathsep}{os.environ['PATH']}"}
    [pyarrow] = re.findall(r"^pyarrow==\S+", (source / "requirements.lock").read_text(), re.MULTILINE)
    packages = [source, source / "clients/python", pyarrow]
    if with_accelerator:
        packages.append(_accelerator_wheel(source, commit))
    subprocess.run([tools / "uv", "pip", "install", *options, *packages], env=os.environ | path, check=True)
    environment = {"PYTHONPATH": str(site), "PYTHONSAFEPATH": "1"}
    if _TRUST_STORE.exists() and "JAVA_TOOL_OPTIONS" not in os.environ:
        # A release's packaged Java trusts only its own authorities, so it cannot fetch its jars behind a proxy.
        environment["JAVA_TOOL_OPTIONS"] = f"-Djavax.net.ssl.trustStore={_TRUST_STORE}"
    return environment


def _accelerator_wheel(source: Path, commit: str) -> Path:
    """Return a release's accelerator. It is built once, because that takes minutes."""
    kept = ROOT / ".cache" / "accelerators" / commit
    if not any(kept.glob("*.whl")):
        maturin = str(Path(sys.executable).with_name("maturin"))
        command = [maturin, "build", "--quiet", "--release", "--locked", "--compatibility=linux", f"--out={kept}"]
        subprocess.run(command, cwd=source / "accelerator", check=True)
    return next(kept.glob("*.whl"))
