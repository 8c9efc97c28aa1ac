"""``relay fetches``: the running and waiting fetches."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

import click

from relay.access.redaction import escape_control_codes
from relay.errors import PeerError
from relay.model.periods import format_duration
from relay.protocol.fetches import series_words, short_id
from relay_client.cli.data import percent
from relay_client.cli.options import connection_options, json_option, open_client
from relay_client.common.flow import run
from relay_client.fetches.flows import backfills_including, cancel_listed, select_named
from relay_client.values.fetch import Fetch

__all__ = ["command"]

_SHOWN_MAX = 50


@click.group("fetches")
def command() -> None:
    """List or cancel what is being fetched from the exchanges.

    \b
    relay fetches list
    relay fetches cancel BTC/USDT.BINANCE
    """


@command.command("list")
@json_option
@connection_options
def list_(timeout: int | None, *, as_json: bool, **options: Any) -> None:
    """Show the running and waiting fetches, how far they have come, and what they wait for."""
    with open_client(**options) as client:
        fetches = client.fetches.list(timeout=timeout)
    if as_json:
        rows = [asdict(fetch) for fetch in fetches]
        click.echo(json.dumps(rows, default=lambda moment: moment.isoformat().replace("+00:00", "Z")))
    elif fetches:
        _print_fetches(fetches)
    else:
        click.echo("nothing is being fetched")


@command.command("cancel")
@click.argument("names", nargs=-1, required=True)
@connection_options
def cancel(names: Sequence[str], timeout: int | None, **options: Any) -> None:
    """Cancel fetches. NAMES are their ids, request ids, tickers, patterns or assets; '*' is all markets.

    What they have stored stays. A cancelled back-fill ends the --since of its kind, and the recording goes on.
    """
    with open_client(**options) as client:
        listed = client.fetches.list(timeout=timeout)
        named = {name: run(select_named(client._context, listed, name, timeout_s=timeout)) for name in names}
        chosen = [fetch for own in named.values() for fetch in own]
        cancelled, faults = run(cancel_listed(client._context, chosen, timeout_s=timeout), timeout)
    for fetch in cancelled:
        click.echo(f"cancelled the {fetch}")
    purposes = {fetch.purpose for fetch in cancelled if fetch.end}
    if "backfill" in purposes:
        click.echo("the recording goes on; `relay record add` with --since continues its back-fill")
    if purposes & {"repair", "update"}:
        click.echo("a recording asks for its missing time again after a day, a restart or `relay record add`")
    going_on = [fetch for fetch in listed if fetch not in chosen]
    for name in names:
        for fetch in backfills_including(going_on, name):
            advice = f"`relay fetches cancel {short_id(fetch.fetch_id)}` ends it for all its markets"
            click.echo(f"{name} is still being fetched by the back-fill of {fetch.name}; {advice}")
    if unknown := [name for name, own in named.items() if not own]:
        faults.append(f"no unfinished fetch is named {', '.join(unknown)}; `relay fetches list` shows them")
    if faults:
        raise PeerError("; ".join(faults))


def _print_fetches(fetches: Sequence[Fetch]) -> None:
    from rich import box
    from rich.table import Table
    from rich.text import Text

    from relay.observability.console import table_console

    table = Table("id", "market", "data", "from", "until", "purpose", "state", "done", "left", box=box.SIMPLE_HEAD)
    # The id is typed into the next command, so a narrow terminal must not cut it.
    table.columns[0].no_wrap = True
    shown = fetches[:_SHOWN_MAX]
    for fetch in shown:
        table.add_row(
            short_id(fetch.fetch_id),
            Text(fetch.name),
            series_words(fetch.kind, fetch.period_seconds),
            f"{fetch.start:%Y-%m-%d %H:%M}" if fetch.start else "",
            f"{fetch.end:%Y-%m-%d %H:%M}" if fetch.end else "",
            fetch.purpose,
            fetch.state,
            "unknown" if fetch.progress is None else percent(fetch.progress),
            "unknown" if fetch.seconds_left is None else format_duration(fetch.seconds_left),
        )
    table_console().print(table)
    for fetch in shown:
        if fetch.reason:
            click.echo(f"{short_id(fetch.fetch_id)}: {escape_control_codes(fetch.reason)}")
    if len(fetches) > len(shown):
        click.echo(f"and {len(fetches) - len(shown):,} more; see list --json")
