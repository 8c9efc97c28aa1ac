"""Stand-ins for the official images of Python and Rust, made of Debian's packages and this machine's toolchains."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

from tests.compose.shell import Shell

__all__ = ["BASE_IMAGE", "RUST_IMAGE", "make_base_image", "make_rust_image"]

BASE_IMAGE = "market-relay-base:python3.14"
RUST_IMAGE = "market-relay-rust:1.100"
_BUNDLE = Path("/etc/ssl/certs/ca-certificates.crt")
_JAVA_BUNDLE = Path("/etc/ssl/certs/java/cacerts")


def make_base_image(shell: Shell, folder: Path) -> None:
    """Make ``BASE_IMAGE`` of Debian 12 with this machine's Python, certificates and package settings."""
    if shell.succeeds("docker", "image", "inspect", BASE_IMAGE):
        return
    root = folder / "base"
    shutil.rmtree(root, ignore_errors=True)
    shell.run("debootstrap", "--variant=minbase", "--include=ca-certificates", "bookworm", root)
    for waste in ("var/cache/apt/archives", "var/lib/apt/lists"):
        shutil.rmtree(root / waste)
        (root / waste).mkdir()
    (root / "var/cache/apt/archives/partial").mkdir()
    _copy_python(shell, root)
    variables = []
    # Security updates, too, as the published image has them.
    packages = [Path("/etc/apt/sources.list"), *Path("/etc/apt/sources.list.d").glob("*.sources")]
    for source in (_BUNDLE, _JAVA_BUNDLE, Path("/etc/pip.conf"), *packages):
        if source.exists():
            target = root / source.relative_to("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, target)
    if _BUNDLE.exists():
        variables += [f"{name}={_BUNDLE}" for name in ("SSL_CERT_FILE", "PIP_CERT", "REQUESTS_CA_BUNDLE")]
    if _JAVA_BUNDLE.exists():
        variables.append(f"JAVA_TOOL_OPTIONS=-Djavax.net.ssl.trustStore={_JAVA_BUNDLE}")
    change = ["--change", f"ENV {' '.join(variables)}"] if variables else []
    _import_image(shell, root, BASE_IMAGE, *change)


def make_rust_image(shell: Shell, folder: Path) -> None:
    """Make ``RUST_IMAGE`` of this machine's rustup and default toolchain, in the folders of the official image."""
    if shell.succeeds("docker", "image", "inspect", RUST_IMAGE):
        return
    rustup = shutil.which("rustup")
    if rustup is None:
        raise SystemExit("expected rustup, to make a stand-in for the Rust image, found none; install it")
    toolchain = Path(subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip())
    root = folder / "rust"
    shutil.rmtree(root, ignore_errors=True)
    home = root / "usr/local/rustup"
    shutil.copytree(toolchain, home / "toolchains" / toolchain.name, symlinks=True)
    (home / "settings.toml").write_text(f'version = "12"\ndefault_toolchain = "{toolchain.name}"\n')
    programs = root / "usr/local/cargo/bin"
    programs.mkdir(parents=True)
    shutil.copy(rustup, programs)
    for name in ("cargo", "rustc"):
        (programs / name).symlink_to("rustup")
    _import_image(shell, root, RUST_IMAGE)


def _copy_python(shell: Shell, root: Path) -> None:
    """Copy the installation of this Python, because Debian 12 has only an older one."""
    prefix = Path(sys.base_prefix).resolve()
    advice = "set up the checkout with one from uv or conda-forge, as in: make clean setup PYTHON=/path/to/python3.14"
    if prefix in (Path("/usr"), Path("/usr/local")):
        raise SystemExit(f"expected a Python in a folder of its own, found the system's in {prefix}; {advice}")
    # The path stays the same, because some builds have it compiled in.
    target = root / prefix.relative_to("/")
    # The official image has no bytecode, and none of this machine's packages.
    left_out = shutil.ignore_patterns("__pycache__", "site-packages")
    shutil.copytree(prefix, target, symlinks=True, ignore=left_out)
    # The containers do not run as root, and the path may lead through root's home folder.
    (root / "root").chmod(0o755)
    (root / "usr/local/bin/python3").symlink_to(prefix / "bin/python3")
    if not shell.succeeds("chroot", root, "python3", "-c", "import ensurepip, sqlite3, ssl"):
        raise SystemExit(f"expected a Python that brings its libraries, found {prefix}, which does not; {advice}")


def _import_image(shell: Shell, root: Path, name: str, *options: str) -> None:
    archive = root.with_suffix(".tar")
    shell.run("tar", "-C", root, "--one-file-system", "-cf", archive, ".")
    shell.run("docker", "import", *options, archive, name)
    archive.unlink()
    shutil.rmtree(root)
