"""``relay history``: bars in the terminal or in a file."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from relay.model.lives import OUTSIDE_LIFE
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay_client.cli.options import check_range, connection_options, json_option, open_client, range_options

if TYPE_CHECKING:
    from relay_client.stored.result import Histories, History

__all__ = ["command"]

EXIT_PARTIAL = 5
_RANGES_SHOWN = 5


@click.command("history")
@range_options
@click.option(
    "--output",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write to FILE.csv, .parquet, .arrow or .json instead of the terminal.",
)
@click.option("--refresh", is_flag=True, help="Ask the exchange again for stored bars, and report how many changed.")
@click.option("--fetch/--no-fetch", default=True, help="With --no-fetch, show only what is stored.")
@click.option("--after-end", is_flag=True, help="Include candles without trades after the market's stated end.")
@json_option
@click.option("--chart/--no-chart", default=None, help="[default: only in a terminal]")
@click.option("--strict", is_flag=True, help=f"Exit with {EXIT_PARTIAL} if closed bars are missing.")
@connection_options
def command(
    ticker: tuple[str, ...],
    output: Path | None,
    timeout: int | None,
    *,
    as_json: bool,
    chart: bool | None,
    strict: bool,
    **options: Any,
) -> None:
    """Show bars of TICKER. Bars that are not stored yet are fetched first.

    Several tickers, or a pattern such as '*/USDT.BINANCE', are shown one after the other, or written into one file.

    \b
    relay history BTC/USDT.BINANCE --last 1h
    relay history BTC/USDT.BINANCE --start 2026-01-01 --end 2026-02-01 --period 1h --output january.parquet

    \b
    Exit codes: 0 bars, also when some are missing (reported on standard error) or there are none; 2 wrong arguments;
    3 refused (unknown ticker); 4 try again (a service is unavailable, or the deadline passed); 5 with --strict when
    something is missing.
    """
    from relay_client.cli.output import check_format, write_file, write_json

    if output is not None:
        check_format(output)
    check_range(options["start"], options["last"])
    names = ("start", "end", "last", "period", "limit", "refresh", "fetch", "after_end")
    asked = {name: options.pop(name) for name in names}
    with open_client(**options) as client:
        bars: History | Histories = client.history(ticker if ticker[1:] else ticker[0], **asked, timeout=timeout)
    each = list(bars.values()) if isinstance(bars, dict) else [bars]
    if output is not None:
        write_file(bars, output)
        what = "simulated bars" if any(one.is_simulated for one in each) else "bars"
        click.echo(f"{sum(map(len, each))} {what} written to {output}", err=True)
    if as_json:
        write_json(bars, sys.stdout)
    for one in each:
        if not as_json and output is None:
            _print_bars(one, chart=sys.stdout.isatty() and len(each) == 1 if chart is None else chart)
        _print_notes(one, f"{one.query.ticker}: " if len(each) > 1 else "")
    if strict and bars.status == "PARTIAL":
        raise SystemExit(EXIT_PARTIAL)


def _print_bars(bars: History, *, chart: bool) -> None:
    from rich.console import Console

    from relay.observability.console import table_console
    from relay_client.cli.chart import draw_chart
    from relay_client.cli.table import bars_table

    console = Console()
    table_console().print(bars_table(bars))
    if chart and len(bars):
        sys.stdout.write(
            draw_chart(bars.to_arrow(), width=console.width, height=max(10, min(24, console.height // 2))) + "\n"
        )


def _print_notes(bars: History, prefix: str) -> None:
    def note(text: str) -> None:
        click.echo(prefix + text, err=True)

    if bars.query.refresh:
        note(f"refreshed: {bars.rows_changed} of {len(bars)} rows changed")
    if bars.provisional:
        spans = ", ".join(map(_format_range, bars.provisional[:_RANGES_SHOWN]))
        note(f"provisional: {spans} (the exchange may still correct these; they are fetched again)")
    if bars.missing:
        spans = ", ".join(map(_format_range, bars.missing[:_RANGES_SHOWN]))
        more = len(bars.missing) - _RANGES_SHOWN
        note(f"missing: {spans}" + (f" and {more} more" if more > 0 else ""))
    cause, _, life = bars.warning.partition(f"{OUTSIDE_LIFE}: ")
    if cause:
        note(f"because: {cause.removesuffix('; ')}")
    elif bars.missing:
        reason = "not closed yet" if bars.query.fetch else "not stored; leave out --no-fetch to fetch them"
        note(f"these bars are {reason}")
    if life:
        note(f"warning: {life.replace('after_end=True', '--after-end')}")


def _format_range(span: Range) -> str:
    return f"{format_ns(span.start_ns)} to {format_ns(span.end_ns)}"
