"""The first and last rows of a result as a table of text or HTML, with the prices first."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from html import escape
from textwrap import shorten
from typing import TYPE_CHECKING

from relay.access.redaction import escape_control_codes
from relay.model.scaled import plain_text

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["Preview", "columns_in_display_order", "frame_column_order"]

_EDGE_ROWS = 5
_COLUMNS_MAX = 12
_CELL_MAX = 40
_COLUMN_SEPARATOR = "  "
_MAIN_PRICE_COLUMNS = frozenset({"close", "bid_price", "ask_price", "asks[0].price", "bids[0].price"})
_BOOKKEEPING = frozenset(
    {"ticker", "period_seconds", "number", "trade_number", "sequence", "log_partition", "log_offset", "revision"}
    | {"imported_from", "fetched_from", "exchange_trade_id", "first_trade_id", "last_trade_id", "backfill", "is_block"}
)


def columns_in_display_order(columns: pa.Schema) -> list[str]:
    """Return the column names in display order: prices and amounts, other market data, then storage details."""
    import pyarrow as pa

    def column_sort_key(field: pa.Field) -> int:
        if pa.types.is_decimal(field.type):
            return 0
        return 2 if _is_bookkeeping(field.name) else 1

    return [field.name for field in sorted(columns, key=column_sort_key)]


def frame_column_order(columns: pa.Schema) -> list[str]:
    """Return the column names with the main ones first and last, since pandas prints only the ends of a wide frame."""
    names = columns_in_display_order(columns)
    places = {}
    if "close" in names:
        places = {"close": -1, "quote_volume": 1, "volume": 2}
    elif names[:1] == ["bid_price"]:
        places = {"ask_amount": 1, "ask_price": 2, "exchange_time_ns": 3, "quote_clock": 4}
    elif names[:1] == ["price"]:
        places = {"quote_amount": 1, "taker_buy": 2}
    return sorted(names, key=lambda name: places.get(name, 0))


@dataclass(frozen=True, slots=True)
class Preview:
    """The first and last rows of a table as text cells. ``rows[0]`` holds the column names."""

    caption: str
    rows: Sequence[Sequence[str]]

    @classmethod
    def of(cls, caption: str, table: pa.Table, index: Sequence[str]) -> Preview:
        """Preview the index and the first columns of market data, without storage details or empty columns."""
        import pyarrow as pa

        is_cut = len(table) > 2 * _EDGE_ROWS
        edges = pa.concat_tables([table[:_EDGE_ROWS], table[-_EDGE_ROWS:]]) if is_cut else table
        others = [
            name for name in columns_in_display_order(table.schema) if name not in index and not _is_bookkeeping(name)
        ]
        names = [*index, *(name for name in others if table[name].null_count < len(table))][:_COLUMNS_MAX]
        rows = [list(row) for row in zip(*(_format_cells(edges[name]) for name in names), strict=True)]
        if is_cut:
            rows.insert(_EDGE_ROWS, ["…"] * len(names))
        return cls(caption, [names, *rows] if rows else [])

    def text(self, width: int) -> str:
        """Return the table as text of about this width. To fit, drop columns from the right, except the main prices."""
        widths = {at: max(map(len, column)) for at, column in enumerate(zip(*self.rows, strict=True))}
        spare = [at for at in widths if at > 1 and self.rows[0][at] not in _MAIN_PRICE_COLUMNS]
        while spare and sum(widths.values()) + len(_COLUMN_SEPARATOR) * (len(widths) - 1) > width:
            del widths[spare.pop()]
        lines = [_COLUMN_SEPARATOR.join(row[at].rjust(own) for at, own in widths.items()) for row in self.rows]
        if hidden := [name for names in self.rows[:1] for at, name in enumerate(names) if at not in widths]:
            lines.append(shorten(f"too wide to show: {', '.join(hidden)}", max(width, _CELL_MAX), placeholder=" …"))
        return "\n".join([self.caption, *lines])

    def html(self) -> str:
        """Return a table for a notebook."""
        rows = (
            "".join(f"<td>{escape(cell)}</td>" if place else f"<th>{escape(cell)}</th>" for cell in row)
            for place, row in enumerate(self.rows)
        )
        return f"<p>{escape(self.caption)}</p><table>{''.join(f'<tr>{row}</tr>' for row in rows)}</table>"


def _is_bookkeeping(name: str) -> bool:
    return name in _BOOKKEEPING or name.endswith("_ns")


def _format_cells(column: pa.ChunkedArray) -> list[str]:
    """Format a column's values, all with the same number of decimals, so that they line up."""
    values = column.to_pylist()
    present = [value for value in values if value is not None]
    if present and isinstance(present[0], Decimal):
        decimals = max(len(plain_text(value).partition(".")[2]) for value in present)
        return ["" if value is None else f"{value:.{decimals}f}" for value in values]
    if present and isinstance(present[0], datetime):
        precision = "milliseconds" if any(value.microsecond for value in present) else "seconds"
        return ["" if value is None else value.isoformat(" ", precision).replace("+00:00", "Z") for value in values]
    return ["" if value is None else _truncated_text(value) for value in values]


def _truncated_text(value: object) -> str:
    text = f"{value:.10g}" if isinstance(value, float) else " ".join(escape_control_codes(str(value)).split())
    return text if len(text) <= _CELL_MAX else f"{text[: _CELL_MAX - 1]}…"
