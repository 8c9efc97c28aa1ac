"""Stored rows as the pages of a replay, and its windows as the batches of a subscription."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pyarrow as pa

from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import TICK
from relay.protocol.kinds.storage import PROVENANCE
from relay.protocol.ranges import Range
from relay.protocol.scaled import INT64_MAX
from relay_client.history.replay_reads import StoredTrack
from relay_client.history.stored_records import records_of
from relay_client.history.tick_page import TickPage
from relay_client.live.batches import DECIMAL_COLUMNS, SCALED_COLUMNS, Batcher
from relay_client.live.tracks import Page, Part, Window
from relay_client.values.tick import Origin

__all__ = ["batch_of", "pages_of_track"]

_PAGE_ROWS = 32_768


def pages_of_track(track: StoredTrack) -> Callable[[int], Page]:
    """Return a reader of the track's pages."""
    kind, span, decimals = track.pages.kind, track.span, track.decimals
    unused = ("time", "exchange_trade_id", "is_block", *PROVENANCE) if kind is TICK else ()
    columns = pa.schema(column for column in kind.storage.columns if column.name not in unused)

    def read(start_ns: int) -> Page:
        nonlocal decimals
        within = Range(max(start_ns, span.start_ns), span.end_ns)
        rows, end_ns = track.pages.read(track.ticker, within, _PAGE_ROWS, columns)
        rows, end_ns = rows.combine_chunks(), end_ns if end_ns < span.end_ns else INT64_MAX
        if kind is not TICK:
            return Page(rows["time_ns"].to_numpy(), end_ns, partial(_records, kind, rows, track.unit), kind, rows)
        ticks = TickPage(rows, decimals)
        if decimals is not None and len(rows):
            # A ticker's scale may have to grow, but it does not flutter from page to page.
            decimals = int(ticks.scaled["price"][1].min()), int(ticks.scaled["amount"][1].min())
        return Page(rows["time_ns"].to_numpy(), end_ns, ticks.ticks, kind, rows, ticks)

    return read


def _records(kind: Kind, rows: pa.Table, unit: str, start: int, end: int) -> Iterator[Any]:
    return records_of(kind, rows.slice(start, end - start), unit)


def batch_of(window: Window, kind: Kind, *, is_scaled: bool) -> pa.RecordBatch | None:
    """Return a window's items of one kind in the columns that a subscription gives them; None if it has none."""
    if any(page.kind is None and not page.is_events for page, _, _ in window.parts):
        batcher = Batcher(kind, is_scaled=is_scaled)
        loose = [part for part in window.parts if part.page.kind is None]
        if batcher.add(item for page, start, end in loose for item in page.items(start, end)):
            # Objects that were handed to a player have no columns.
            items = [item for page, start, end in window.parts for item in page.items(start, end)]
            batcher = Batcher(kind, is_scaled=is_scaled)
            batcher.add(items[index] for index in window.order.tolist())
            return batcher.flush()
    if len(parts := [part for part in window.parts if part.page.kind is kind]) < len(window.parts):
        window = Window.of(parts)
    if not parts:
        return None
    rows = pa.concat_batches([_rows(part) for part in parts])
    rows = rows.take(window.order) if len(parts) > 1 else rows
    if kind is not TICK:
        return rows.drop_columns([name for name in rows.column_names if name in PROVENANCE])
    schema = SCALED_COLUMNS if is_scaled else DECIMAL_COLUMNS
    made = {
        "trade_id": rows["trade_number"].cast(pa.string()),
        "time": rows["time_ns"].view(schema.field("time").type),
        "received_at": rows["received_ns"].view(schema.field("time").type),
        "origin": pa.repeat(pa.scalar(str(Origin.HISTORY), pa.string()), len(rows)),
    }
    return pa.RecordBatch.from_arrays([made[n] if n in made else rows[n] for n in schema.names], schema=schema)


def _rows(part: Part) -> pa.RecordBatch:
    page, start, end = part
    [rows] = page.rows.slice(start, end - start).to_batches()  # type: ignore[union-attr]
    if page.ticks is not None and page.ticks.is_scaled:
        rows = rows.drop_columns(["price", "amount", "quote_amount"])
        for name, (units, decimals) in page.ticks.scaled.items():
            rows = rows.append_column(name, pa.array(units[start:end]))
            rows = rows.append_column(f"{name}_decimals", pa.array(decimals[start:end]))
    return rows
