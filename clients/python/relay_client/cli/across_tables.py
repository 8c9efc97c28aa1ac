"""Prints the newest rows of ``relay across`` for a terminal."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any

import click

from relay_client.assets.results import AssetSamples, AssetSummary

__all__ = ["print_newest"]

_Row = Mapping[str, Any]
_TIMES_SHOWN = 20
_NARROW_BPS = 0.01
_MARKS = ("absent", "diverged", "added", "removed", "left_out", "by_name")


def print_newest(found: AssetSamples | AssetSummary, funding_period: str) -> None:
    """Print the markets of the last time with their open interest, or the last rows of a summary."""
    import pyarrow.compute as pc
    from rich import box
    from rich.table import Column, Table
    from rich.text import Text

    from relay.observability.console import table_console

    rows = found.to_arrow()
    if not len(rows):
        click.echo("no market has such data at these times; a new recording needs up to three minutes")
        return
    times = rows["time_ns"].unique()
    if "spread" not in rows.column_names:
        times = times[-1 if isinstance(found, AssetSamples) else -_TIMES_SHOWN :]
    newest = rows.filter(pc.is_in(rows["time_ns"], times))
    shown = newest.to_pylist()
    columns = _columns(rows.column_names, funding_period)
    missing = {name for row in shown for name in row.get("missing", ())}
    if "partial_spread" in columns and not any(
        row["spread"] is None and row["partial_spread"] is not None for row in shown
    ):
        del columns["partial_spread"]
    names = [name for name in columns if name in missing or newest[name].null_count < len(newest)]
    if len(times) == 1 and "time" in names:
        names.remove("time")
    name = found.asset if isinstance(found, AssetSamples) else found.title
    title = f"{name} {'until' if 'paid_spread' in columns else 'at'} {_time(shown[-1]['time'])} UTC"
    headings = [Column(columns[name][0], justify="left" if columns[name][1] is str else "right") for name in names]
    cells = [[_cell(row, name, columns[name][1]) for name in names] for row in shown]
    if any(map(_marks, shown)):
        headings.append(Column("notes"))
        cells = [[*own, _marks(row)] for own, row in zip(cells, shown, strict=True)]
    table = Table(*headings, title=Text(title), title_justify="left", box=box.SIMPLE_HEAD)
    for own in cells:
        table.add_row(*map(Text, own))
    table_console().print(table)
    if isinstance(found, AssetSamples):
        _print_open_interest(found.totals().to_arrow()[-1:].to_pylist()[0])
    if len(shown) < len(rows):
        click.echo(f"the newest {len(shown):,} of {len(rows):,} rows; --output or --json gives all")


def _columns(names: list[str], period: str) -> dict[str, tuple[str, Callable[[Any], str]]]:
    """Return the heading and the format of each column to show."""
    if "ticker" in names:
        return {
            "ticker": ("market", str),
            "price": ("price", _number),
            "spread_bps": ("spread bp", _spread),
            "basis_bps": ("basis bp", "{:z.1f}".format),
            "funding_rate": (f"funding {period}", _percent),
            "settled_funding_rate": ("last settled", _percent),
            "open_interest": ("open interest", _number),
            "volume": ("volume", _number),
            **{name: (name.replace("_", " "), _number) for name in names if "_depth_" in name},
        }
    if "spread" in names:
        return {
            "asset": ("asset", str),
            "spread": ("spread", _percent),
            "partial_spread": ("without absent", _percent),
            "highest_rate": ("highest", _percent),
            "highest_ticker": ("at", str),
            "lowest_rate": ("lowest", _percent),
            "lowest_ticker": ("at", str),
            **({"paid_spread": ("paid spread", _percent)} if "paid_spread" in names else {}),
            "markets": ("markets", _number),
        }
    if "total" in names:
        numbers = {name: (name, _number) for name in ("total", "partial", "change", "markets")}
        return {"time": ("time", _time), "unit": ("unit", str), **numbers}
    return {
        "time": ("time", _time),
        "market_type": ("type", str),
        "quote": ("quote", str),
        "bid_price": ("bid", _number),
        "bid_ticker": ("at", str),
        "ask_price": ("ask", _number),
        "ask_ticker": ("at", str),
    }


def _print_open_interest(row: _Row) -> None:
    if row["total"] is not None:
        click.echo(f"total open interest: {_number(row['total'])} {row['unit']}")
    elif row["absent"]:
        others = "" if row["partial"] is None else f"; the others have {_number(row['partial'])} {row['unit']}"
        click.echo(f"total open interest: unknown without {', '.join(row['absent'])}{others}")


def _cell(row: _Row, name: str, to_text: Callable[[Any], str]) -> str:
    if row[name] is None:
        return "missing" if name in row.get("missing", ()) or row.get("absent") else ""
    return to_text(row[name])


def _marks(row: _Row) -> str:
    marks = [f"{name.replace('_', ' ')}: {', '.join(row[name])}" for name in _MARKS if row.get(name)]
    if row.get("is_diverged"):
        marks.append("diverged")
    if row.get("evidence") == "name":
        marks.append("by name")
    if "total" in row and row["is_sample"]:
        marks.append("only a sample")
    return "; ".join(marks)


def _number(value: float) -> str:
    return f"{Decimal(f'{value:.8g}'):,f}"


def _spread(points: float) -> str:
    """Return more decimals for a narrow spread, which would otherwise look like a locked book."""
    return f"{points:z.4f}" if abs(points) < _NARROW_BPS else f"{points:.2f}"


def _percent(rate: float) -> str:
    return f"{rate:z.4%}"


def _time(time: Any) -> str:
    return f"{time:%Y-%m-%d %H:%M:%S}"
