"""``relay verify``: what the witnesses say of stored days."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

import click

from relay.errors import RelayError
from relay.protocol.ranges import Range
from relay.protocol.times import format_ns
from relay_client.cli.options import connection_options, json_option, open_client
from relay_client.history.checks import verified_span

if TYPE_CHECKING:
    from relay_client.client import Client
    from relay_client.values.verification import VerifiedDay

__all__ = ["command"]

EXIT_DIFFERS = 5
_SHOWN_MAX = 5


@click.command("verify")
@click.argument("tickers", metavar="[TICKER]...", nargs=-1)
@click.option("--start", help="ISO 8601 with Z or an offset; a date alone is midnight UTC. [default: yesterday]")
@click.option("--end", help="Only rows before this time. [default: now]")
@click.option("--last", metavar="SPAN", help="Instead of --start: 15m, 1h, 7d before the end.")
@click.option("--fetch", is_flag=True, help="First fetch and store the exchange's candles of a minute.")
@json_option
@connection_options
def command(
    tickers: tuple[str, ...],
    start: str | None,
    end: str | None,
    last: str | None,
    timeout: int | None,
    *,
    fetch: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Check stored rows against their checksums, the exchange's candles, and each other.

    TICKER may be a pattern; by default all that is stored is checked. Each market, data kind and UTC day gets a
    verdict (agrees, differs or unchecked) and a digest. For missing time, see `relay data list`.

    \b
    relay verify
    relay verify BTC/USDT.BINANCE --last 15m --fetch

    Exit codes: 0 nothing differs; 2 wrong arguments; 3 unknown ticker; 4 try again; 5 something differs.
    """
    span = verified_span(start=start, end=end, last=last, unit=None, now_ns=time.time_ns())
    patterns = tickers or ("*",)
    with open_client(**options) as client:
        if fetch:
            _fetch_candles(client, patterns, span, timeout)
        days = client.checks.verify(patterns, start=span.start_ns, end=span.end_ns, unit="ns", timeout=timeout)
    if as_json:
        click.echo(json.dumps(list(map(_as_json, days))))
    else:
        click.echo("\n".join(line for day in days for line in _lines(day)))
    if any(day.verdict == "differs" for day in days):
        raise SystemExit(EXIT_DIFFERS)


def _fetch_candles(client: Client, patterns: Sequence[str], span: Range, timeout: int | None) -> None:
    """Fetch for the time that has trades. A market whose candles cannot be had is verified without them."""
    stored = {one.ticker: one.span for name in patterns for one in client.inventory(name, kind="tick", timeout=timeout)}
    for ticker, traded in stored.items():
        start_ns = max(span.start_ns, traded.start_ns)
        end_ns = min(span.end_ns, traded.end_ns)
        if start_ns >= end_ns:
            continue
        try:
            problem = client.history(
                ticker, start=start_ns, end=end_ns, unit="ns", period="1m", timeout=timeout
            ).warning
        except RelayError as error:
            problem = str(error)
        if problem:
            click.echo(f"candles of {ticker}: {problem}", err=True)


def _lines(day: VerifiedDay) -> Iterator[str]:
    rows = "" if day.rows is None else f", {day.rows:,} rows"
    digest = f", digest {day.digest}" if day.digest else ""
    yield f"{day.ticker} {day.kind} {day.span}: {day.verdict}{rows}{digest}"
    for said in day.testimonies:
        found = f"differences: {len(said.differences):,}" if said.differences else "no difference"
        # Rounded down, so that 100 % means all.
        spoken = f"{found}, in {int(1_000 * day.share_of(said)) / 10} % of the time"
        yield f"  {said.witness:<9}{spoken if said.checked or said.differences else f'not checked: {said.silence}'}"
        yield from (f"    {one}" for one in said.differences[:_SHOWN_MAX])
        if len(said.differences) > _SHOWN_MAX:
            yield "    … (--json lists more)"


def _as_json(day: VerifiedDay) -> dict[str, object]:
    witnesses = [
        {
            "witness": said.witness,
            "is_independent": said.is_independent,
            "checked_share": day.share_of(said),
            "silence": said.silence,
            "differences": list(map(asdict, said.differences)),
        }
        for said in day.testimonies
    ]
    return {
        "ticker": day.ticker,
        "kind": day.kind,
        "start": format_ns(day.span.start_ns),
        "end": format_ns(day.span.end_ns),
        "verdict": day.verdict,
        "rows": day.rows,
        "digest": day.digest,
        "witnesses": witnesses,
    }
