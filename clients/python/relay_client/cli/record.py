"""``relay record``: standing recordings."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial
from typing import Any

import click

from relay.errors import PeerError, RelayError, RetryableError, StorageError
from relay.model.feed_limits import RecordedFeeds, limit_warnings
from relay.model.kinds.registry import kind_word
from relay.model.periods import format_period
from relay.protocol.recordings import BARS
from relay_client.assets.recording import is_asset_name
from relay_client.cli.data import percent
from relay_client.cli.options import connection_options, json_option, note_simulation, open_client
from relay_client.cli.record_assets import add_assets, recorded_tickers
from relay_client.cli.record_estimate import estimate_lines
from relay_client.client import Client
from relay_client.common.flow import run
from relay_client.recordings.flows import preview, quality
from relay_client.recordings.grades import RecordingQuality
from relay_client.values.recording import Recording

__all__ = ["command"]

_START_S = 15
_POLL_S = 0.25
_POLL_S_PER_MARKET = 0.0003
"""The list of a whole exchange is polled less often, because each answer delays the start of its feeds."""
_LIST_S = 5
_PROBLEMS_SHOWN = 5
_HOLES_SHOWN = 3
_AssetRecordings = Callable[[], list[Recording]]
_Shares = Mapping[str, float | None]


@click.group("record")
def command() -> None:
    """Record markets while no client is connected.

    \b
    relay record add BTC/USDT.BINANCE
    relay record add '*/USDT.BINANCE' --bars 1m --since 2024-01-01
    """


@command.command("add")
@click.argument("tickers", nargs=-1)
@click.option("--top", type=click.IntRange(1, 1_000), metavar="N", help="Record the N assets with the most volume.")
@click.option(
    "--kind",
    "kinds",
    multiple=True,
    help="Data kinds, such as trades,quotes,books; may be repeated. [default: trades, unless --bars is given]",
)
@click.option("--bars", multiple=True, metavar="PERIODS", help="Keep these bars fetched: 1m, or 1m,1h,1d.")
@click.option("--since", help="Also fetch the past of the kinds and bars named here, back to this date or time.")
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

    An asset, such as PEPE, stands for its present spot markets and perpetuals in dollars on all served exchanges.
    Its default kinds are trades, quotes, derivative and liquidations; with --top, only derivative.
    """
    if not tickers and top is None:
        raise click.UsageError("expected a ticker, a pattern, an asset or --top")
    assets = list(filter(is_asset_name, tickers))
    tickers = [name for name in tickers if name not in assets]
    asked: dict[str, Any] = {
        "kinds": _split_on_commas(kinds),
        "bars": _split_on_commas(bars),
        "since": since,
        "standby": standby,
    }
    with open_client(**options) as client:
        of_assets = partial(add_assets, client, assets, top, asked, timeout=timeout, dry_run=dry_run)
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
            _show_problems(entry)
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
        click.echo(f"recording {added.name}: {_format_recorded_kinds(added)}")
    return _wait_until_started(client, names, timeout), before


def _preview_recordings(
    client: Client, tickers: Sequence[str], of_assets: _AssetRecordings, asked: Mapping[str, Any], timeout: int | None
) -> tuple[list[Recording], list[Recording]]:
    """Return the recordings that would be added, and the present ones."""
    entries = [run(preview(client._context, ticker, **asked, timeout_s=timeout), timeout) for ticker in tickers]
    for entry in entries:
        click.echo(f"would record {entry.name}: {_format_recorded_kinds(entry)}")
    entries += of_assets()
    before = client.recordings.list(timeout=timeout)
    exchanges = {ticker.rpartition(".")[2] for entry in entries for ticker in entry.tickers}
    for exchange, warning in _limit_warnings([*before, *entries]).items():
        if exchange in exchanges:
            click.echo(warning, err=True)
    return entries, before


@command.command("remove")
@click.argument("tickers", nargs=-1, required=True)
@connection_options
def remove(tickers: Sequence[str], timeout: int | None, **options: Any) -> None:
    """Stop the recordings that were added as TICKERS, or those of an asset's single markets.

    Fetches that nobody else wants are cancelled. The stored data is kept.
    """
    with open_client(**options) as client:
        unknown = []
        for name in tickers:
            named = recorded_tickers(client, name, timeout) if is_asset_name(name) else [name]
            stopped = [ticker for ticker in named if client.recordings.remove(ticker, timeout=timeout)]
            for ticker in stopped:
                click.echo(f"stopped recording {ticker}")
            if not stopped:
                unknown.append(name)
    if unknown:
        raise PeerError(f"no recording is named {', '.join(unknown)}; `relay record list` shows the names")


@command.command("list")
@json_option
@connection_options
def list_(timeout: int | None, *, as_json: bool, **options: Any) -> None:
    """Show each recording, how complete it is, what is missing, its grade, and which of its feeds are waiting.

    Each missing range is being fetched, is waiting for a source, or stays missing unless a source is added. Exit
    code 1 if a recording has stalled, and 4 if the tables cannot be read just now.
    """
    with open_client(**options) as client:
        entries = client.recordings.list(timeout=timeout)
        qualities, failure = _read_qualities(client, entries, timeout)
    if as_json:
        rows = [asdict(entry) | _quality_json(found) for entry, found in zip(entries, qualities, strict=True)]
        click.echo(json.dumps(rows, default=lambda moment: moment.isoformat().replace("+00:00", "Z")))
    elif entries:
        _print_recordings(entries, qualities)
    else:
        click.echo("nothing is recorded without a subscriber; start with: relay record add BTC/USDT.BINANCE")
    if failure is not None:
        raise failure
    raise SystemExit(int(any(entry.is_stalled for entry in entries)))


def _quality_json(found: RecordingQuality | None) -> dict[str, object]:
    if found is None:
        return {"completeness": None, "grades": None, "check_notice": ""}
    grades = {kind: totals.shares() for kind, totals in found.grades.items()}
    return {"completeness": found.completeness, "grades": grades, "check_notice": found.check_notice}


def _read_qualities(
    client: Client, entries: Sequence[Recording], timeout: int | None
) -> tuple[list[RecordingQuality | None], RelayError | None]:
    """Return each recording's quality (None if unknown), and the error that stopped the reading, if any."""
    qualities: list[RecordingQuality | None] = [None] * len(entries)
    try:
        for index, entry in enumerate(entries):
            qualities[index] = run(quality(client._context, entry, timeout_s=timeout), timeout)
    except (RetryableError, StorageError) as error:
        return qualities, error
    return qualities, None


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
        for exchange, warning in _limit_warnings(listed).items():
            if exchange in added and exchange not in warned:
                warned.add(exchange)
                click.echo(warning, err=True)
        if time.monotonic() > deadline_s or not any(entry.problems or entry.feeds_without_standby for entry in entries):
            return entries
        time.sleep(max(_POLL_S, sum(len(entry.tickers) for entry in entries) * _POLL_S_PER_MARKET))


def _limit_warnings(entries: Sequence[Recording]) -> dict[str, str]:
    return limit_warnings(RecordedFeeds(entry.tickers, entry.kinds, entry.standby) for entry in entries)


def _print_recordings(entries: Sequence[Recording], qualities: Sequence[RecordingQuality | None]) -> None:
    from rich import box
    from rich.table import Table

    from relay.observability.console import table_console

    table = Table("recording", "data", "markets", "added", "by", "complete", "missing", "state", box=box.SIMPLE_HEAD)
    table.add_column("grade")
    for entry, found in zip(entries, qualities, strict=True):
        table.add_row(
            entry.name,
            _format_recorded_kinds(entry),
            str(len(entry.tickers)),
            f"{entry.added_at:%Y-%m-%d %H:%M}",
            "settings" if entry.is_from_settings else entry.user,
            _format_completeness(None if found is None else found.completeness),
            entry.hole_summary,
            _format_state(entry),
            _format_grades(found),
        )
    table_console().print(table)
    for entry, found in zip(entries, qualities, strict=True):
        _show_holes(entry)
        _show_problems(entry)
        if found is not None and found.check_notice:
            click.echo(f"{entry.name}: {found.check_notice}", err=True)
    for warning in _limit_warnings(entries).values():
        click.echo(warning, err=True)


def _format_state(entry: Recording) -> str:
    if entry.is_stalled:
        return "[red]stalled[/red]"
    if entry.problems:
        return "waiting"
    return "running, no standby" if entry.feeds_without_standby else "running"


def _format_completeness(share: _Shares | None) -> str:
    if share is None:
        return "unknown"
    return ", ".join(f"{name} {'too new' if one is None else percent(one)}" for name, one in share.items())


def _format_grades(found: RecordingQuality | None) -> str:
    if found is None:
        return "unknown"
    return ", ".join(f"{kind} {totals.headline}" for kind, totals in found.grades.items() if totals.headline)


def _show_holes(entry: Recording) -> None:
    for total in entry.hole_totals:
        shown = [hole for hole in entry.holes if hole.state == total.state][:_HOLES_SHOWN]
        for hole in shown:
            click.echo(_replace_unprintable(str(hole)))
        if total.count > len(shown):
            click.echo(f"{entry.name}: and {replace(total, count=total.count - len(shown))}; see list --json")


def _replace_unprintable(text: str) -> str:
    return "".join(one if one.isprintable() else " " for one in text)


def _show_problems(entry: Recording) -> None:
    for problem in entry.problems[:_PROBLEMS_SHOWN]:
        what = f"bars of {format_period(problem.period_seconds)}" if problem.period_seconds else kind_word(problem.kind)
        reason = _replace_unprintable(problem.reason)
        click.echo(f"{problem.ticker or entry.name} {what}".rstrip() + f": {reason}", err=True)
    if entry.problem_count > _PROBLEMS_SHOWN:
        click.echo(f"{entry.name}: {entry.problem_count - _PROBLEMS_SHOWN} more wait; see list --json", err=True)
    if entry.standby_notice:
        click.echo(f"{entry.name}: {entry.standby_notice}", err=True)


def _format_recorded_kinds(entry: Recording) -> str:
    standby = ", with a standby" if entry.standby else ""
    if entry.starts:
        named = [(kind, entry.since_of(kind)) for kind in entry.kinds]
        named += [(f"bars of {format_period(period)}", entry.since_of(BARS, period)) for period in entry.periods]
        return "; ".join(f"{name} (since {since:%Y-%m-%d %H:%M})" if since else name for name, since in named) + standby
    bars = f"bars of {', '.join(map(format_period, entry.periods))}" if entry.periods else ""
    start = f" since {entry.since:%Y-%m-%d %H:%M}" if entry.since else ""
    return "; ".join(filter(None, (*entry.kinds, bars))) + start + standby


def _split_on_commas(values: Sequence[str]) -> list[str]:
    return [part.strip() for value in values for part in value.split(",")]
