"""JSON and JSON Lines. Parsed by ``json`` with numbers kept as text, because pyarrow's reader rounds to doubles."""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

import pyarrow as pa

from relay.errors import SettingsError
from relay.files.content import FileContent
from relay.files.source import BATCH_ROWS, LINE_BYTES_MAX, RawTable, check_width

__all__ = ["json_table"]

DOCUMENT_BYTES_MAX: Final = 512 * 2**20
"""A single document is parsed in memory. JSON Lines are streamed and have no such limit."""
_ENVELOPES = ("bars", "candles", "trades", "ticks", "rates", "data", "result", "list", "elements")
_decode = json.JSONDecoder(parse_float=str, parse_int=str, parse_constant=str).decode


class _RowFault(str):
    """The error text that replaces a row which cannot be split into cells."""

    __slots__ = ()


def json_table(content: FileContent) -> RawTable:
    """Return the table of a JSON file."""
    facts: dict[str, str] = {}
    read: Callable[[], Iterable[Any]]
    if is_lines := _is_json_lines(content):
        read = lambda: map(_flattened, _read_json_line_rows(content, facts))  # noqa: E731
    else:
        with content.open() as stream:
            data = stream.read(DOCUMENT_BYTES_MAX + 1)
        if len(data) > DOCUMENT_BYTES_MAX:
            raise SettingsError(f"expected a JSON document of at most {DOCUMENT_BYTES_MAX >> 20} MiB; use JSON Lines")
        read = list(map(_flattened, _extract_rows(_decode(data.decode(content.encoding)), facts))).__iter__
    sample = [row for row in islice(read(), BATCH_ROWS) if not isinstance(row, _RowFault)]
    if not sample:
        raise SettingsError("expected a file of trades or candles, found no rows")
    kind = type(sample[0])
    _check_rows(sample, kind)
    header = tuple(dict.fromkeys(name for row in sample for name in row)) if kind is dict else None
    width = check_width(len(sample[0] if header is None else header))

    def row_or_width_fault(row: Any) -> Any:
        if type(row) is kind and header is None and len(row) != width:
            return _RowFault(f": expected {width} values, found {len(row)}")
        return row

    def cell(row: Any, at: int) -> Any:
        if type(row) is _RowFault or at == width:
            return row[:] if type(row) is _RowFault and at == width else None
        return row[at] if header is None else row.get(header[at])

    def batches(positions: Sequence[int]) -> Iterator[list[pa.Array]]:
        rows = map(row_or_width_fault, read())
        while part := list(islice(rows, BATCH_ROWS)):
            _check_rows([row for row in part if type(row) is not _RowFault], kind)
            yield [_to_string_array(cell(row, at) for row in part) for at in positions]

    return RawTable(
        "JSON Lines" if is_lines else "JSON",
        header,
        width,
        batches,
        lambda: content.fraction_read,
        facts,
        has_faults=True,
    )


def _is_json_lines(content: FileContent) -> bool:
    first, _, rest = content.head.decode(content.encoding, "ignore").strip().partition("\n")
    try:
        _decode(first)
    except ValueError:
        return False
    return bool(rest)


def _read_json_line_rows(content: FileContent, facts: dict[str, str]) -> Iterator[Any]:
    with content.open() as stream:
        text = io.TextIOWrapper(stream, content.encoding)
        for number, line in enumerate(iter(lambda: text.readline(LINE_BYTES_MAX + 1), ""), start=1):
            if len(line) > LINE_BYTES_MAX:
                raise SettingsError(f"expected lines of at most {LINE_BYTES_MAX} bytes, but line {number} is longer")
            try:
                value = _decode(line) if line.strip() else []
            except ValueError:
                value = _RowFault(f": expected JSON in line {number}, found {line[:80]!r}")
            is_row = isinstance(value, list) and value and not isinstance(value[0], list | dict)
            yield from [value] if is_row else _extract_rows(value, facts)


def _extract_rows(value: Any, facts: dict[str, str]) -> list[Any]:
    """Return the rows inside a saved REST answer, a pandas export or one of our own."""
    if not isinstance(value, dict):
        return value if isinstance(value, list) else [value]
    if isinstance(value.get("result"), dict) and "last" in value["result"]:
        return _kraken_rows(value["result"], facts)
    if "columns" in value and "data" in value:
        index = value.get("index") or [None] * len(value["data"])
        names = ["index", *map(str, value["columns"])]
        return [dict(zip(names, (at, *row), strict=True)) for at, row in zip(index, value["data"], strict=True)]
    if value and all(isinstance(column, dict) for column in value.values()) and not value.keys() & set(_ENVELOPES):
        if next(iter(value))[:1].isdigit():
            return [{"index": at, **row} for at, row in value.items()]
        check_width(len(value))
        return [
            {"index": at} | {name: cells.get(at) for name, cells in value.items()} for at in next(iter(value.values()))
        ]
    inner = next((value[name] for name in _ENVELOPES if isinstance(value.get(name), list | dict)), None)
    return [value] if inner is None else _with_envelope_symbol(_extract_rows(inner, facts), value, facts)


def _flattened(row: Any) -> Any:
    """Return one of Kraken Futures' public execution events as a row of a trade, and any other row as it is.

    ``{"event": {"Execution": {"execution": {"uid": "0e95", "timestamp": 1672707582961, "price": "16689.5",
    "quantity": "5", "takerOrder": {"tradeable": "PI_XBTUSD", "direction": "Sell"}}}}}``
    """
    if not (isinstance(row, dict) and isinstance(row.get("event"), dict)):
        return row
    try:
        trade = (row["event"].get("Execution") or row["event"]["execution"])["execution"]
        taker = trade["takerOrder"]
        values = {name: trade[name] for name in ("timestamp", "price", "quantity")}
        return values | {"exchange_trade_id": trade["uid"], "side": taker["direction"], "symbol": taker["tradeable"]}
    except LookupError, TypeError:
        return row


def _with_envelope_symbol(rows: list[Any], envelope: dict[str, Any], facts: dict[str, str]) -> list[Any]:
    """Copy the market named by the enclosing JSON object into the rows or ``facts``, for the ticker check."""
    market = envelope.get("ticker", envelope.get("symbol"))
    if not isinstance(market, str):
        return rows
    if all(isinstance(row, dict) for row in rows):
        return [row | {"symbol": row.get("symbol", market)} for row in rows]
    if facts.setdefault("symbol", market) != market:
        raise SettingsError(f"expected one market, found {facts['symbol']!r:.40} and {market!r:.40}; split the file")
    return rows


def _kraken_rows(result: dict[str, Any], facts: dict[str, str]) -> list[Any]:
    pairs = [name for name, rows in result.items() if isinstance(rows, list)]
    if len(pairs) != 1 or facts.setdefault("symbol", pairs[0]) != pairs[0]:
        raise SettingsError(f"expected a Kraken trades or OHLC answer of one pair, found {pairs}")
    facts["closed_until"] = str(result["last"])
    return list(result[pairs[0]])


def _check_rows(rows: Sequence[Any], kind: type) -> None:
    if kind not in (dict, list) or not all(type(row) is kind for row in rows):
        raise SettingsError("expected JSON objects or rows of values, one in each line or all in one list")


def _to_string_array(cells: Iterable[Any]) -> pa.Array:
    return pa.array([cell if cell is None or type(cell) is str else str(cell)[:80] for cell in cells], pa.string())
