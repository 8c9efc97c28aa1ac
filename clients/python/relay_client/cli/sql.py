"""``relay sql``: a DuckDB query on the tables."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from relay.errors import SettingsError
from relay.observability.progress import progress_bar
from relay_client.cli.options import check_range, connection_options, json_option, note_simulation, open_client
from relay_client.common.flow import run
from relay_client.stored.inventory import read_series

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["check_output", "command", "write_rows"]

_ROWS_SHOWN = 40
_BATCH_ROWS = 65_536


@click.command("sql")
@click.argument("query")
@click.option(
    "--ticker", "tickers", multiple=True, help="Limit every table to this ticker, pattern or asset; repeatable."
)
@click.option("--start", help="Limit every table to this time and later.")
@click.option("--end", help="Limit every table to before this time.")
@click.option("--last", metavar="SPAN", help="Instead of --start: 15m, 1h, 7d before the end.")
@click.option("--after-end", is_flag=True, help="Include flat candles and funding after a market's stated end.")
@click.option("--output", type=click.Path(path_type=Path), help="Write FILE.parquet, .csv or .csv.gz; - prints CSV.")
@json_option
@connection_options
def command(
    query: str, tickers: tuple[str, ...], output: Path | None, timeout: int | None, *, as_json: bool, **options: Any
) -> None:
    """Run QUERY (- reads it from standard input) with DuckDB, in this process and with this client's rights.

    \b
    relay sql "SHOW TABLES"
    relay sql "SELECT ticker, sum(quote_amount) FROM ticks WHERE time > now() - INTERVAL 1 HOUR GROUP BY 1"

    \b
    Exit codes: 0 done, 2 wrong arguments or query, 3 refused, 4 try again.
    """
    check_output(output)
    limits = {name: options.pop(name) for name in ("start", "end", "last", "after_end")}
    if limits["last"] is not None:
        check_range(limits["start"], limits["last"])
    text = sys.stdin.read() if query == "-" else query
    with open_client(**options) as client:
        with progress_bar("query") as show:
            rows = client.sql(
                text, tickers=tickers or "*", **limits, timeout=timeout, on_progress=lambda share: show(share or 0)
            )
        stored = (run(read_series(client._context, pattern, timeout_s=None)) for pattern in tickers or ["*"])
        note_simulation(client, (one.ticker for found in stored for one in found))
    if output is not None:
        write_rows(rows, output)
    elif as_json:
        click.echo(json.dumps([dict(zip(rows.column_names, row, strict=True)) for row in _table_to_plain_rows(rows)]))
    else:
        _print_rows(rows)


def check_output(output: Path | None) -> None:
    """Refuse a file that :func:`write_rows` cannot write."""
    if output is not None and str(output) != "-" and not output.name.endswith((".parquet", ".csv", ".csv.gz")):
        raise SettingsError(f"expected a file name that ends in .parquet, .csv or .csv.gz, got {output.name!r}")


def write_rows(rows: pa.Table, output: Path) -> None:
    """Write a table, even an empty one, as Parquet or CSV."""
    import pyarrow as pa

    from relay_client.common.files import write_batches

    batches = rows.to_batches(_BATCH_ROWS) or [pa.RecordBatch.from_pylist([], rows.schema)]
    write_batches(batches, output, "parquet" if output.suffix == ".parquet" else "csv")


def _table_to_plain_rows(rows: pa.Table) -> list[tuple[Any, ...]]:
    import pyarrow as pa

    from relay_client.common.csv_text import as_text

    def values(column: pa.Array) -> Any:
        is_plain = pa.types.is_integer(column.type) or pa.types.is_boolean(column.type)
        return (column if is_plain else as_text(column)).to_pylist()

    return list(zip(*(values(column.combine_chunks()) for column in rows.columns), strict=True))


def _print_rows(rows: pa.Table) -> None:
    from rich import box
    from rich.table import Column, Table
    from rich.text import Text

    from relay.observability.console import table_console

    def text(cell: object) -> Text:
        return Text("".join(one if one.isprintable() else "?" for one in ("" if cell is None else str(cell))))

    table = Table(*(Column(text(name), overflow="fold") for name in rows.column_names), box=box.SIMPLE_HEAD)
    for row in _table_to_plain_rows(rows.slice(0, _ROWS_SHOWN)):
        table.add_row(*map(text, row))
    table_console().print(table)
    if len(rows) > _ROWS_SHOWN:
        click.echo(f"{_ROWS_SHOWN} of {len(rows)} rows; --output or --json gives all")
