"""The systemd unit that runs ``relay up`` for one data folder."""

from __future__ import annotations

import getpass
import json
import sys
from collections.abc import Sequence
from pathlib import Path

from relay.supervisor.settings import UpSettings

__all__ = ["unit_text"]

_STOP_MARGIN_S = 20


def unit_text(settings: UpSettings, config: Path | None, options: Sequence[str], *, is_user: bool) -> str:
    """Return the unit.

    Args:
        options: further ones of ``relay up``.
        is_user: for the user's own service manager, which must not be told a user.
    """
    folder = settings.data_folder.resolve()
    relay = str(Path(sys.executable).with_name("relay"))
    place = ["--data", str(folder), *(["--config", str(config.resolve())] if config else [])]
    lines = [
        "[Unit]",
        f"Description=Market Relay in {_literal(str(folder))}",
        "Wants=network-online.target",
        "After=network-online.target time-sync.target",
        "",
        "[Service]",
        *([] if is_user else [f"User={getpass.getuser()}"]),
        f"WorkingDirectory={_literal(str(Path.cwd()))}",
        "# Settings as RELAY_… variables, and JAVA_HOME if Java is not on the system's PATH.",
        f"EnvironmentFile=-{_literal(str(folder / 'environment'))}",
        f"ExecStart={_command(relay, 'up', '--no-first-request', *place, *options)}",
        f"ExecReload={_command(relay, 'restart', *place)}",
        "# This also limits a reload, which takes as long as the handover of all books.",
        "TimeoutStartSec=infinity",
        "# Only the supervisor gets SIGTERM, so that it stops the parts in their order.",
        "KillMode=mixed",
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


def _literal(text: str) -> str:
    return text.replace("%", "%%")


def _command(*words: str) -> str:
    """Quote as systemd.service(5) asks: C escapes in double quotes, with ``%`` and ``$`` doubled."""
    quoted = (word if _is_plain(word) else json.dumps(word, ensure_ascii=False) for word in words)
    return _literal(" ".join(quoted)).replace("$", "$$")


def _is_plain(word: str) -> bool:
    return bool(word) and all(character.isalnum() or character in "-_./=:" for character in word)
