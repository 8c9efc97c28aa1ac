"""A container engine for a machine that has none: Debian's packages and conda-forge's Compose."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.compose.shell import Shell
from tests.support.processes import wait_until

__all__ = ["engine_answers", "install_from_conda_forge", "own_engine"]

_PACKAGES = ("docker.io", "debootstrap", "iptables")
_COMPOSE = "docker-compose=2.40"


def engine_answers(shell: Shell) -> bool:
    """Tell whether an engine answers and Compose v2 is there."""
    return shell.succeeds("docker", "info") and shell.succeeds("docker", "compose", "version")


@contextmanager
def own_engine(shell: Shell, folder: Path) -> Iterator[Shell]:
    """Start an engine of our own below a folder; yields a shell whose commands talk to it; ends it by its pid.

    Needs root and Debian's package tool. What is built stays in the folder, so the next time is quick.
    """
    _install(shell)
    data, run = folder / "engine", folder / "run"
    data.mkdir(parents=True, exist_ok=True)
    run.mkdir(parents=True, exist_ok=True)
    plugins = folder / "client" / "cli-plugins"
    address = f"unix://{run}/docker.sock"
    talking = shell.with_environment(
        {"DOCKER_HOST": address, "DOCKER_CONFIG": str(plugins.parent), "DOCKER_BUILDKIT": "0"}
    )
    if not shutil.which("docker"):
        raise SystemExit("expected the command docker after installing docker.io, found none")
    command = ["dockerd", "--storage-driver=overlay2", f"--data-root={data}", f"--exec-root={run}/exec"]
    command += ["-H", address, "-p", f"{run}/docker.pid"]
    with (folder / "dockerd.log").open("ab") as log:
        engine = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, start_new_session=True)
    try:

        def answers() -> bool:
            if engine.poll() is not None:
                raise SystemExit(f"dockerd ended with {engine.returncode}; its words are in {folder}/dockerd.log")
            return talking.succeeds("docker", "info")

        wait_until(answers, what="dockerd to answer", deadline_s=120)
        if not talking.succeeds("docker", "compose", "version"):
            # Debian 12 has only Compose v1.
            install_from_conda_forge(shell, _COMPOSE, plugins / "docker-compose")
        yield talking
    finally:
        engine.send_signal(signal.SIGTERM)
        try:
            engine.wait(60)
        except subprocess.TimeoutExpired:
            os.killpg(engine.pid, signal.SIGKILL)
            engine.wait()


def install_from_conda_forge(shell: Shell, package: str, target: Path) -> None:
    """Put a package's statically linked program at a path that ends in its name."""
    if not shutil.which("micromamba"):
        raise SystemExit(f"expected {target}, or micromamba to install it; found neither")
    with tempfile.TemporaryDirectory() as folder:
        prefix = Path(folder) / "prefix"
        shell.run("micromamba", "create", "-q", "-y", "--no-deps", "-p", prefix, "-c", "conda-forge", package)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(prefix / "bin" / target.name, target)


def _install(shell: Shell) -> None:
    if all(shutil.which(command) for command in ("dockerd", "debootstrap", "iptables")):
        return
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        raise SystemExit("--own-engine installs docker.io and debootstrap: it needs root and Debian's apt-get")
    shell.run("apt-get", "update", "-qq")
    shell.run(
        *("apt-get", "install", "-y", "-qq", "--no-install-recommends", *_PACKAGES), DEBIAN_FRONTEND="noninteractive"
    )
