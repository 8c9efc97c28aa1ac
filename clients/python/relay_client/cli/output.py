"""Writes bars to files: csv, parquet, arrow, json. Numbers in text are plain decimals, never rounded."""

from __future__ import annotations

import io
import json
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

from relay.errors import SettingsError
from relay.model.ranges import Range
from relay.model.scaled import plain_text
from relay.model.times import format_ns
from relay_client.stored.result import BAR_COLUMNS

if TYPE_CHECKING:
    from relay_client.stored.result import Histories, History

__all__ = ["check_format", "ranges_json", "write_file", "write_json"]

_SUFFIXES = (".csv", ".parquet", ".arrow", ".json")


def check_format(path: Path) -> None:
    """Raise unless the file name has a known extension.

    Raises:
        SettingsError: the extension is unknown; the message lists the known ones.
    """
    if path.suffix not in _SUFFIXES:
        raise SettingsError(f"expected a file name that ends in {', '.join(_SUFFIXES)}, got {path.name!r}")


def write_file(bars: History | Histories, path: Path) -> None:
    """Write bars atomically, in the format that the file name implies.

    Raises:
        StorageError: the file cannot be written.
    """
    from relay_client.common.files import open_for_atomic_write, write_table

    if path.suffix == ".json":
        with open_for_atomic_write(path) as file, io.TextIOWrapper(file, "utf-8") as text:
            write_json(bars, text)
    elif path.suffix == ".csv":
        write_table(bars.to_arrow().select(BAR_COLUMNS), path)
    else:
        write_table(bars.to_arrow(), path)


def write_json(bars: History | Histories, out: TextIO) -> None:
    """Write the query, status, missing ranges and bars as a JSON object, or a list of them for several tickers."""
    if isinstance(bars, dict):
        for index, one in enumerate(bars.values()):
            out.write("," if index else "[")
            write_json(one, out)
        out.write("]\n")
        return
    query = bars.query
    head = {
        "ticker": query.ticker,
        "period_seconds": query.period_seconds,
        "start": format_ns(query.start_ns),
        "end": format_ns(query.end_ns),
        "status": str(bars.status),
        "warning": bars.warning,
        "snapshot_id": bars.snapshot_id,
        "coverage": ranges_json(bars.coverage),
        "missing": ranges_json(bars.missing),
        "provisional": ranges_json(bars.provisional),
        "rows_changed": bars.rows_changed,
        "is_simulated": bars.is_simulated,
        "requests": [outcome.request_id for outcome in bars.requests],
    }
    out.write(json.dumps(head)[:-1] + ', "bars": [')
    for index, bar in enumerate(bars):
        row = {name: _to_json_value(getattr(bar, name)) for name in BAR_COLUMNS}
        out.write((",\n" if index else "\n") + json.dumps(row))
    out.write("]}\n")


def ranges_json(ranges: tuple[Range, ...]) -> list[dict[str, str]]:
    """Return ranges as objects of two times."""
    return [{"start": format_ns(r.start_ns), "end": format_ns(r.end_ns)} for r in ranges]


def _to_json_value(value: object) -> Any:
    """Return a cell as a JSON value."""
    if value is None or isinstance(value, int):
        return value
    if isinstance(value, Decimal):
        return plain_text(value)
    if isinstance(value, datetime):
        return value.isoformat().replace("+00:00", "Z")
    return str(value)
