"""``relay notify`` as a supervised process."""

from __future__ import annotations

import os
import socket
from pathlib import Path

from relay.access.folder import KeysFolder
from relay.supervisor.part import ProcessSpec
from relay.supervisor.planning.plan import RELAY
from relay.supervisor.settings import UpSettings

__all__ = ["notify_part"]

_HOST = "127.0.0.1"


def notify_part(
    settings: UpSettings, keys: KeysFolder | None, config_file: Path, *, parent_pid: int | None = None
) -> ProcessSpec | None:
    """Return the notifier's process, or None without URLs. The URLs are secrets, so only its environment has them."""
    urls = settings.notify_urls.get_secret_value()
    if not urls.strip():
        return None
    with socket.create_server((_HOST, 0)) as listener:
        port = listener.getsockname()[1]
    environment = {
        "RELAY_CONFIG": str(config_file),
        "RELAY_NOTIFY_URLS": urls,
        "RELAY_NOTIFY_DATA_FOLDER": str(settings.data_folder.resolve()),
        "RELAY_NOTIFY_STATUS_PORT": str(port),
    }
    if settings.notify_daily:
        environment["RELAY_NOTIFY_DAILY"] = "true"
    if keys is not None:
        environment["RELAY_NOTIFY_KEYS_FOLDER"] = str(keys.path)
    if settings.notify_key is not None:
        environment["RELAY_NOTIFY_KEY"] = str(settings.notify_key.resolve())
    command = (*RELAY, "notify", "--parent-pid", str(parent_pid or os.getpid()))
    return ProcessSpec("notify", command, ready_url=f"http://{_HOST}:{port}/health", environment=environment)
