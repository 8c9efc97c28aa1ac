"""``relay record``: standing recordings."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import click

from relay.access.redaction import escape_control_codes
from relay.errors import PeerError, RelayError
from relay.model.assets import is_asset_name
from relay.model.contracts import matches_market
from relay_client.assets.recording import TOP_KINDS, choose_top
from relay_client.cli import record_list
from relay_client.cli.options import connection_options, note_simulation, open_client
from relay_client.cli.record_estimate import estimate_lines
from relay_client.cli.record_text import (
    feed_limit_warnings,
    format_kinds_of_markets,
    format_recorded_kinds,
    show_first_problems,
    show_problems,
)
from relay_client.client import Client
from relay_client.common.flow import run
from relay_client.recordings.assets import add_assets
from relay_client.recordings.flows import names_to_remove, preview
from relay_client.recordings.requests import send_removal, wanted_series
from relay_client.values.recording import Recording

__all__ = ["command"]

_START_S = 15
_POLL_S = 0.25
_POLL_S_PER_MARKET = 0.0003
"""The list of a whole exchange is polled less often, because each answer delays the start of its feeds."""
_LIST_S = 5
_AssetRecordings = Callable[[], list[Recording]]
_TOP = click.IntRange(1, 1_000)


@click.group("record")
def command() -> None:
    """Record markets while no client is connected.

    \b
    relay record add BTC/USDT.BINANCE
    relay record add '*/USDT.BINANCE' --bars 1m --since 2024-01-01
    relay record add --top 20 --since 30d
    """


command.add_command(record_list.command)


@command.command("add")
@click.argument("tickers", nargs=-1)
@click.option("--top", type=_TOP, metavar="N", help="Record the N assets with the most volume.")
@click.option(
    "--kind",
    "kinds",
    multiple=True,
    help="Data kinds, such as trades,quotes,books; may be repeated. [default: trades, unless --bars is given]",
)
@click.option("--bars", multiple=True, metavar="PERIODS", help="Keep these bars fetched: 1m, or 1m,1h,1d.")
@click.option(
    "--since",
    help="Also fetch the past of the kinds and bars named here, back to this time, or for a span such as 30d.",
)
@click.option("--standby", is_flag=True, help="Keep a second connection in another ingestor, which takes over.")
@click.option("--dry-run", is_flag=True, help="Only show the markets, their bytes a day and how long the disk lasts.")
@connection_options
def add(
    tickers: Sequence[str],
    kinds: Sequence[str],
    bars: Sequence[str],
    since: str | None,
    timeout: int | None,
    *,
    top: int | None = None,
    standby: bool,
    dry_run: bool,
    **options: Any,
) -> None:
    """Record TICKERS from now on. A pattern with * follows new listings; put it in quotes.

    Adding a name again extends its recording. Feeds without a free slot wait, and are listed. It estimates the
    bytes a day, from what is stored of these markets or from the exchange's count of trades.

    An asset, such as PEPE, stands for its spot markets and perpetuals in dollars on all served exchanges, and follows
    their new listings. Its default kinds are trades, quotes, derivative and liquidations; with --top, only derivative.
    It then also fetches funding and bars of 1h. --since adds open interest, and reaches back only for these three.
    """
    _check_names(tickers, top)
    assets = list(filter(is_asset_name, tickers))
    tickers = [name for name in tickers if name not in assets]
    asked: dict[str, Any] = {
        "kinds": _split_on_commas(kinds),
        "bars": _split_on_commas(bars),
        "since": since,
        "standby": standby,
    }
    with open_client(**options) as client:
        of_assets = partial(_add_assets, client, assets, top, asked, dry_run=dry_run, timeout=timeout)
        if dry_run:
            entries, before = _preview_recordings(client, tickers, of_assets, asked, timeout)
        else:
            entries, before = _add_recordings(client, tickers, of_assets, asked, timeout)
        for entry in entries:
            if "*" in entry.name:
                markets = "market" if len(entry.tickers) == 1 else "markets"
                click.echo(f"{entry.name} stands for {len(entry.tickers)} {markets} now")
            if "*" in entry.name and not any(":" in one.name for one in entries):
                exchange = entry.name.rpartition(".")[2]
                click.echo(f"only spot markets match; a pattern for contracts has a colon, as in '*:*.{exchange}'")
            if not entry.asset:
                show_problems(entry)
        show_first_problems([entry for entry in entries if entry.asset])
        for line in estimate_lines(client, entries, before):
            click.echo(line)
        if since and not dry_run:
            click.echo("`relay fetches list` shows how far the back-fill has come")
            click.echo("`relay record list` names any time that the exchange does not serve")
        note_simulation(client)


def _add_recordings(
    client: Client, tickers: Sequence[str], of_assets: _AssetRecordings, asked: Mapping[str, Any], timeout: int | None
) -> tuple[list[Recording], list[Recording]]:
    """Add recordings. Return them, and the recordings that existed before."""
    before: list[Recording] = []
    # Ignore errors: the list is needed only for the disk estimate, and add() below raises a clearer error.
    with suppress(RelayError):
        before = client.recordings.list(timeout=_LIST_S)
    names = {entry.name for entry in of_assets()}
    for ticker in tickers:
        added = client.recordings.add(ticker, **asked, timeout=timeout)
        names.add(added.name)
        click.echo(f"recording {added.name}: {format_recorded_kinds(added)}")
    return _wait_until_started(client, names, timeout), before


def _preview_recordings(
    client: Client, tickers: Sequence[str], of_assets: _AssetRecordings, asked: Mapping[str, Any], timeout: int | None
) -> tuple[list[Recording], list[Recording]]:
    """Return the recordings that would be added, and the present ones."""
    wanted = wanted_series(client._context, **asked)
    entries = [run(preview(client._context, ticker, wanted, timeout_s=timeout), timeout) for ticker in tickers]
    for entry in entries:
        click.echo(f"would record {entry.name}: {format_recorded_kinds(entry)}")
    entries += of_assets()
    before = client.recordings.list(timeout=timeout)
    exchanges = {ticker.rpartition(".")[2] for entry in entries for ticker in entry.tickers}
    for exchange, warning in feed_limit_warnings([*before, *entries]).items():
        if exchange in exchanges:
            click.echo(warning, err=True)
    return entries, before


def _add_assets(
    client: Client,
    assets: Sequence[str],
    top: int | None,
    asked: Mapping[str, Any],
    *,
    dry_run: bool,
    timeout: int | None,
) -> list[Recording]:
    """Record assets, print a line for each, and return the recordings of their markets."""
    if not assets and top is None:
        return []
    wanted = wanted_series(client._context, **asked)
    added = run(add_assets(client._context, assets, wanted, top=top, dry_run=dry_run, timeout_s=timeout))
    verb = "would record" if dry_run else "recording"
    for asset, entries in added.by_asset.items():
        exchanges = sorted({entry.name.rpartition(".")[2] for entry in entries})
        count = "1 market" if len(entries) == 1 else f"{len(entries)} markets"
        click.echo(f"{verb} {asset}: {format_kinds_of_markets(entries)} of {count} on {', '.join(exchanges)}")
    if added.shortfall:
        click.echo(added.shortfall)
    for notice in added.notices:
        click.echo(escape_control_codes(notice), err=True)
    return [entry for entries in added.by_asset.values() for entry in entries]


@command.command("remove")
@click.argument("tickers", nargs=-1)
@click.option("--top", type=_TOP, metavar="N", help="Stop the N assets that have the most volume now.")
@connection_options
def remove(tickers: Sequence[str], timeout: int | None, *, top: int | None, **options: Any) -> None:
    """Stop the recordings of TICKERS, patterns or assets.

    A pattern stands for the recording that was added under it, or else for all whose names it matches; '*' is all.
    A market that is removed from an asset stays removed, until the asset is added again.

    Fetches that nobody else wants are cancelled. The stored data is kept.
    """
    _check_names(tickers, top)
    with open_client(**options) as client:
        context = client._context
        largest = [] if top is None else list(run(choose_top(context, top, TOP_KINDS, timeout)).kinds)
        named = run(names_to_remove(context, [*tickers, *largest], timeout_s=timeout))
        for name in tickers:
            if len(named[name]) > 1:
                click.echo(f"{name} stands for {len(named[name]):,} recordings")
        stopped = set()
        for name in dict.fromkeys(one for own in named.values() for one in own):
            if run(send_removal(context, name, timeout)):
                stopped.add(name)
                click.echo(f"stopped recording {name}")
        _name_watching_triggers(client, stopped)
    if unknown := [name for name in tickers if stopped.isdisjoint(named[name])]:
        raise PeerError(f"no recording is named {', '.join(unknown)}; `relay record list` shows the names")
    if not stopped:
        raise PeerError(f"none of the {top} largest assets is recorded; `relay record list` shows what is")


def _name_watching_triggers(client: Client, names: set[str]) -> None:
    """A trigger keeps its markets' feeds running, so their rows would still be stored, also after a deletion."""
    if not names:
        return
    try:
        triggers = client.triggers.list(timeout=_LIST_S)
    except RelayError as error:
        # The removal has succeeded, so this is no failure of the command.
        click.echo(
            f"warning: the triggers could not be listed ({error.code}). If one watches a removed market, its rows "
            "are still stored; `relay triggers list` shows them",
            err=True,
        )
        return
    for trigger in triggers:
        if watched := [one for one in trigger.tickers if any(matches_market(one, name) for name in names)]:
            click.echo(
                f"warning: a trigger watches {', '.join(watched)}, so rows are still stored; "
                f"`relay triggers cancel {trigger.trigger_id}` ends that",
                err=True,
            )


def _check_names(tickers: Sequence[str], top: int | None) -> None:
    if not tickers and top is None:
        raise click.UsageError("expected a ticker, a pattern, an asset or --top")


def _wait_until_started(client: Client, names: set[str], timeout: int | None) -> list[Recording]:
    """Wait briefly for the named recordings to get their slots, so that only lasting problems are reported.

    Return the recordings.
    """
    deadline_s = time.monotonic() + _START_S
    warned = set()
    while True:
        listed = client.recordings.list(timeout=timeout)
        entries = [entry for entry in listed if entry.name in names]
        added = {ticker.rpartition(".")[2] for entry in entries for ticker in entry.tickers}
        for exchange, warning in feed_limit_warnings(listed).items():
            if exchange in added and exchange not in warned:
                warned.add(exchange)
                click.echo(warning, err=True)
        if time.monotonic() > deadline_s or not any(entry.problems or entry.feeds_without_standby for entry in entries):
            return entries
        time.sleep(max(_POLL_S, sum(len(entry.tickers) for entry in entries) * _POLL_S_PER_MARKET))


def _split_on_commas(values: Sequence[str]) -> list[str]:
    return [part.strip() for value in values for part in value.split(",")]
