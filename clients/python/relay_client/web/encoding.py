"""SDK values as JSON, and tables as JSON, CSV, Arrow or Parquet responses. No number is rounded."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import fields, is_dataclass
from datetime import datetime
from decimal import Decimal
from itertools import chain
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import quote

from fastapi.responses import StreamingResponse

from relay.model.contracts import AmountUnit, parse_unit
from relay.model.kinds.book.value import BookUpdate
from relay.model.kinds.kind import Record
from relay.model.kinds.quote.value import Quote
from relay.model.ranges import Range, describe
from relay.model.scaled import plain_text
from relay.model.times import format_ns
from relay_client.values.book import Book
from relay_client.values.tick import Tick

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = [
    "MEDIA_TYPES",
    "Format",
    "pages_response",
    "plain",
    "safe_name",
    "simulated_header",
    "table_response",
    "unit_summary",
]

Format = Literal["json", "csv", "arrow", "parquet"]
MEDIA_TYPES = {
    "json": "application/json",
    "csv": "text/csv",
    "arrow": "application/vnd.apache.arrow.stream",
    "parquet": "application/vnd.apache.parquet",
}
_TICK_FIELDS = ("ticker", "trade_id", "time_ns", "price", "amount", "quote_amount", "taker_buy", "backfill")
_TEXT_BATCH_ROWS = 500
_TEXT_BATCH_BYTES = 256 << 10
_ARROW_BATCH_ROWS = 32_768
_ARROW_BATCH_BYTES = 4 << 20


def plain(value: Any) -> Any:
    """Return a value made of JSON types.

    Decimals become strings. A field ``x_ns`` becomes ``x`` in ISO 8601, because JavaScript would round the integer.
    """
    if isinstance(value, Decimal):
        return plain_text(value)
    if isinstance(value, datetime):
        return value.isoformat().replace("+00:00", "Z")
    if isinstance(value, Range):
        value = {"start_ns": value.start_ns, "end_ns": value.end_ns}
    elif isinstance(value, Tick):
        value = {name: getattr(value, name) for name in _TICK_FIELDS}
    elif isinstance(value, Quote):
        value = value.as_dict() | unit_summary(value.amount_unit)
    elif isinstance(value, BookUpdate):
        named = unit_summary(parse_unit(value.ticker, value.message.amount_unit)) if value.is_snapshot else {}
        value = value.as_dict() | {"complete_range": value.complete_range, "depth": value.depth} | named
    elif isinstance(value, Record | Book):
        value = value.as_dict()
    elif is_dataclass(value):
        value = {field.name: getattr(value, field.name) for field in fields(value)}
    if isinstance(value, Mapping):
        return {
            name.removesuffix("_ns"): (format_ns(item) if item else None) if name.endswith("_ns") else plain(item)
            for name, item in value.items()
        }
    return [plain(item) for item in value] if isinstance(value, list | tuple) else value


def simulated_header(*, is_simulated: bool) -> dict[str, str]:
    """Return the header that marks simulated prices, in every format."""
    return {"Relay-Simulated": str(is_simulated).lower()}


def unit_summary(unit: AmountUnit | None) -> dict[str, str | None]:
    """Return the ``amount_unit`` entry of a response's summary."""
    return {"amount_unit": None if unit is None else str(unit)}


def safe_name(name: str, form: Format) -> str:
    """Return a file name of only letters, digits and hyphens."""
    return f"{re.sub('[^A-Za-z0-9]+', '-', name).strip('-')}.{form}"


def table_response(rows: pa.Table, form: Format, *, name: str, summary: Mapping[str, Any]) -> StreamingResponse:
    """Stream a table. JSON has the summary beside ``rows``; Arrow and Parquet have it in the schema's metadata."""
    return pages_response([rows], form, name=name, summary=summary)


def pages_response(
    pages: Iterable[pa.Table], form: Format, *, name: str, summary: Mapping[str, Any]
) -> StreamingResponse:
    """Stream pages of rows as one table. The pages are read one at a time, on a worker thread."""
    head = json.dumps(plain(summary))
    rows = (page.replace_schema_metadata({"market_relay": head}) for page in pages)
    headers = {
        "Relay-Status": str(summary["status"]),
        **simulated_header(is_simulated=bool(summary.get("is_simulated"))),
    }
    if missing := summary.get("missing"):
        headers["Relay-Missing"] = quote(describe(missing), safe=" ,:[]()")
    if unit := summary.get("amount_unit"):
        headers["Relay-Amount-Unit"] = quote(unit, safe=" ")
    if form == "json":
        return StreamingResponse(_stream_json(rows, head), media_type=MEDIA_TYPES[form], headers=headers)
    headers["Content-Disposition"] = f'attachment; filename="{safe_name(name, form)}"'
    body = _stream_arrow_ipc(rows) if form == "arrow" else _stream_csv_or_parquet(rows, form)
    return StreamingResponse(body, media_type=MEDIA_TYPES[form], headers=headers)


def _stream_json(pages: Iterable[pa.Table], head: str) -> Iterator[str]:
    from relay.model.row_bytes import split_into_bounded_tables

    yield head[:-1] + ', "rows": ['
    for index, part in enumerate(
        split_into_bounded_tables(pages, rows_max=_TEXT_BATCH_ROWS, bytes_max=_TEXT_BATCH_BYTES)
    ):
        yield ("," if index else "") + json.dumps(plain(part.to_pylist()))[1:-1]
    yield "]}"


def _stream_csv_or_parquet(pages: Iterator[pa.Table], container: str) -> Iterator[bytes | str]:
    """Yield the pages as CSV or Parquet. As this is a generator, the server runs all encoding on a worker thread."""
    from relay_client.common.files import encode_file_chunks

    if container == "csv":
        yield from (lines.decode() for lines in encode_file_chunks(map(_with_iso_times, pages), container))
    else:
        yield from encode_file_chunks(pages, container)


def _with_iso_times(rows: pa.Table) -> pa.Table:
    """Replace each column ``x_ns`` with ``x`` in ISO 8601, as in JSON responses. A time of 0 becomes null."""
    import pyarrow as pa
    import pyarrow.compute as pc

    from relay_client.common.csv_text import as_text

    for at, name in enumerate(rows.column_names):
        if name.endswith("_ns"):
            times = pc.if_else(pc.equal(rows[name], 0), None, rows[name]).cast(pa.timestamp("ns", "UTC"))
            texts = pc.replace_substring_regex(as_text(times), r"(\.\d*[1-9])0+Z", r"\1Z")
            rows = rows.set_column(at, name.removesuffix("_ns"), texts)
    return rows


def _stream_arrow_ipc(pages: Iterator[pa.Table]) -> Iterator[memoryview]:
    from relay.model.row_bytes import split_into_bounded_tables

    first = next(pages)
    yield memoryview(first.schema.serialize())
    for part in split_into_bounded_tables(
        chain([first], pages), rows_max=_ARROW_BATCH_ROWS, bytes_max=_ARROW_BATCH_BYTES
    ):
        for batch in part.combine_chunks().to_batches():
            yield memoryview(batch.serialize())
    yield memoryview(b"\xff\xff\xff\xff\x00\x00\x00\x00")  # the format's end-of-stream marker
