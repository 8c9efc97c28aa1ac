"""``relay data assets``: which asset each stored market trades."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import click

from relay.model.assets import checked_asset
from relay.model.times import TIME_NS_MAX, format_ns
from relay_client.cli.options import connection_options, json_option, open_client
from relay_client.common.flow import run

__all__ = ["command"]


@click.command("assets")
@click.argument("asset", required=False)
@json_option
@connection_options
def command(asset: str | None, timeout: int | None, *, as_json: bool, **options: Any) -> None:
    """List the asset and the multiplier of each stored market, or of the markets of ASSET, with the evidence.

    \b
    prices        it counts, because its price agrees with the others'
    name          it counts, although no price could be compared
    user          it counts, because `relay data set-asset` says so
    other coin    it does not count, because its price differs
    similar name  it does not count, although its price follows the asset's
    """
    from relay_client.assets.flows import read_listings

    name = "" if asset is None else checked_asset(asset)
    with open_client(**options) as client:
        rows = run(read_listings(client._context, name, timeout_s=timeout)).to_pylist()
    if as_json:
        click.echo(json.dumps(rows))
        return
    if not rows:
        click.echo(f"no market{name and f' of {name}'} is stored; `relay record add {name or 'BTC'}` records some")
        return
    lines = [("asset", "market", "multiplier", "evidence", ""), *map(_cells, rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(4)]
    for *cells, note in lines:
        click.echo("  ".join([*map(str.ljust, cells, widths, strict=False), note]).rstrip())


def _cells(row: Mapping[str, Any]) -> tuple[str, ...]:
    notes = [
        f"listed at {format_ns(row['start_ns'])}" if row["start_ns"] else "",
        f"until {format_ns(row['end_ns'])}" if row["end_ns"] < TIME_NS_MAX else "",
        f"contract size {row['contract_size']:g}" if row["contract_size"] else "",
        row["note"],
    ]
    return row["asset"], row["ticker"], f"{row['multiplier']:,.10g}", row["evidence"], "; ".join(filter(None, notes))
