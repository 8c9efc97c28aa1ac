"""``relay data``: what is stored."""

from __future__ import annotations

import json
import math
from collections import Counter, defaultdict
from typing import Any

import click

from relay.cli.suggestions import SuggestingGroup
from relay.errors import RelayError
from relay.model.graded_time import GradeTotals
from relay.model.kinds.registry import LATE_KINDS
from relay.model.periods import DAY_NS, format_period
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.plugins import entry_points_of
from relay.tables.port import StoredSeries, holes_of
from relay_client.cli.data_assets import command as assets
from relay_client.cli.data_fetch import command as fetch
from relay_client.cli.options import connection_options, json_option, open_client
from relay_client.cli.output import ranges_json
from relay_client.client import Client
from relay_client.common.flow import run
from relay_client.common.times import from_ns
from relay_client.stored.inventory import read_series
from relay_client.stored.lives import cover_holes_after_market_end
from relay_client.stored.verdicts import read_verdict_summaries
from relay_client.ticker_lists import expand_assets

__all__ = ["command", "percent"]

_SOURCES_SHOWN = 3
_TICKERS_SHOWN = 3
_Verdicts = defaultdict[tuple[str, str], dict[int, str]]
"""By ticker and kind, the verdict on each day."""
_GROUP = "relay.data_commands"


class _DataGroup(SuggestingGroup):
    """The ``relay data`` group, which also lists the subcommands of installed server packages."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted([*super().list_commands(ctx), *entry_points_of(_GROUP).names])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        added = (point.load() for point in entry_points_of(_GROUP).select(name=cmd_name))
        return super().get_command(ctx, cmd_name) or next(added, None)


@click.group("data", cls=_DataGroup)
def command() -> None:
    """List, fetch or delete stored data."""


command.add_command(fetch)
command.add_command(assets)


@command.command("list")
@click.argument("names", metavar="[TICKER]...", nargs=-1)
@click.option("--kind", help="Only this data kind, such as tick, or ohlc for bars.")
@click.option("--since", help="Only data from this time on, or of a span such as 30d; faster on a large archive.")
@json_option
@connection_options
def list_(
    names: tuple[str, ...], kind: str | None, since: str | None, timeout: int | None, *, as_json: bool, **options: Any
) -> None:
    """Show range, rows, size, completeness, sources, verdicts and grade of what is stored.

    TICKER may be a pattern with * or an asset. Provisional bars, and complete bars built from live ticks, count as
    stored. --json lists the missing ranges, the share of each grade, and the rows and ranges of each source.
    """
    with open_client(**options) as client:
        tickers = run(expand_assets(client._context, names or "*", timeout_s=timeout), timeout)
        reading = read_series(client._context, tickers, kind=kind, since=since, with_grades=True, timeout_s=timeout)
        found = run(reading, timeout)
        found = run(cover_holes_after_market_end(client._context, found), timeout)
        verdicts = _read_verdicts(client, tickers, found, timeout)
        notes = [] if as_json else _late_state_notes(client, tickers, found, since, timeout)
    if as_json:
        click.echo(json.dumps([_as_json(one, verdicts[one.ticker, one.kind]) for one in found]))
    elif found:
        _print_inventory(found, verdicts)
        for note in notes:
            click.echo(note)
    else:
        click.echo("nothing is stored" if (tickers, kind, since) == (["*"], None, None) else "nothing stored matches")


def percent(share: float) -> str:
    """Return a share rounded down, so that only what is complete shows as 100 %."""
    return "100 %" if share >= 1 else f"{min(math.floor(share * 10_000), 9_999) / 100:.2f} %"


def _read_verdicts(client: Client, tickers: list[str], found: list[StoredSeries], timeout: int | None) -> _Verdicts:
    spans = {(one.ticker, one.kind): one.span for one in found}
    verdicts: _Verdicts = defaultdict(dict)
    if not found:
        return verdicts
    within = Range(min(one.start_ns for one in spans.values()), max(one.end_ns for one in spans.values()) + 1)
    try:
        reads = (read_verdict_summaries(client._context, one, within, timeout_s=timeout) for one in tickers)
        tables = [run(read, timeout) for read in reads]
    except RelayError as error:
        click.echo(f"the verdicts are left out: {error}", err=True)
        return verdicts
    columns = (
        [cell for rows in tables for cell in rows[name].to_pylist()]
        for name in ("ticker", "kind", "start_ns", "verdict")
    )
    for ticker, kind, start_ns, verdict in zip(*columns, strict=True):
        # The rows of a verified day may have been deleted since.
        span = spans.get((ticker, kind))
        if span is not None and span.start_ns - DAY_NS < start_ns < span.end_ns:
            verdicts[ticker, kind][start_ns] = verdict
    return verdicts


def _verdict_counts_text(days: dict[int, str]) -> str:
    counts = Counter(days.values())
    return ", ".join(f"{name} {counts[name]:,}" for name in ("differs", "agrees", "unchecked") if counts[name])


def _as_json(one: StoredSeries, days: dict[int, str]) -> dict[str, object]:
    return {
        "ticker": one.ticker,
        "kind": one.kind,
        "period_seconds": one.period_seconds,
        "start": format_ns(one.span.start_ns),
        "end": format_ns(one.span.end_ns),
        "rows": one.rows,
        "size_bytes": one.size_bytes,
        "completeness": one.completeness,
        "missing": ranges_json(tuple(one.missing)),
        "incomplete": ranges_json(tuple(one.incomplete)),
        "sources": [
            {"name": own.name, "rows": own.rows, "ranges": ranges_json(tuple(own.ranges))} for own in one.sources
        ],
        "verdicts": {format_ns(start_ns)[:10]: verdict for start_ns, verdict in sorted(days.items())},
        "grades": one.grades.shares(),
    }


def _sources(one: StoredSeries) -> str:
    """Return the names of the sources with most rows. File names are escaped, as they may hold control characters."""
    names = [source.name for source in sorted(one.sources, key=lambda source: -source.rows)]
    shown = [name if name.isprintable() else ascii(name) for name in names[:_SOURCES_SHOWN]]
    if len(names) > len(shown):
        shown.append(f"{len(names) - len(shown)} more")
    return ", ".join(shown)


def _print_inventory(found: list[StoredSeries], verdicts: _Verdicts) -> None:
    from rich import box
    from rich.filesize import decimal
    from rich.table import Column, Table
    from rich.text import Text

    from relay.observability.console import table_console

    numbers = (Column(title, justify="right") for title in ("rows", "size", "complete", "missing"))
    table = Table("ticker", "data", "from (UTC)", "to", *numbers, "sources", box=box.SIMPLE_HEAD)
    has_verdicts = any(verdicts.values())
    if has_verdicts:
        table.add_column("verified days")
    table.add_column("grade", justify="right")
    for one in found:
        table.add_row(
            one.ticker,
            f"{one.kind}:{format_period(one.period_seconds)}" if one.period_seconds else one.kind,
            f"{from_ns(one.span.start_ns):%Y-%m-%d %H:%M}",
            f"{from_ns(one.span.end_ns):%Y-%m-%d %H:%M}",
            f"{one.rows:,}",
            decimal(one.size_bytes),
            percent(one.completeness),
            str(len(holes_of(one))),
            Text(_sources(one)),
            *([_verdict_counts_text(verdicts[one.ticker, one.kind])] if has_verdicts else []),
            GradeTotals.of([one.grades]).headline,
        )
    table_console().print(table)
    if any(one.period_seconds and one.missing for one in found):
        click.echo("A bar seen only in part, such as a recording's first, is missing. `relay history` fetches it.")
    if incomplete := [one.ticker for one in found if one.incomplete]:
        click.echo(
            f"In missing time of {_some(incomplete)}, the book has its rows but no known best level: the price has "
            "left the snapshot's range. --json lists that time as `incomplete`."
        )


def _some(tickers: list[str]) -> str:
    shown = ", ".join(tickers[:_TICKERS_SHOWN])
    return shown if len(tickers) <= _TICKERS_SHOWN else f"{shown} and {len(tickers) - _TICKERS_SHOWN} more"


def _late_state_notes(
    client: Client, tickers: list[str], found: list[StoredSeries], since: str | None, timeout: int | None
) -> list[str]:
    """Return a note for each kind of late states that series with missing time have."""
    notes = []
    for late in LATE_KINDS.values():
        holed = {one.ticker for one in found if one.kind == late.feed and holes_of(one)}
        if not holed:
            continue
        stored = run(read_series(client._context, tickers, kind=late.name, since=since, timeout_s=timeout), timeout)
        if own := [one for one in stored if one.ticker in holed]:
            notes.append(
                f"{sum(one.rows for one in own):,} rows of {_some([one.ticker for one in own])} came late, so their "
                f"time is missing. `relay export --kind {late.storage.table}` has them."
            )
    return notes
