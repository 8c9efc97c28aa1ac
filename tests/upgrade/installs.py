"""Installs the last release and the last commit from wheels, each into an environment that later runs use again."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from benchmarks.release import unpack_source

ROOT = Path(__file__).resolve().parents[2]
CACHE = ROOT / ".cache" / "upgrade"
RELEASE = "b020e08d"
RELEASE_PYTHON = "python3.11"
_TOOLS = Path(sys.executable).parent
_TRUST_STORE = Path("/etc/ssl/certs/java/cacerts")
_PACKAGED = ("relay", "ingestors", "spark_jobs", "clients", "proto", "accelerator", "pyproject.toml")


def install_release() -> Path:
    """Return the environment of the last release. It has no accelerator, and the versions of its own lock."""
    folder = CACHE / f"release-{RELEASE}"
    if not (folder / "ready").exists():
        _build_wheels(folder, RELEASE, RELEASE_PYTHON)
        _install(folder, RELEASE_PYTHON, "all", "--constraint", folder / "constraints.txt")
    return folder / "venv"


def install_head() -> Path:
    """Return the environment of the last commit that has changed a package."""
    commit = _git("log", "-1", "--format=%h", "HEAD", "--", *_PACKAGED)
    folder = CACHE / f"head-{commit}"
    if not (folder / "ready").exists():
        _build_wheels(folder, commit, sys.executable)
        shutil.copy(_accelerator_wheel(), folder / "dist")
        _install(folder, sys.executable, "tested,accelerator")
    return folder / "venv"


def _build_wheels(folder: Path, commit: str, python: str) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as name:
        source = Path(name)
        if not unpack_source(source, commit):
            raise SystemExit(f"expected the commit {commit} in this clone; fetch its whole history")
        lock = (source / "requirements.lock").read_text().splitlines()
        pins = [line.removesuffix("\\") for line in lock if line[:1].isalnum()]
        constraints = folder / "constraints.txt"
        constraints.write_text("\n".join(pins))
        options = ["--wheel", "--python", python, "--build-constraints", constraints, "-o", folder / "dist"]
        for package in (source, source / "clients" / "python"):
            _uv("build", *options, package)


def _accelerator_wheel() -> Path:
    """Build it in the checkout and with its Python, so that cargo finds what the set-up has compiled."""
    if _git("status", "--porcelain", "accelerator"):
        raise SystemExit("expected accelerator/ as it was committed, found changes; commit them first")
    kept = CACHE / f"accelerator-{_git('rev-parse', '--short', 'HEAD:accelerator')}"
    if not any(kept.glob("*.whl")):
        _uv("build", "--wheel", "--no-build-isolation", "--python", sys.executable, "-o", kept, ROOT / "accelerator")
    return next(kept.glob("*.whl"))


def _install(folder: Path, python: str, extras: str, *options: str | Path) -> None:
    [wheel] = (folder / "dist").glob("market_relay-*.whl")
    version = wheel.name.split("-")[1]
    environment = folder / "venv"
    _uv("venv", "--python", python, environment)
    wheels = ["--find-links", folder / "dist", f"market-relay[{extras}]=={version}"]
    _uv("pip", "install", "--python", environment / "bin" / "python", *options, *wheels)
    _fetch_jars(environment)
    (folder / "ready").touch()


def _fetch_jars(environment: Path) -> None:
    """All installations share one cache of jars. The Java of 0.6.0 uses the system's authorities only if told to."""
    variables = dict(os.environ)
    if _TRUST_STORE.exists():
        variables.setdefault("JAVA_TOOL_OPTIONS", f"-Djavax.net.ssl.trustStore={_TRUST_STORE}")
    command = [environment / "bin" / "relay", "doctor", "--fetch"]
    done = subprocess.run(command, cwd=environment, env=variables, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"expected `relay doctor --fetch` to pass in {environment}, got\n{done.stdout}{done.stderr}")


def _uv(*arguments: str | Path) -> None:
    variables = {"PATH": f"{_TOOLS}{os.pathsep}{os.environ['PATH']}", "MATURIN_NO_INSTALL_RUST": "1"}
    subprocess.run([_TOOLS / "uv", "--quiet", "--no-config", *arguments], env=os.environ | variables, check=True)


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()
