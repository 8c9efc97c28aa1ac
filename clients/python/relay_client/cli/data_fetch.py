"""``relay data fetch``: store the past of any data kind."""

from __future__ import annotations

import json
import time
from typing import Any

import click

from relay.access.redaction import escape_control_codes
from relay.errors import PeerError
from relay.model.ranges import describe
from relay.protocol.codes import ErrorCode
from relay_client.cli.options import (
    check_range,
    connection_options,
    grade_option,
    json_option,
    note_simulation,
    open_client,
)
from relay_client.cli.output import ranges_json
from relay_client.common.flow import run
from relay_client.common.times import parse_range
from relay_client.ticker_lists import expand_tickers, is_only_of_asset

__all__ = ["command"]

_EXIT_PARTIAL = 5


@click.command("fetch")
@click.argument("tickers", metavar="TICKER...", nargs=-1, required=True)
@click.option("--kind", required=True, help="The data kind: tick, book, funding, openinterest, mark or index.")
@click.option("--start", help="ISO 8601 with Z or an offset; a date alone is midnight UTC.")
@click.option("--end", help="[default: now]")
@click.option("--last", metavar="SPAN", help="Instead of --start: 15m, 1h, 7d before the end.")
@click.option("--dry-run", is_flag=True, help="Only report how much would be fetched.")
@json_option
@click.option("--strict", is_flag=True, help=f"Exit with {_EXIT_PARTIAL} if a range is not complete.")
@grade_option
@connection_options
def command(
    tickers: tuple[str, ...],
    kind: str,
    timeout: int | None,
    *,
    dry_run: bool,
    as_json: bool,
    strict: bool,
    grade: str = "received",
    **options: Any,
) -> None:
    """Fetch what is not stored yet of each TICKER, pattern or asset, and report how complete the range is.

    \b
    relay data fetch BTC/USDT:USDT.BINANCE --kind openinterest --last 7d

    If it is interrupted, the same command continues. relay export writes the rows to files.
    """
    check_range(options["start"], options["last"])
    given = {name: options.pop(name) for name in ("start", "end", "last")}
    start_ns, end_ns = parse_range(**given, unit=None, now_ns=time.time_ns())
    asked: dict[str, Any] = {"kind": kind, "start": start_ns, "end": end_ns, "unit": "ns", "timeout": timeout}
    is_complete = True
    with open_client(**options) as client:
        names = run(expand_tickers(client._context, tickers, served=kind, timeout_s=timeout), timeout)
        unserved = []
        note_simulation(client, names)
        for ticker in names:
            try:
                done = client.fetch_records(ticker, dry_run=dry_run, **asked)
            except PeerError as error:
                unserved.append(ticker)
                if (
                    error.code != ErrorCode.NOT_IMPLEMENTED
                    or not is_only_of_asset(ticker, tickers)
                    or unserved == names
                ):
                    raise
                click.echo(escape_control_codes(f"{ticker} was left out: {error}"), err=True)
                continue
            found: dict[str, object] = {"ticker": done.ticker, "kind": done.kind}
            warning = done.warning
            if dry_run:
                found |= {"rows": done.rows, "cost": done.cost}
                text = done.cost
            else:
                report = client.completeness(ticker, **asked, grade=grade)
                warning = "; ".join(filter(None, (warning, report.grade_warning)))
                is_complete = is_complete and report.is_complete
                found |= {"rows": report.stored, "is_complete": report.is_complete}
                found |= {"missing": ranges_json(report.missing_ranges), "warning": warning}
                found |= {"grades": report.grades.shares()}
                state = f"missing {describe(report.missing_ranges)}" if report.missing_ranges else "complete"
                text = f"{report.stored:,} rows, {state}"
            click.echo(json.dumps(found) if as_json else f"{done.ticker}: {text}")
            if warning and not as_json:
                click.echo(f"because: {warning}", err=True)
    if strict and not is_complete:
        raise SystemExit(_EXIT_PARTIAL)
