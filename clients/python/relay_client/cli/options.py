"""Options that the client's commands share, and the connection that they make."""

from __future__ import annotations

import sys
import threading
import weakref
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import click

from relay.errors import SettingsError
from relay.protocol.codes import ErrorCode
from relay_client.client import Client
from relay_client.common.flow import run
from relay_client.market_flows import has_simulated_rows

__all__ = [
    "check_range",
    "connection_options",
    "grade_option",
    "json_option",
    "note_simulation",
    "open_client",
    "range_options",
]

_WAITING_NOTICE_S = 2.0
_TIMEOUT_HELP = "Timeout. [default: 30 for the relay to answer, 900 for bars; see the client's settings]"


def connection_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options for the relay's address."""
    options = (
        click.option("--host", help="Host of the relay. [default: RELAY_CLIENT_HOST, the file, 127.0.0.1]"),
        click.option("--request-port", type=click.IntRange(1, 65_535), help="[default: 5559]"),
        click.option("--subscribe-port", type=click.IntRange(1, 65_535), help="[default: 5558]"),
        click.option("--config", type=click.Path(path_type=Path), help="Settings file (TOML, table [client])."),
        click.option("--timeout", type=click.IntRange(1, 86_400), metavar="SECONDS", help=_TIMEOUT_HELP),
    )
    for option in reversed(options):
        command = option(command)
    return command


def range_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options that select bars."""
    times = "ISO 8601 with Z or an offset; a date alone is midnight UTC"
    options = (
        click.argument("ticker", metavar="TICKER...", nargs=-1, required=True),
        click.option("--start", help=f"First bar start: {times}."),
        click.option("--end", help="Only bars that start before this time. [default: now]"),
        click.option("--last", metavar="SPAN", help="Instead of --start: 15m, 1h, 7d before the end."),
        click.option("--period", default="1m", show_default=True, help="1m, 4h, 1d, 1w or whole seconds."),
        click.option("--limit", type=click.IntRange(1), help="Only the first N bars from the start."),
    )
    for option in reversed(options):
        command = option(command)
    return command


def check_range(start: str | None, last: str | None) -> None:
    """Check ``--start`` and ``--last`` here, because the SDK's error would name its Python arguments instead.

    Raises:
        SettingsError: INVALID_RANGE, unless exactly one of them is given.
    """
    if (start is None) == (last is None):
        given = "neither" if start is None else "both; leave one out"
        raise SettingsError(
            f"expected either --start or --last (such as --last 1h), got {given}", code=ErrorCode.INVALID_RANGE
        )


grade_option = click.option(
    "--grade",
    type=click.Choice(["received", "checked", "proved"]),
    default="received",
    show_default=True,
    help="Report stored time below this grade as missing. No row is left out.",
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON, with exact numbers as strings.")


def open_client(
    *, host: str | None, request_port: int | None, subscribe_port: int | None, config: Path | None
) -> Client:
    """Return a client that is configured by the command line, the environment and the settings file.

    On a terminal, a notice appears if the relay is slow to answer.
    """
    client = Client(host, request_port=request_port, subscribe_port=subscribe_port, config_file=config)
    if sys.stderr.isatty():
        timer = threading.Timer(_WAITING_NOTICE_S, _print_waiting, [weakref.ref(client)])
        timer.daemon = True
        timer.start()
    return client


def note_simulation(client: Client, stored: Iterable[str] | None = None) -> None:
    """Print a notice on standard error if the relay's prices are simulated.

    Args:
        stored: the tickers whose stored rows the command shows. Those with imported, real prices are named as
            exceptions. It is iterated only on a simulated platform.
    """
    if not (info := client.probe()).is_simulated:
        return
    real = [info.recorded_ticker] if info.recorded_ticker else []
    if tickers := sorted(set(stored or ())):
        real = [one for one in tickers if not run(has_simulated_rows(client._context, one, None))]
    if not tickers or real != tickers:
        exception = f", except {', '.join(real)}" if real else ""
        click.echo(f"prices are simulated{exception}", err=True)


def _print_waiting(client_ref: Callable[[], Client | None]) -> None:
    """Print that the relay has not answered yet, unless it has or the client is gone."""
    client = client_ref()
    if client is not None and not client.counters().get("barrier_passed"):
        click.echo("waiting for the relay (does it run? relay status; another address: --host)", err=True)
