"""``relay eventlog``."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import click

from relay.errors import SettingsError

__all__ = ["command", "require_accelerator"]


def require_accelerator() -> None:
    """Raise :class:`SettingsError` unless the log's engine is installed."""
    try:
        import relay_accel.log  # noqa: F401
    except ImportError as error:
        raise SettingsError(
            f"the embedded event log needs the accelerator ({error}); install Rust 1.100 or later and run "
            "`make accelerator`, or use Kafka"
        ) from error


def _import_structlog_without_rich() -> None:
    """Import structlog without rich, which it would load for colored tracebacks at a quarter of the start time."""
    if "rich" not in sys.modules:
        sys.modules["rich"] = None  # type: ignore[assignment]
        try:
            import structlog  # noqa: F401
        finally:
            del sys.modules["rich"]


@click.command("eventlog")
@click.option("--data", "folder", type=click.Path(path_type=Path), help="The log's folder.  [default: .data/eventlog]")
@click.option("--host", help="Address to bind; beyond loopback it needs keys.  [default: 127.0.0.1]")
@click.option("--port", type=int, help="Kafka port of the first shard.  [default: 9092]")
@click.option("--status-port", type=int, help="Port of /health, /status and /metrics.  [default: 9106]")
@click.option("--shards", help="A count, all, a CPU range a..b, or numa:auto.  [default: one]")
@click.option("--io-backend", type=click.Choice(["syscalls", "io_uring"]), help="How files are synced.")
@click.option("--sync", type=click.Choice(["ack", "interval", "none"]), help="When to sync.  [default: ack]")
@click.option("--tls-port", type=int, help="Also serve Kafka's protocol over TLS.")
@click.option("--quic-port", type=int, help="Also serve Kafka's frames over QUIC.")
@click.option("--websocket-port", type=int, help="Also serve Kafka's frames over WebSocket.")
@click.option("--http-port", type=int, help="Also serve the HTTP API.")
@click.option("--pubsub-port", type=int, help="Also serve the five-frame publish/subscribe protocol.")
@click.option("--transport-host", help="Address that these five ports bind.  [default: 127.0.0.1]")
@click.option("--tls-certificate", type=click.Path(path_type=Path), help="PEM file; encrypts these five ports.")
@click.option("--tls-key", type=click.Path(path_type=Path), help="PEM file of the certificate's key.")
@click.option("--tls-self-signed", is_flag=True, default=None, help="Create the two files if neither exists.")
@click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [eventlog]).")
@click.option("--log-level", default="INFO", type=click.Choice(["DEBUG", "INFO", "WARNING", "ERROR"]))
@click.option("--parent-pid", type=int, help="Exit when this parent process has died.")
def command(*, config: Path | None, log_level: str, parent_pid: int | None, **overrides: Any) -> None:
    """Run a persistent log that Kafka clients can use, without a JVM.

    Exits with 0 on SIGTERM or Ctrl-C, 1 if the folder is in use or damaged, 2 for wrong settings or a taken port.
    """
    require_accelerator()
    _import_structlog_without_rich()
    from relay.config import load_settings
    from relay.logserver.process import run_log_server
    from relay.logserver.settings import EventLogSettings
    from relay.observability import configure_logging

    configure_logging(process="eventlog", level=log_level)
    run_log_server(load_settings(EventLogSettings, overrides=overrides, config_file=config), parent_pid=parent_pid)
