"""``relay ticks``: fetch the past trades of a range, and show or save them."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from relay.errors import SettingsError
from relay.model.ranges import describe
from relay.observability.progress import progress_bar
from relay_client.cli.options import (
    check_range,
    connection_options,
    grade_option,
    json_option,
    note_simulation,
    open_client,
)
from relay_client.common.times import parse_range

if TYPE_CHECKING:
    from relay_client.client import Client
    from relay_client.stored.outcome import Progress
    from relay_client.values.completeness import Completeness

__all__ = ["command"]

_EXIT_PARTIAL = 5


@click.command("ticks")
@click.argument("tickers", metavar="TICKER...", nargs=-1, required=True)
@click.option("--start", help="ISO 8601 with Z or an offset; a date alone is midnight UTC.")
@click.option("--end", help="[default: now]")
@click.option("--last", metavar="SPAN", help="Instead of --start: 15m, 1h, 7d before the end.")
@click.option("--fetch/--no-fetch", default=True, help="With --no-fetch, report only what is stored.")
@click.option("--dry-run", is_flag=True, help="Only report how much would be fetched.")
@click.option("--output", type=click.Path(path_type=Path, dir_okay=False), help="Write to FILE.parquet or .csv.")
@json_option
@click.option("--strict", is_flag=True, help=f"Exit with {_EXIT_PARTIAL} if the range is not complete.")
@grade_option
@connection_options
def command(
    tickers: tuple[str, ...],
    output: Path | None,
    timeout: int | None,
    *,
    fetch: bool,
    dry_run: bool,
    as_json: bool,
    strict: bool,
    grade: str = "received",
    **options: Any,
) -> None:
    """Fetch the trades of each TICKER or pattern that are not stored yet, and report how complete the range is.

    \b
    relay ticks BTC/USDT.BINANCE --start 2026-01-05 --end 2026-01-06
    relay ticks BTC/USDT.BINANCE --last 1h --output trades.parquet

    If it is interrupted, the same command continues. Exit codes are those of relay history.
    """
    if output is not None and output.suffix not in (".parquet", ".csv"):
        raise SettingsError(f"expected a file name that ends in .parquet or .csv, got {output.name!r}")
    check_range(options["start"], options["last"])
    given = {name: options.pop(name) for name in ("start", "end", "last")}
    start_ns, end_ns = parse_range(**given, unit=None, now_ns=time.time_ns())
    span: dict[str, Any] = {"start": start_ns, "end": end_ns, "unit": "ns", "timeout": timeout}
    with open_client(**options) as client:
        names = client.tickers(tickers, kind=None if fetch else "tick", timeout=timeout)
        note_simulation(client, names)
        if dry_run:
            for name in names:
                cost = client.fetch_ticks(name, dry_run=True, **span)
                text = f"{name}: " * (len(names) > 1) + cost.cost
                click.echo(json.dumps({"trades": cost.trades, "cost": cost.cost}) if as_json else text)
            return
        warnings = [_fetch_ticks_with_progress(client, name, span) if fetch else "" for name in names]
        reports = [client.completeness(name, **span, grade=grade) for name in names]
        if output is not None:
            from relay_client.common.files import write_table

            write_table(client.ticks(names, **span).to_arrow(), output)
    for report, warning in zip(reports, warnings, strict=True):
        _print_completeness(report, warning, output, as_json=as_json)
    if strict and not all(report.is_complete for report in reports):
        raise SystemExit(_EXIT_PARTIAL)


def _fetch_ticks_with_progress(client: Client, ticker: str, span: dict[str, Any]) -> str:
    with progress_bar(ticker) as show:
        printed_costs = set[str]()

        def on_progress(progress: Progress) -> None:
            if progress.cost not in printed_costs:
                printed_costs.add(progress.cost)
                click.echo(f"fetching {progress.cost}", err=True)
            show(progress.covered_ns / max(progress.wanted_ns, 1))

        return client.fetch_ticks(ticker, on_progress=on_progress, **span).warning


def _print_completeness(report: Completeness, warning: str, output: Path | None, *, as_json: bool) -> None:
    from relay_client.cli.output import ranges_json

    warning = "; ".join(filter(None, (warning, report.grade_warning)))
    if as_json:
        found = {"ticker": report.ticker, "trades": report.stored, "is_complete": report.is_complete}
        found |= {"missing": ranges_json(report.missing_ranges), "warning": warning}
        return click.echo(json.dumps(found | {"grades": report.grades.shares()}))
    state = f"missing {describe(report.missing_ranges)}" if report.missing_ranges else "complete"
    click.echo(f"{report.ticker}: {report.stored:,} trades{f' written to {output}' if output else ''}, {state}")
    return click.echo(f"because: {warning}", err=True) if warning else None
