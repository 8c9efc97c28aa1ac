"""The web server as a supervised process."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Callable, Sequence
from importlib.util import find_spec
from pathlib import Path

from relay.supervisor.part import ProcessSpec
from relay.supervisor.planning.plan import RELAY
from relay.supervisor.settings import UpSettings

__all__ = ["web_part"]

_HOST = "127.0.0.1"


def web_part(
    settings: UpSettings,
    others: Sequence[ProcessSpec],
    config_file: Path,
    report: Callable[[str], None],
    *,
    parent_pid: int | None = None,
    port: int | None = None,
) -> ProcessSpec | None:
    """Return the web server's process, on a free port if its own is taken; None if disabled or not installed.

    Args:
        port: the port of the web server that is already running, if any.
    """
    if not settings.web:
        return None
    if not all(map(find_spec, ("relay_client", "fastapi", "uvicorn"))):
        report("no web page: the client's extra `web` is not installed")
        return None
    try:
        is_ours = settings.ports.web in settings.ports.model_dump(exclude={"web"}).values()
        port = port or _probe_port(0 if is_ours else settings.ports.web)
    except OSError:
        port = _probe_port(0)
        report(f"port {settings.ports.web} is taken, so the web page uses {port}; RELAY_UP_PORTS__WEB sets another")
    urls = {part.name: _status_url(part, settings.host) for part in others if part.ready_url or part.ready_port}
    environment = {
        **settings.sizing().environment(os.environ),
        "RELAY_CONFIG": str(config_file),
        "RELAY_WEB_STATUS_URLS": json.dumps(urls),
        "RELAY_WEB_DATA_FOLDER": str(settings.data_folder.resolve()),
        "RELAY_WEB_EXCHANGES": json.dumps(settings.exchanges),
    }
    if not settings.live:
        environment["RELAY_WEB_LABEL"] = (
            f"Simulated, except {settings.replay_ticker}" if settings.replay_file else "Simulated exchanges"
        )
    command = (*RELAY, "web", "--address", _HOST, "--port", str(port), "--parent-pid", str(parent_pid or os.getpid()))
    return ProcessSpec("web", command, ready_url=f"http://{_HOST}:{port}/health", environment=environment)


def _probe_port(port: int) -> int:
    with socket.create_server((_HOST, port)) as listener:
        return int(listener.getsockname()[1])


def _status_url(part: ProcessSpec, host: str) -> str:
    if not part.ready_url:
        return f"tcp://{host}:{part.ready_port}"
    base, _, path = part.ready_url.rpartition("/")
    return f"{base}/status" if path == "health" and base.count("/") == 2 else part.ready_url
