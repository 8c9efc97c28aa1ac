"""Plans a running platform again. It runs as a separate process, because the supervisor still has the old code.

``python -m relay.supervisor.replan`` reads a request and prints the answer, as JSON: ``layout`` or ``refusal``.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
import tomllib
from dataclasses import asdict
from importlib.metadata import version
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from relay.config import load_settings
from relay.config.known import APPLICATIONS
from relay.errors import RelayError, SettingsError
from relay.supervisor.folder.data_folder import RESTART_LEVEL
from relay.supervisor.folder.event_log import choose_event_log
from relay.supervisor.folder.folder_exchanges import with_remembered_exchanges
from relay.supervisor.planning.keys import open_keys
from relay.supervisor.planning.layout import prepare_platform_layout
from relay.supervisor.planning.optional_ports import OPTIONAL_PORTS
from relay.supervisor.settings import UpSettings

__all__ = ["NEEDS_A_STOP", "check_part_settings", "fixed_settings", "replan"]

NEEDS_A_STOP = "nothing was changed; use relay down and relay up"
_CHECKED_APPLICATIONS = ("gateway", "manager", "reader", "ingestor", "job")
_FIXED_SETTINGS = (
    "host",
    "listen",
    "event_log",
    "live",
    "seed",
    "replay_file",
    "replay_ticker",
    "replay_speed",
    "managers",
    "spark_workers",
    "spark_worker_mebibytes",
)
"""Settings that a restart cannot change: old and new processes must agree on them, or their process keeps running."""


def fixed_settings(settings: UpSettings) -> dict[str, str]:
    """Return the settings that cannot change while the platform runs, keyed by their names in error messages."""
    keys = open_keys(settings)
    fixed = {f"up.{name}": str(getattr(settings, name)) for name in _FIXED_SETTINGS}
    ports = settings.ports.model_dump(exclude={*OPTIONAL_PORTS, "web"})
    fixed |= {f"up.ports.{name}": str(port) for name, port in ports.items()}
    fixed["up.data_folder"] = str(settings.data_folder.resolve())
    fixed["the keys folder"] = "none" if keys is None else str(keys.path)
    if settings.spark_workers:
        fixed["the version of the Spark cluster"] = version("pyspark")
    return fixed


def check_part_settings(config: str) -> None:
    """Raise SettingsError if a process would refuse this settings file with the environment's variables."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml", encoding="utf-8") as file:
        file.write(config)
        file.flush()
        for application in filter(tomllib.loads(config).__contains__, _CHECKED_APPLICATIONS):
            try:
                load_settings(resolve_name(APPLICATIONS[application]), config_file=Path(file.name))
            except SettingsError as error:
                raise SettingsError(f"{error}; nothing was changed") from None


def replan(request: dict[str, Any], *, parent_pid: int) -> dict[str, Any]:
    """Return the new layout, and the settings that the supervisor itself uses.

    Raises:
        SettingsError: the settings are wrong, or the change needs a stop.
    """
    if request["level"] != RESTART_LEVEL:
        raise SettingsError(f"the installed release cannot run beside the one that is running; {NEEDS_A_STOP}")
    config = Path(request["config"]) if request["config"] else None
    settings = load_settings(UpSettings, overrides=request["overrides"], config_file=config)
    settings = with_remembered_exchanges(settings, request["overrides"], config)
    if settings.event_log is None:
        settings = settings.model_copy(update={"event_log": choose_event_log(settings)})
    if request["replay_speed"] and not settings.replay_speed:
        settings = settings.model_copy(update={"replay_speed": request["replay_speed"]})
    before = request["fixed"]
    changes = [
        f"{name} from {before[name]} to {value}"
        for name, value in fixed_settings(settings).items()
        if before.get(name, value) != value
    ]
    if changes:
        raise SettingsError(f"a change of {', '.join(changes)} needs a stop; {NEEDS_A_STOP}")
    # A supervisor of an earlier release does not name the ports that were added since.
    kept = {name: port for name, port in request["ports"].items() if name in OPTIONAL_PORTS}
    settings = settings.model_copy(update={"ports": settings.ports.model_copy(update=kept)})
    layout = prepare_platform_layout(settings, lambda _: None, parent_pid=parent_pid, running=request["running"])
    check_part_settings(layout.config)
    own = settings.model_dump(include={"ready_seconds", "stop_seconds", "disk_budget_gigabytes"})
    own |= settings.model_dump(include={"exchanges"}, exclude_unset=True)
    return {"layout": asdict(layout), "settings": own}


if __name__ == "__main__":
    try:
        answer = replan(json.load(sys.stdin), parent_pid=os.getppid())
    except RelayError as error:
        answer = {"refusal": str(error)}
    json.dump(answer, sys.stdout)
