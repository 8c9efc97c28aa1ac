"""``relay verify``: compares stored days with independent witnesses."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from relay.access.redaction import escape_control_codes
from relay.errors import SettingsError
from relay.model.ranges import describe
from relay.tables.verify.headlines import percent_text
from relay_client.checks.api import parse_verification_range
from relay_client.cli.options import connection_options, json_option, open_client
from relay_client.cli.verify_summary import exchange_lines, format_checked_share, market_lines, report_text

if TYPE_CHECKING:
    from relay_client.values.verification import VerifiedDay

__all__ = ["command"]

EXIT_DIFFERS = 5
_SHOWN_MAX = 5
_WITNESS_ADVICE = {
    "tick": "to agree, most of it needs candles (--fetch, or record with --bars 1m), which settle in ten minutes",
    "quote": "to agree, most of it needs the book as a witness",
    "book": "to agree, most of it needs the quotes as a witness",
}
_ADVICE_AFTER_FETCH = _WITNESS_ADVICE | {"tick": "to agree, most of it needs candles, which settle in ten minutes"}
_NO_WITNESS = "this data kind has no exact witness"


@click.command("verify")
@click.argument("tickers", metavar="[TICKER]...", nargs=-1)
@click.option("--start", help="ISO 8601 with Z or an offset; a date alone is midnight UTC. [default: yesterday]")
@click.option("--end", help="Only rows before this time. [default: now, with --start or --last]")
@click.option("--last", metavar="SPAN", help="Instead of --start: 15m, 1h, 7d before the end.")
@click.option("--fetch", is_flag=True, help="First ask the exchange for its 24 h volume and candles; these are stored.")
@click.option(
    "--report",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Also write a summary without prices, addresses or keys to FILE. It is sent nowhere.",
)
@json_option
@connection_options
def command(
    tickers: tuple[str, ...],
    start: str | None,
    end: str | None,
    last: str | None,
    report: Path | None,
    timeout: int | None,
    *,
    fetch: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Check stored rows against their checksums, the exchange's candles, and each other.

    TICKER may be a pattern or an asset; by default all markets are checked. Each market, data kind and UTC day gets
    a verdict (agrees, differs or unchecked) and a digest. Missing time is listed, and is no difference.

    \b
    relay verify
    relay verify --last 30m --fetch --report first-contact.txt

    Exit codes: 0 nothing differs; 2 wrong arguments; 3 no such ticker; 4 try again; 5 something differs.
    """
    span = parse_verification_range(start=start, end=end, last=last, unit=None, now_ns=time.time_ns())
    if sys.stderr.isatty():
        click.echo(f"verifying {span}; that reads every row", err=True)
    with open_client(**options) as client:
        days = client.checks.verify(
            tickers or "*", start=span.start_ns, end=span.end_ns, unit="ns", fetch=fetch, timeout=timeout
        )
        is_simulated = report is not None and client.probe(timeout=timeout).is_simulated
    for warning in days.warnings:
        click.echo(escape_control_codes(warning), err=True)
    if as_json:
        click.echo(json.dumps([day.as_json() for day in days]))
    else:
        advice = _ADVICE_AFTER_FETCH if fetch else _WITNESS_ADVICE
        details = (line for day in days for line in _format_day_lines(day, advice))
        click.echo(escape_control_codes("\n".join([*market_lines(days), "", *details, "", *exchange_lines(days)])))
    if report is not None:
        try:
            report.write_text(report_text(days, is_simulated=is_simulated), encoding="utf-8")
        except OSError as error:
            raise SettingsError(f"cannot write {report}: {error.strerror}; choose another file") from error
    if any(day.verdict == "differs" for day in days):
        raise SystemExit(EXIT_DIFFERS)


def _format_day_lines(day: VerifiedDay, advice: Mapping[str, str]) -> Iterator[str]:
    rows = "" if day.rows is None else f", {day.rows:,} rows"
    digest = f", digest {day.digest}" if day.digest else ""
    yield f"{day.ticker} {day.kind} {day.span}: {day.verdict}{rows}{digest}"
    if day.verdict == "unchecked" and day.rows and not day.has_probable_convention:
        share = percent_text(day.witnessed_ns, day.stored_ns)
        yield f"  values    checked in {share} of the stored time; {advice.get(day.kind, _NO_WITNESS)}"
    if day.holes:
        yield f"  missing   {describe(day.holes)}"
    yield from (f"  corrected {text}" for text in day.corrections)
    for result in day.results:
        if result.difference_count:
            yield f"  {result.witness:<10}differences: {result.difference_count:,}"
        elif result.checked:
            yield f"  {result.witness:<10}no difference; {format_checked_share(day, result)}"
        else:
            yield f"  {result.witness:<10}not checked: {result.skip_reason}"
        yield from (f"    {one}" for one in result.differences[:_SHOWN_MAX])
        if result.difference_count > _SHOWN_MAX:
            yield "    … (--json lists more)"
