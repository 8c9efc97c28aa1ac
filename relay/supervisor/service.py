"""The systemd unit that runs ``relay up`` for one data folder."""

from __future__ import annotations

import getpass
import json
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import TypeAdapter, ValidationError

from relay.config.known import read_tables
from relay.errors import SettingsError
from relay.supervisor.folder.data_folder import check_data_folder
from relay.supervisor.folder.environment_file import ENVIRONMENT_FILE, read_environment_file
from relay.supervisor.settings import UpSettings
from relay.tables.folder_source import FolderSource

__all__ = ["missing_variables_warning", "price_source_options", "unit_text"]

_STOP_MARGIN_S = 20


def price_source_options(
    settings: UpSettings, config: Path | None, given: Mapping[str, Any], *, is_simulated: bool
) -> tuple[str, ...]:
    """Return the extra ``relay up`` options that select the intended prices: ``--live``, or none.

    Args:
        given: the parsed options of ``relay up``.
        is_simulated: the user asks for the simulation.

    Raises:
        SettingsError: the unit would serve invented prices unasked, or not start on this folder.
    """
    folder = check_data_folder(settings.data_folder)
    held = FolderSource.read(folder).kind
    is_live = bool(given["live"]) or _is_true(_service_setting("live", folder, config))
    if is_simulated and (is_live or held == "live"):
        raise SettingsError(f"expected --simulated without --live, and on a folder without real prices, got {folder}")
    if is_live and held not in ("", "live"):
        raise SettingsError(f"expected a folder for real prices, but {folder} holds {held} data; pass another --data")
    if is_live or is_simulated or given["replay_file"] or _service_setting("replay_file", folder, config):
        return ()
    if held == "live":
        return ("--live",)
    raise SettingsError(
        f"expected --live or --simulated: this unit would record invented prices into {folder}. If you want that, add "
        "--simulated. For real prices: relay service --live --data FOLDER (a service gets no variables of your shell)"
    )


def _service_setting(name: str, folder: Path, config: Path | None) -> object:
    """Return a setting as the service will see it: from the environment file or settings file, not this shell."""
    variables = {key.upper(): value for key, value in (read_environment_file(folder) or {}).items()}
    table = {} if config is None else read_tables(config).get("up", {})
    return variables.get(f"RELAY_UP_{name.upper()}", table.get(name))


def _is_true(value: object) -> bool:
    try:
        return TypeAdapter(bool).validate_python(value)
    except ValidationError:
        return False


def unit_text(settings: UpSettings, config: Path | None, options: Sequence[str], *, is_user: bool) -> str:
    """Return the text of the systemd unit file.

    Args:
        options: additional options for ``relay up``.
        is_user: the unit is for ``systemctl --user``, so it must have no ``User=`` line.

    Raises:
        SettingsError: ``relay up`` would refuse the data folder, or a unit cannot name the current folder.
    """
    folder = check_data_folder(settings.data_folder)
    relay = str(Path(sys.executable).with_name("relay"))
    place = ["--data", str(folder), *(["--config", str(config.resolve())] if config else [])]
    lines = [
        "[Unit]",
        f"Description=Market Relay in {_escape_for_unit(str(folder))}",
        "Wants=network-online.target",
        "After=network-online.target time-sync.target",
        "",
        "[Service]",
        *([] if is_user else [f"User={getpass.getuser()}"]),
        f"WorkingDirectory={_escape_for_unit(str(Path.cwd()))}",
        "# Settings as RELAY_… variables, and JAVA_HOME if Java is not on the system's PATH.",
        f"EnvironmentFile=-{_escape_for_unit(str(folder / ENVIRONMENT_FILE))}",
        f"ExecStart={_quote_unit_command(relay, 'up', '--no-first-request', *place, *options)}",
        f"ExecReload={_quote_unit_command(relay, 'restart', *place)}",
        "# This also limits a reload, which takes as long as the handover of all books.",
        "TimeoutStartSec=infinity",
        "# Only the supervisor gets SIGTERM, so that it stops the parts in their order.",
        "KillMode=mixed",
        "# The supervisor starts a part again that the kernel has killed for memory.",
        "OOMPolicy=continue",
        f"TimeoutStopSec={settings.stop_seconds + _STOP_MARGIN_S}",
        "Restart=on-failure",
        "RestartSec=5",
        "# Wrong settings, or a taken port.",
        "RestartPreventExitStatus=2",
        "LimitNOFILE=65536",
        "",
        "[Install]",
        f"WantedBy={'default' if is_user else 'multi-user'}.target",
    ]
    return "\n".join(lines) + "\n"


def missing_variables_warning(settings: UpSettings, environment: Mapping[str, str]) -> str:
    """Return a warning if this shell has settings that the service will not get."""
    folder = settings.data_folder.resolve()
    in_file = read_environment_file(folder) or {}
    passed_on = ("RELAY_CONFIG", "RELAY_UP_DATA_FOLDER", "RELAY_CLIENT_")
    names = [
        name
        for name, value in sorted(environment.items())
        if name.startswith("RELAY_") and not name.startswith(passed_on) and in_file.get(name) != value
    ]
    if not names:
        return ""
    return (
        f"warning: the service does not get this shell's {', '.join(names)}; put them into {folder / ENVIRONMENT_FILE}"
    )


def _escape_for_unit(text: str) -> str:
    # A trailing backslash would continue the line in a unit file.
    if not text.isprintable() or text.endswith("\\"):
        raise SettingsError(f"expected a path that fits one line of a unit, got {text!r}; use another folder")
    return text.replace("%", "%%")


def _quote_unit_command(*words: str) -> str:
    """Quote as systemd.service(5) asks: C escapes in double quotes, with ``%`` and ``$`` doubled."""
    quoted = (word if _needs_no_quoting(word) else json.dumps(word, ensure_ascii=False) for word in words)
    return _escape_for_unit(" ".join(quoted)).replace("$", "$$")


def _needs_no_quoting(word: str) -> bool:
    return bool(word) and all(character.isalnum() or character in "-_./=:" for character in word)
