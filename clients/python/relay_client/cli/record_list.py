"""``relay record list``: each recording, and how complete it is."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Container, Mapping, Sequence
from dataclasses import asdict, replace
from typing import Any

import click

from relay.errors import RelayError, RetryableError, StorageError
from relay.model.kinds.registry import KINDS, TICK
from relay.observability.footprint import keep_pandas_out
from relay_client.cli.data import percent
from relay_client.cli.options import connection_options, json_option, open_client
from relay_client.cli.record_text import (
    feed_limit_warnings,
    format_recorded_kinds,
    replace_unprintable,
    show_first_problems,
    show_problems,
)
from relay_client.client import Client
from relay_client.common.flow import run
from relay_client.recordings.grades import RecordingQuality
from relay_client.recordings.quality import read_qualities
from relay_client.values.recording import HoleState, HoleTotal, Recording

__all__ = ["command"]

_HOLES_SHOWN = 3
_KINDS_NAMED_MAX = 4
_ROWS_MAX = 50
"""A longer list has one row for all the markets of an asset."""
_UNREMARKABLE = {"markets": "1", "by": ""}
_Shares = Mapping[str, float | None]
_Row = Sequence[Recording]


@click.command("list")
@click.argument("tickers", metavar="[TICKER]...", nargs=-1)
@json_option
@connection_options
def command(tickers: Sequence[str], timeout: int | None, *, as_json: bool, **options: Any) -> None:
    """Show each recording, how complete it is, what is missing, its grade, and which of its feeds are waiting.

    Tickers, patterns or assets select recordings. Without any, a long list has one row for each asset.

    Each missing range is being fetched, is waiting for a source, or stays missing unless a source is added. Exit
    code 1 if a recording has stalled, and 4 if the tables cannot be read just now.
    """
    keep_pandas_out()
    with open_client(**options) as client:
        entries = client.recordings.list(ticker=tickers or None, timeout=timeout)
        is_long = len(entries) > _ROWS_MAX and not (tickers or as_json)
        singles = [entry for entry in entries if not (is_long and entry.asset)]
        assets = _markets_by_asset(entries) if is_long else []
        qualities, failure = _read_qualities(client, [[entry] for entry in singles], KINDS, timeout)
        of_assets: Sequence[RecordingQuality | None] = [None] * len(assets)
        if assets and failure is None:
            # Only the notice of late checks needs grades here.
            of_assets, failure = _read_qualities(client, assets, [TICK.name], timeout)
    if as_json:
        rows = [asdict(entry) | _quality_json(found) for entry, found in zip(entries, qualities, strict=True)]
        click.echo(json.dumps(rows, default=lambda moment: moment.isoformat().replace("+00:00", "Z")))
    elif entries:
        if singles:
            _print_recordings(singles, qualities)
        if assets:
            _print_assets(assets, of_assets)
        for warning in feed_limit_warnings(entries).values():
            click.echo(warning, err=True)
    elif tickers:
        click.echo("no recording matches")
    else:
        click.echo("nothing is recorded without a subscriber; start with: relay record add BTC/USDT.BINANCE")
    if failure is not None:
        raise failure
    raise SystemExit(int(any(entry.is_stalled for entry in entries)))


def _markets_by_asset(entries: Sequence[Recording]) -> list[list[Recording]]:
    rows: dict[str, list[Recording]] = {}
    for entry in entries:
        if entry.asset:
            rows.setdefault(entry.asset, []).append(entry)
    return [rows[asset] for asset in sorted(rows)]


def _combined(row: _Row) -> Recording:
    """Return the state of an asset's markets as that of one recording."""
    totals: dict[HoleState, HoleTotal] = {}
    for total in (total for entry in row for total in entry.hole_totals):
        before = totals.get(total.state, HoleTotal(total.state, 0, 0))
        totals[total.state] = HoleTotal(total.state, before.count + total.count, before.seconds + total.seconds)
    return replace(
        row[0],
        name=row[0].asset,
        tickers=tuple(ticker for entry in row for ticker in entry.tickers),
        problems=tuple(problem for entry in row for problem in entry.problems),
        problem_count=sum(entry.problem_count for entry in row),
        is_stalled=any(entry.is_stalled for entry in row),
        hole_totals=tuple(totals.values()),
        feeds_without_standby=sum(entry.feeds_without_standby for entry in row),
    )


def _quality_json(found: RecordingQuality | None) -> dict[str, object]:
    if found is None:
        return {"completeness": None, "grades": None, "check_notice": ""}
    grades = {kind: totals.shares() for kind, totals in found.grades.items()}
    return {"completeness": found.completeness, "grades": grades, "check_notice": found.check_notice}


def _read_qualities(
    client: Client, rows: Sequence[_Row], graded: Container[str], timeout: int | None
) -> tuple[Sequence[RecordingQuality | None], RelayError | None]:
    """Return each row's quality (None if unknown), and the error that stopped the reading, if any."""
    try:
        return run(read_qualities(client._context, rows, graded=graded, timeout_s=timeout)), None
    except (RetryableError, StorageError) as error:
        return [None] * len(rows), error


def _print_recordings(entries: Sequence[Recording], qualities: Sequence[RecordingQuality | None]) -> None:
    from rich import box
    from rich.table import Table

    from relay.observability.console import table_console

    rows = [_recording_cells(entry, found) for entry, found in zip(entries, qualities, strict=True)]
    # A column that says nothing would only take room from the others.
    names = [name for name in rows[0] if any(row[name] != _UNREMARKABLE.get(name) for row in rows)]
    table = Table(*names, box=box.SIMPLE_HEAD)
    for row in rows:
        table.add_row(*(row[name] for name in names))
    table_console().print(table)
    for entry, found in zip(entries, qualities, strict=True):
        _show_holes(entry)
        show_problems(entry)
        if found is not None and found.check_notice:
            click.echo(f"{entry.name}: {found.check_notice}", err=True)


def _recording_cells(entry: Recording, found: RecordingQuality | None) -> dict[str, str]:
    return {
        "recording": entry.name,
        "data": format_recorded_kinds(entry),
        "markets": str(len(entry.tickers)),
        "added": f"{entry.added_at:%Y-%m-%d %H:%M}",
        "by": "settings" if entry.is_from_settings else entry.user,
        "complete": _format_completeness(None if found is None else found.completeness, entry.unserved),
        "missing": entry.hole_summary,
        "state": _format_state(entry),
        "grade": _format_grades(found),
    }


def _print_assets(rows: Sequence[_Row], qualities: Sequence[RecordingQuality | None]) -> None:
    from rich import box
    from rich.table import Table

    from relay.observability.console import table_console

    assets = list(map(_combined, rows))
    table = Table("asset", "markets", "least complete", "missing", "state", box=box.SIMPLE_HEAD)
    for asset, found in zip(assets, qualities, strict=True):
        least = _format_least_complete(found)
        table.add_row(asset.name, str(len(asset.tickers)), least, asset.hole_summary, _format_state(asset))
    table_console().print(table)
    show_first_problems(assets)
    for asset, found in zip(assets, qualities, strict=True):
        if found is not None and found.check_notice:
            click.echo(f"{asset.name}: {found.check_notice}", err=True)
    click.echo(
        f"`relay record list {assets[0].name}` shows an asset's markets, with their kinds, grades and missing time"
    )


def _format_least_complete(found: RecordingQuality | None) -> str:
    if found is None:
        return "unknown"
    shares = [(share, name) for name, share in found.completeness.items() if share is not None]
    if not shares:
        return "too new"
    share, name = min(shares)
    return percent(share) if share >= 1 else f"{name} {percent(share)}"


def _format_state(entry: Recording) -> str:
    if entry.is_stalled:
        return "[red]stalled[/red]"
    if entry.problems:
        return "waiting"
    return "running, no standby" if entry.feeds_without_standby else "running"


def _format_completeness(share: _Shares | None, unserved: Sequence[str]) -> str:
    if share is None:
        return "unknown"
    parts = _name_exceptions({name: "too new" if one is None else percent(one) for name, one in share.items()})
    return ", ".join([*parts, *(f"{kind} not served" for kind in unserved)])


def _format_grades(found: RecordingQuality | None) -> str:
    if found is None:
        return "unknown"
    return ", ".join(f"{kind} {totals.headline}" for kind, totals in found.grades.items() if totals.headline)


def _name_exceptions(texts: Mapping[str, str]) -> list[str]:
    """Return each kind with its text. Of a long list, the kinds with the most common text are not named."""
    if len(texts) <= _KINDS_NAMED_MAX:
        return [f"{name} {text}" for name, text in texts.items()]
    [(usual, _)] = Counter(texts.values()).most_common(1)
    others = [f"{name} {text}" for name, text in texts.items() if text != usual]
    return [*others, f"{'the rest' if others else 'all'} {usual}"]


def _show_holes(entry: Recording) -> None:
    for total in entry.hole_totals:
        shown = [hole for hole in entry.holes if hole.state == total.state][:_HOLES_SHOWN]
        for hole in shown:
            click.echo(replace_unprintable(str(hole)))
        if total.count > len(shown):
            click.echo(f"{entry.name}: and {replace(total, count=total.count - len(shown))}; see list --json")
