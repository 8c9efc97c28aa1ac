"""``relay across``: one asset on all exchanges, or all assets by their spread of funding."""

from __future__ import annotations

import json
import warnings
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from relay.model.periods import SECOND_NS
from relay.model.time_arguments import parse_interval_ns
from relay.tables.assets.query import parse_included
from relay_client.assets.results import AssetSamples, AssetSummary, AssetWarning
from relay_client.cli.across_tables import print_newest
from relay_client.cli.options import connection_options, open_client
from relay_client.cli.sql import check_output, write_rows
from relay_client.client import Client

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["command"]

_ONLY_STORED = ("start", "end", "last", "clock", "fetch")
_ONLY_WITH_ASSET = ("fetch", "every", "depth_bps", "clock", "quote", "include", "total", "best", "live")


@click.command("across")
@click.argument("asset", required=False)
@click.option("--start", help="First time: ISO 8601 with Z or an offset; a date alone is midnight UTC.")
@click.option("--end", help="Only times before this; without a range, the time of the ranking. [default: a minute ago]")
@click.option("--last", metavar="SPAN", help="Instead of --start: 1h or 30d before the end. [default: one interval]")
@click.option("--every", help="The interval, such as 1s or 1h. [default: 1m; 1s with --live]")
@click.option("--quote", help="Convert prices to this currency, where a stored market has the rate.")
@click.option("--depth-bps", type=int, multiple=True, help="Add the depth within so many basis points.")
@click.option("--funding-period", default="8h", show_default=True, help="What rates are for; 365d annualizes them.")
@click.option("--clock", type=click.Choice(["exchange", "receipt"]), help="[default: exchange; receipt with --best]")
@click.option("--include", multiple=True, metavar="TICKER=COINS", help="Count this market, whose price is for COINS.")
@click.option("--exclude", multiple=True, metavar="PATTERN", help="Leave these markets out.")
@click.option("--fetch", is_flag=True, help="First fetch the funding, open interest and prices of the range.")
@click.option("--total", metavar="VALUE", help="Give the total of a value, such as open_interest or volume.")
@click.option("--best", is_flag=True, help="Give the best bid and offer over all exchanges.")
@click.option("--live", is_flag=True, help="Follow the live feeds until Ctrl-C.")
@click.option("--output", type=click.Path(path_type=Path), help="Write all rows to FILE.parquet or .csv; - prints CSV.")
@click.option("--json", "as_json", is_flag=True, help="Print all rows as JSON; with --live, a line for each sample.")
@connection_options
def command(
    asset: str | None, total: str | None, output: Path | None, *, best: bool, live: bool, as_json: bool, **options: Any
) -> None:
    """Compare the stored markets of ASSET in common units. Without it, rank all assets by their spread of funding.

    \b
    relay across
    relay across --last 30d
    relay across PEPE
    relay across BTC --last 30d --every 1h --total open_interest --output interest.csv

    \b
    Exit codes: 0 done, 2 wrong arguments, 3 nothing is stored, 4 try again.
    """
    if asset is None:
        _refuse(_ONLY_WITH_ASSET, "without an asset", "name one, as in `relay across BTC`")
    if live:
        _refuse((*_ONLY_STORED, "output"), "with --live")
    if best:
        _refuse(("total", "depth_bps", "funding_period", "fetch"), "with --best")
    check_output(output)
    address = {name: options.pop(name) for name in ("host", "request_port", "subscribe_port", "config")}
    options["include"] = parse_included(options["include"])
    period = options.pop("funding_period") if best else options["funding_period"]
    given = {name: value for name, value in options.items() if value}
    with open_client(**address) as client, warnings.catch_warnings(action="ignore", category=AssetWarning):
        printed: set[str] = set()
        for found in _results(client, asset, given, is_best=best, is_live=live):
            _print_new_notices(found, printed)
            shown = found.totals(total) if total and isinstance(found, AssetSamples) else found
            if output is not None:
                write_rows(shown.to_arrow(), output)
            elif as_json:
                click.echo(_to_json(shown.to_arrow()))
            else:
                print_newest(shown, period)


def _refuse(names: tuple[str, ...], when: str, advice: str = "leave it out") -> None:
    context = click.get_current_context()
    for option in context.command.params:
        if option.name in names and context.get_parameter_source(str(option.name)) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{option.opts[0]} does not apply {when}; {advice}")


def _results(
    client: Client, asset: str | None, given: dict[str, Any], *, is_best: bool, is_live: bool
) -> Iterable[AssetSamples | AssetSummary]:
    if asset is None:
        at = None if given.keys() & {"start", "last"} else given.pop("end", None)
        return [client.funding_spreads(at=at, **given)]
    given.setdefault("every", "1s" if is_live else "1m")
    if is_live:
        return client.live_best_quotes(asset, **given) if is_best else client.live_across(asset, **given)
    if "start" not in given:
        given.setdefault("last", f"{max(1, parse_interval_ns(given['every']) // SECOND_NS)}s")
    return [client.best_quotes(asset, **given) if is_best else client.across(asset, **given)]


def _print_new_notices(found: AssetSamples | AssetSummary, printed: set[str]) -> None:
    notices = list(found.notices) if isinstance(found, AssetSamples) else [found.warning]
    if found.is_simulated:
        notices.append("prices are simulated")
    for notice in notices:
        if notice and notice not in printed:
            printed.add(notice)
            click.echo(notice, err=True)


def _to_json(rows: pa.Table) -> str:
    return json.dumps(rows.to_pylist(), default=lambda time: time.isoformat().replace("+00:00", "Z"))
