"""``relay statistics``: the last 24 hours of an exchange's markets."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any

import click

from relay.model.scaled import plain_text
from relay.model.times import format_ns
from relay_client.cli.options import connection_options, json_option, note_simulation, open_client
from relay_client.values.statistics import ROW_COLUMNS, ExchangeStatistics, TickerStatistics

__all__ = ["command"]


@click.command("statistics")
@click.argument("exchange")
@click.option("--quote", default="", help="Only markets of this quote asset, such as USDT.")
@click.option("--limit", type=click.IntRange(1, 100_000), default=50, show_default=True, help="The N most traded.")
@click.option("--contracts", is_flag=True, help="Include perpetuals and futures.")
@json_option
@connection_options
def command(
    exchange: str, quote: str, limit: int, timeout: int | None, *, contracts: bool, as_json: bool, **options: Any
) -> None:
    """Show the last 24 hours of the markets of EXCHANGE, the most traded (in USD) first.

    \b
    relay statistics BINANCE --quote USDT

    Values that an exchange does not send are empty. Kraken sends no open price, so it has no change. Coinbase sends no
    quote volume, so its USD volume is estimated.

    \b
    Exit codes: 0 done, 2 wrong arguments, 3 unknown exchange, 4 try again.
    """
    with open_client(**options) as client:
        found = client.statistics(exchange, contracts=contracts, timeout=timeout)
        note_simulation(client)
    rows = [row for row in found if not quote or row.quote == quote.upper()]
    rows.sort(key=lambda row: (row.usd_volume is None, -(row.usd_volume or 0), row.ticker))
    if as_json:
        click.echo(json.dumps(_as_json(found, rows[:limit])))
        return
    _print_statistics(found, rows, limit)


def _as_json(found: ExchangeStatistics, rows: list[TickerStatistics]) -> dict[str, object]:
    return {
        "exchange": found.exchange,
        "generated_at": format_ns(found.generated_at_ns),
        "rates": {
            rate.currency: {"usd": plain_text(rate.rate), "path": list(rate.path), "time": _to_json_value(rate.time)}
            for rate in found.rates.values()
        },
        "rows": [{name: _to_json_value(getattr(row, name)) for name in ROW_COLUMNS} for row in rows],
    }


def _print_statistics(found: ExchangeStatistics, rows: list[TickerStatistics], limit: int) -> None:
    from rich import box
    from rich.table import Table

    from relay.observability.console import table_console

    shown = "" if len(rows) <= limit else f", the {limit} most traded"
    noun = "market" if len(rows) == 1 else "markets"
    title = f"{found.exchange}: {len(rows)} {noun}{shown}; {format_ns(found.generated_at_ns)}"
    table = Table(title=title, title_justify="left", box=box.SIMPLE_HEAD)
    for name in ("ticker", "last", "change %", "high", "low", "volume", "USD volume", "trades"):
        table.add_column(name, justify="left" if name == "ticker" else "right")
    for row in rows[:limit]:
        numbers = (row.last, row.change_percent, row.high, row.low, row.volume, row.usd_volume, row.trades)
        cells = ["" if number is None else str(_to_json_value(number)) for number in numbers]
        if row.is_estimate:
            cells[-2] = f"~{cells[-2]}"
            table.caption = "~ estimated: the exchange sends no exact quote volume"
        table.add_row(row.ticker, *cells)
    table_console().print(table)


def _to_json_value(value: object) -> object:
    if value is None or isinstance(value, int | str):
        return value
    if isinstance(value, Decimal):
        return plain_text(value)
    return str(value.isoformat()).replace("+00:00", "Z") if hasattr(value, "isoformat") else str(value)
