"""``relay web``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from relay.config import load_settings
from relay.observability import configure_logging
from relay_client.common.extras import import_optional
from relay_client.web.settings import WebSettings

__all__ = ["command"]


@click.command("web")
@click.option("--address", help="Address to bind.  [default: 127.0.0.1]")
@click.option("--port", type=int, help="Port to bind.  [default: 5500]")
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, tables [web] and [client]).")
@click.option("--parent-pid", type=int, help="Exit when this parent process has died.")
def command(config: Path | None, parent_pid: int | None, **overrides: Any) -> None:
    """Serve the web page and its HTTP and WebSocket API.

    Exit codes: 0 stopped, 2 wrong settings or a taken port.
    """
    settings = load_settings(WebSettings, overrides=overrides, config_file=config)
    for name in ("fastapi", "uvicorn", "websockets", "httpx"):
        import_optional(name, "web")
    from relay_client.web.server import serve

    configure_logging(process="web", level="INFO")
    serve(settings, config_file=config, parent_pid=parent_pid)
