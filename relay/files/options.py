"""What a user can state about a file, as a value and as command-line options."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any

import click

__all__ = ["ReadOptions", "add_read_options"]

_HELP = {
    "timezone": "Zone of times without one, such as UTC, Europe/Berlin or +02:00.",
    "layout": "Name of a known layout, such as kraken-ohlcvt; an unknown name lists them all.",
    "columns": "Columns by role (time=Date,volume=Volume BTC,id=none), or all roles in order (time,price,amount).",
    "symbol": "The market to take from a file that holds several, as the file spells it.",
    "date_order": "dmy or mdy, for dates such as 01/02/2024.",
    "decimal": "The decimal mark, point or comma, for numbers such as 1,234.",
    "period": "Period of the bars, such as 1m, if the file does not show it.",
    "bar_time": "Whether a bar's time is its start or end.",
    "volume_unit": "What a volume or amount counts: base, quote, or a contract's size such as 0.01BTC or 100USD.",
    "rate_unit": "What a funding rate without a per cent sign is: fraction or percent.",
    "buy": "The value of the side column that means a purchase, such as 2; or positive, for signed amounts.",
    "sheet": "The sheet of a workbook that has several.",
    "kind": "What the file holds, if its columns and name do not show it: ohlc, tick, quote, book, funding, mark, …",
}


@dataclass(frozen=True, slots=True)
class ReadOptions:
    """Each field is the text of the option of the same name; empty means that it is detected."""

    timezone: str = ""
    layout: str = ""
    columns: str = ""
    symbol: str = ""
    date_order: str = ""
    decimal: str = ""
    period: str = ""
    bar_time: str = ""
    volume_unit: str = ""
    buy: str = ""
    sheet: str = ""
    kind: str = ""
    rate_unit: str = ""

    @classmethod
    def take(cls, arguments: dict[str, Any]) -> ReadOptions:
        """Remove the options from a command's keyword arguments and return them."""
        return cls(**{field.name: arguments.pop(field.name) or "" for field in fields(cls)})

    def arguments(self) -> list[str]:
        """Return the options as a command line."""
        return [f"{_field_to_cli_flag(name)}={getattr(self, name)}" for name in _HELP if getattr(self, name)]


def add_read_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options to a command."""
    for name, text in reversed(_HELP.items()):
        command = click.option(_field_to_cli_flag(name), help=text)(command)
    return command


def _field_to_cli_flag(name: str) -> str:
    return "--" + name.replace("_", "-")
