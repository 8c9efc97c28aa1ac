"""``relay doctor``: what this machine has, what is missing, and what to do about it."""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Callable
from importlib import import_module
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import NamedTuple

import click
from rich.console import Console
from rich.markup import escape

from relay.cli.doctor_versions import installed_packages
from relay.config import load_settings
from relay.config.known import APPLICATIONS, CONFIG_FILE_VARIABLE, read_tables
from relay.errors import RelayError, SettingsError

__all__ = ["command"]


class _Finding(NamedTuple):
    name: str
    state: str  # ok; absent and differs, which only warn; missing and wrong
    text: str


@click.command("doctor")
@click.option("--fetch", is_flag=True, help="Fetch the jars that are missing.")
@click.option("--live", is_flag=True, help="Check the configured exchanges instead, in under a minute.")
@click.option("--record", type=click.Path(path_type=Path), help="With --live: keep the traffic in a new .gz file.")
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML); else RELAY_CONFIG.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def command(fetch: bool, config: Path | None, as_json: bool, live: bool = False, record: Path | None = None) -> None:
    """Check Python, ZeroMQ, Java, jars, packages, memory, disk and settings; explain how to fix what is missing.

    With --live, test the real exchanges instead; no platform is needed.

    Exit codes: 0 `relay up` has everything it needs, 1 something is missing or wrong, or --live could check too
    little.
    """
    if record is not None and not live:
        raise click.UsageError("--record keeps the traffic of --live; add --live")
    if live and fetch:
        raise click.UsageError("--fetch belongs to the check of this machine; run it without --live")
    if live:
        raise SystemExit(_check_exchanges(config, record, as_json=as_json))
    checks: list[Callable[[], list[_Finding]]] = [
        _check_python,
        _check_zeromq,
        _check_packages,
        _check_versions,
        lambda: _check_java_and_jars(fetch),
        _check_accelerator,
        _check_disk,
        lambda: _check_memory(config),
        lambda: _check_settings(config),
    ]
    findings = [finding for check in checks for finding in _run_check(check)]
    if as_json:
        click.echo(json.dumps([finding._asdict() for finding in findings]))
    else:
        console = Console(highlight=False)
        for finding in findings:
            color = {"ok": "green", "absent": "yellow", "differs": "yellow"}.get(finding.state, "red")
            text = escape(finding.text)
            console.print(f"[{color}]{finding.state:8}[/{color}] {finding.name:12} {text}", soft_wrap=True)
    raise SystemExit(0 if all(finding.state in ("ok", "absent", "differs") for finding in findings) else 1)


def _check_exchanges(config: Path | None, record: Path | None, *, as_json: bool) -> int:
    from relay.supervisor.settings import UpSettings

    try:
        # Imported by name, because the library must not depend on its applications.
        check_exchanges = import_module("ingestors.doctor.run").check_exchanges
    except ImportError as error:
        text = f"--live needs a part that is not installed ({error}); install market-relay[ingestors]"
        raise SettingsError(text, code="MISSING_EXTRA") from error
    up = load_settings(UpSettings, overrides={"live": True}, config_file=config)
    if not as_json:
        ingestor = load_settings(import_module("ingestors.settings").IngestorSettings, config_file=config)
        asked = (
            "the simulation (ingestor.simulation_url), not the exchanges"
            if ingestor.simulation_url
            else "the exchanges"
        )
        click.echo(f"asking {asked}; this takes under a minute", err=True)
    findings = check_exchanges(config, record, up.exchanges if "exchanges" in up.model_fields_set else ())
    if as_json:
        click.echo(json.dumps([finding._asdict() for finding in findings]))
    if not (as_json):
        for exchange, name, state, text, remedy in findings:
            shown = click.style(f"{state:8}", fg={"ok": "green", "wrong": "red"}.get(state, "yellow"))
            click.echo(f"{shown} {exchange:9} {name:13} {text}{f'. Remedy: {remedy}' if remedy else ''}")
    return int(any(finding.state == "wrong" for finding in findings))


def _run_check(check: Callable[[], list[_Finding]]) -> list[_Finding]:
    try:
        return check()
    except RelayError as error:
        return [_Finding(error.code.lower(), "wrong", str(error))]


def _check_python() -> list[_Finding]:
    found = ".".join(map(str, sys.version_info[:3]))
    state = "ok" if sys.version_info[:2] == (3, 14) else "wrong"
    return [_Finding("python", state, f"{found} at {sys.executable} (needs 3.14)")]


def _check_zeromq() -> list[_Finding]:
    from relay.transport import new_context
    from relay.transport.sockets import library_version

    new_context().term()
    return [_Finding("zeromq", "ok", library_version())]


def _check_packages() -> list[_Finding]:
    extras = {
        "confluent-kafka": "kafka",
        "pyiceberg": "tables",
        "pyspark": "spark",
        "httpx": "ingestors",
        "aiohttp": "simulation",
        "market-relay-client": "all",
    }
    findings = []
    for package, extra in extras.items():
        try:
            findings.append(_Finding(package, "ok", version(package)))
        except PackageNotFoundError:
            findings.append(_Finding(package, "missing", f"install market-relay[{extra}]"))
    return findings


def _check_versions() -> list[_Finding]:
    """Another version only warns, because users may raise ccxt when an exchange changes."""
    packages = installed_packages()
    if not packages:
        return [_Finding("versions", "absent", "the installation names no tested versions; install it again")]
    remedy = "if something fails, reinstall with the extra tested"
    findings = [
        _Finding("versions", "differs", f"{name} is {installed}, and {tested} was tested; {remedy}")
        for name, installed, tested in packages
        if installed != tested
    ]
    return findings or [_Finding("versions", "ok", f"all {len(packages)} packages have the tested version")]


def _check_java_and_jars(fetch: bool) -> list[_Finding]:
    from relay.supervisor.jars_store import ensure_jars, jars_folder
    from relay.supervisor.java import find_java

    java = find_java()
    findings = [_Finding("java", "ok", f"{java.version} at {java.home} ({java.origin})")]
    for group in ("kafka", "spark"):
        if fetch:
            ensure_jars(group, java, report=lambda text: click.echo(text, err=True))
        folder = jars_folder(group)
        if folder.is_dir():
            findings.append(_Finding(f"jars {group}", "ok", str(folder)))
        else:
            findings.append(_Finding(f"jars {group}", "missing", "relay doctor --fetch, or the next relay up"))
    return findings


def _check_accelerator() -> list[_Finding]:
    try:
        return [_Finding("accelerator", "ok", version("relay-accel"))]
    except PackageNotFoundError:
        return [_Finding("accelerator", "absent", "not installed; everything works over plain sockets")]


def _check_settings(config: Path | None) -> list[_Finding]:
    """Validate the settings of every installed application. Values that only the supervisor writes may be missing."""
    config = config or (Path(os.environ[CONFIG_FILE_VARIABLE]) if os.environ.get(CONFIG_FILE_VARIABLE) else None)
    tables = read_tables(config) if config is not None else {}
    findings = []
    for name, place in APPLICATIONS.items():
        module_name, _, class_name = place.partition(":")
        try:
            model = getattr(import_module(module_name), class_name)
        except ImportError:
            continue
        prefix = str(model.model_config["env_prefix"])
        is_set = name in tables or any(variable.upper().startswith(prefix) for variable in os.environ)
        if not is_set and any(field.is_required() for field in model.model_fields.values()):
            continue
        try:
            findings += _check_exposed_ports(name, dict(load_settings(model, config_file=config)))
        except RelayError as error:
            findings.append(_Finding(f"settings {name}", "wrong", str(error)))
    return findings or [_Finding("settings", "ok", str(config or "environment and defaults"))]


def _check_exposed_ports(name: str, values: dict[str, object]) -> list[_Finding]:
    from relay.observability.hosts import exposure_warning

    if name not in ("gateway", "manager") or values["keys_folder"] or values["trusted_network"]:
        return []
    bound = ("request", "subscribe", "fast_path", "work", "notification", "publish")
    endpoints = filter(None, (values.get(f"{port}_endpoint") for port in bound))
    return [_Finding("keys", "absent", text) for one in endpoints if (text := exposure_warning(str(one)))]


def _check_disk() -> list[_Finding]:
    free_bytes = shutil.disk_usage(Path.cwd()).free
    state = "ok" if free_bytes > 2 * 2**30 else "wrong"
    return [_Finding("disk", state, f"{free_bytes / 2**30:.1f} GiB free (2 needed)")]


def _check_memory(config: Path | None) -> list[_Finding]:
    """Check that the machine has enough memory, by the same rule as ``relay up``."""
    from relay.supervisor.folder.event_log import choose_event_log
    from relay.supervisor.settings import UpSettings

    try:
        settings = load_settings(UpSettings, config_file=config)
    except SettingsError:
        # Use the defaults here; the settings check reports the error.
        settings = UpSettings.model_construct()
    sizing = settings.sizing()
    event_log = choose_event_log(settings)
    if lack := sizing.lack(event_log):
        return [_Finding("memory", "wrong", f"{lack}; use a larger machine, or raise its memory limit")]
    return [_Finding("memory", "ok", f"{sizing}; event log: {event_log}")]
