"""The platform as a user installs it: by the manual's commands, from the last commit, outside the checkout."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

import relay
from relay.supervisor.settings import Ports
from tests.support.platform import Platform
from tests.support.processes import free_port

__all__ = ["ROOT", "VERSION", "Installation", "locked_versions"]

ROOT = Path(__file__).resolve().parents[2]
VERSION = f"{relay.__version__}+local"
_DESCRIBE = """
import importlib.metadata, json, sys
import ingestors, relay, relay_client, spark_jobs
versions = {one.name: one.version for one in importlib.metadata.distributions()}
modules = [one.__file__ for one in (ingestors, relay, relay_client, spark_jobs)]
print(json.dumps({"versions": versions, "modules": modules, "path": sys.path}))
"""


def locked_versions() -> dict[str, str]:
    """Return the versions of requirements.lock that apply to this Python."""
    lines = re.findall(r"^\w[^\\\n]+", (ROOT / "requirements.lock").read_text(), re.MULTILINE)
    pins = [pin for pin in map(Requirement, lines) if pin.marker is None or pin.marker.evaluate()]
    return {pin.name: str(pin.specifier).removeprefix("==") for pin in pins}


class Installation:
    """A home folder with a clone, which becomes the current folder, and a PATH that has uv but not the checkout.

    Args:
        builds: the folder in which all installations of a run compile the accelerator.
    """

    def __init__(self, home: Path, builds: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home = home
        self.clone = home / "clone"
        subprocess.run(["git", "clone", "-q", ROOT, self.clone], check=True)
        (home / "bin").mkdir()
        (home / "bin" / "uv").symlink_to(Path(sys.executable).with_name("uv"))
        (home / "bin" / "python3.14").symlink_to(Path(sys.executable).resolve())
        others = [folder for folder in os.get_exec_path() if not Path(folder).is_relative_to(ROOT)]
        variables = {
            "PATH": os.pathsep.join([f"{home}/venv/bin", f"{home}/bin", *others]),
            "UV_TOOL_DIR": str(home / "tools"),
            "UV_TOOL_BIN_DIR": str(home / "bin"),
            "UV_PYTHON_PREFERENCE": "only-system",
            "REPO": self.clone.as_uri().replace("://", "://localhost"),
            "CARGO_TARGET_DIR": str(builds),
            # No test depends on the accelerator's speed.
            "CARGO_PROFILE_RELEASE_LTO": "off",
            "CARGO_PROFILE_RELEASE_OPT_LEVEL": "0",
            "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16",
        }
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        for name in ("PYTHONPATH", "VIRTUAL_ENV"):
            monkeypatch.delenv(name, raising=False)
        # An earlier test's Spark session has set these for the whole process.
        for name in ("JAVA_HOME", "PYSPARK_PYTHON"):
            if Path(os.environ.get(name, "/")).is_relative_to(ROOT):
                monkeypatch.delenv(name)
        # The parts are started with `python -c`, which imports from the current folder first.
        monkeypatch.chdir(home)

    @property
    def environment(self) -> Path:
        """The virtual environment, whether uv or pip has made it."""
        tool = self.home / "tools" / "market-relay"
        return tool if tool.exists() else self.home / "venv"

    def run(self, script: str, folder: Path | None = None) -> str:
        """Run lines of the manual, and return their output."""
        ports = {f"RELAY_UP_PORTS__{name.upper()}": str(free_port()) for name in Ports.model_fields}
        command = ["sh", "-ec", script.replace("~/", f"{self.home}/")]
        done = subprocess.run(command, cwd=folder, env=os.environ | ports, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout[-3_000:] + done.stderr[-3_000:]
        return done.stdout

    def start(self, *arguments: str) -> Platform:
        """Start the installed platform on a new data folder."""
        return Platform(self.home / "data", *arguments, program=self.environment / "bin" / "relay")

    def versions(self) -> dict[str, str]:
        """Return what is installed, apart from what a new virtual environment brings."""
        found = {canonicalize_name(name): version for name, version in self._describe()["versions"].items()}
        return {name: version for name, version in found.items() if name not in ("pip", "setuptools")}

    def check_versions(self) -> None:
        """Check that every installed package is ours, or has the version of the lock."""
        tested = locked_versions() | dict.fromkeys(("market-relay", "market-relay-client", "relay-accel"), VERSION)
        installed = self.versions()
        assert installed == {name: tested.get(name) for name in installed}

    def check_isolation(self, platform: Platform) -> None:
        """Check that no process can import from the checkout or the clone, or has loaded a library there."""
        described = self._describe()
        assert all(Path(module).is_relative_to(self.environment) for module in described["modules"]), described
        used = set(described["path"])
        supervisor = psutil.Process(platform.process.pid)
        for process in (supervisor, *supervisor.children(recursive=True)):
            try:
                used |= {process.cwd(), *process.cmdline(), *(one.path for one in process.memory_maps())}
                used.update(process.environ().get("PYTHONPATH", "").split(os.pathsep))
            except psutil.NoSuchProcess:
                continue
        assert not [path for path in map(Path, used) if path.is_relative_to(ROOT) or path.is_relative_to(self.clone)]

    def _describe(self) -> dict:
        return json.loads(subprocess.check_output([self.environment / "bin" / "python", "-c", _DESCRIBE]))
