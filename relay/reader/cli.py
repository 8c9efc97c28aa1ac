"""``relay reader``."""

from __future__ import annotations

from pathlib import Path

import click

__all__ = ["command"]


@click.command("reader")
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [reader]).")
@click.option("--parent-pid", type=int, help="Exit when this parent process has died.")
def command(config: Path | None, parent_pid: int | None) -> None:
    """Serve the tables to clients as Arrow.

    Clients then need no storage credentials. It binds ROUTER 5562 and has no state; list it in the gateway's `readers`.
    """
    from relay.config import load_settings
    from relay.observability import configure_logging
    from relay.reader.process import run_reader
    from relay.reader.settings import ReaderSettings

    settings = load_settings(ReaderSettings, config_file=config)
    configure_logging(process="reader", level=settings.log_level)
    run_reader(settings, parent_pid=parent_pid)
