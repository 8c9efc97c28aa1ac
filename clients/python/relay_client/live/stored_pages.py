"""Reads stored rows into a replay's pages, and converts merged pages to Arrow batches like a subscription's."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import QUOTE, TICK
from relay.model.kinds.storage import PROVENANCE
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.tables.read.quote_times import with_exchange_times
from relay.tables.rows.receipts import RECEIPT_COLUMNS
from relay_client.live.batches import DECIMAL_COLUMNS, SCALED_COLUMNS, Batcher
from relay_client.live.played_books import PlayedBooks
from relay_client.live.tracks import MergedSlices, Page, PageSlice
from relay_client.stored.books.flows import UpdatePages
from relay_client.stored.lives import settlements_outside
from relay_client.stored.quotes.dated_rows import IS_ESTIMATED
from relay_client.stored.replay.arrivals import ArrivalBuffer
from relay_client.stored.replay.reads import StoredTrack
from relay_client.stored.stored_records import rows_to_records
from relay_client.stored.tick_page import TickPage
from relay_client.values.tick import Origin

__all__ = ["track_page_reader", "window_to_batch"]

_PAGE_ROWS = 32_768
_NextRows = Callable[[int], tuple[pa.Table, np.ndarray, int]]
"""A function that is given the previous page's end, and returns the next page's rows, play times and end."""


def track_page_reader(track: StoredTrack) -> Callable[[int], Page]:
    """Return a reader of the track's pages."""
    kind = track.pages.kind
    decimals = track.decimals
    next_rows = _track_row_reader(track)
    quotes = track.pages.quotes_of(track.ticker) if isinstance(track.pages, UpdatePages) else None
    books = None if track.book_depth is None else PlayedBooks(track.ticker, track.book_depth, track.unit, quotes)

    def read(start_ns: int) -> Page:
        nonlocal decimals
        rows, times, end_ns = next_rows(start_ns)
        rows = rows.combine_chunks()
        if books is not None and len(rows):
            return Page(times, end_ns, books.add(rows), kind, rows)
        if track.dated is not None:
            items = partial(_records_with_estimate_marks, kind, rows, track.unit)
            return Page(times, end_ns, items, kind, rows.drop_columns(IS_ESTIMATED))
        if kind is not TICK:
            return Page(times, end_ns, partial(_records, kind, rows, track.unit), kind, rows)
        ticks = TickPage(rows, decimals)
        if decimals is not None and len(rows):
            # Carry the decimals over to the next page, so that a ticker's scale may grow but never shrinks.
            decimals = int(ticks.scaled["price"][1].min()), int(ticks.scaled["amount"][1].min())
        return Page(times, end_ns, ticks.ticks, kind, rows, ticks)

    return read


def _track_row_reader(track: StoredTrack) -> _NextRows:
    span = track.span
    if track.arrivals is not None:
        return _retiming_reader(
            _stored_row_reader(track, span, RECEIPT_COLUMNS), ArrivalBuffer(track.arrivals, span.start_ns).add
        )
    if track.dated is not None:
        return _retiming_reader(_stored_row_reader(track, track.dated.read_span), track.dated.add)
    return _stored_row_reader(track, span)


def _stored_row_reader(track: StoredTrack, span: Range, needed: Sequence[str] = ()) -> _NextRows:
    kind = track.pages.kind
    unused = {"time", "exchange_trade_id", "is_block", *PROVENANCE} - set(needed) if kind is TICK else set()
    columns = pa.schema(column for column in kind.storage.columns if column.name not in unused)

    def read(start_ns: int) -> tuple[pa.Table, np.ndarray, int]:
        within = Range(max(start_ns, span.start_ns), span.end_ns)
        rows, end_ns = track.pages.read(track.ticker, within, _PAGE_ROWS, columns)
        rows = settlements_outside(rows, track.unsettled)
        if kind is QUOTE and track.clock is not None:
            rows = with_exchange_times(rows, track.clock)
        return rows, rows["time_ns"].to_numpy(), end_ns if end_ns < span.end_ns else INT64_MAX

    return read


def _retiming_reader(stored: _NextRows, add: Callable[[pa.Table, int], tuple[pa.Table, np.ndarray, int]]) -> _NextRows:
    read_ns = 0

    def read(_: int) -> tuple[pa.Table, np.ndarray, int]:
        nonlocal read_ns
        rows, _times, end_ns = stored(read_ns)
        due = add(rows, end_ns)
        read_ns = end_ns
        return due

    return read


def _records(kind: Kind, rows: pa.Table, unit: str, start: int, end: int) -> Iterator[Any]:
    return rows_to_records(kind, rows.slice(start, end - start), unit)


def _records_with_estimate_marks(kind: Kind, rows: pa.Table, unit: str, start: int, end: int) -> Iterator[Any]:
    flags = rows[IS_ESTIMATED][start:end].to_pylist()
    for record, is_estimated in zip(_records(kind, rows, unit, start, end), flags, strict=True):
        if is_estimated:
            record.mark_time_as_estimated()
        yield record


def window_to_batch(window: MergedSlices, kind: Kind, *, is_scaled: bool) -> pa.RecordBatch | None:
    """Return a window's items of one kind in the columns that a subscription gives them; None if it has none."""
    if any(page.kind is None and not page.is_events for page, _, _ in window.parts):
        batcher = Batcher(kind, is_scaled=is_scaled)
        loose = [part for part in window.parts if part.page.kind is None]
        if batcher.add(item for page, start, end in loose for item in page.items(start, end)):
            # Some items are Python objects without Arrow rows, so build the whole batch from objects.
            items = [item for page, start, end in window.parts for item in page.items(start, end)]
            batcher = Batcher(kind, is_scaled=is_scaled)
            batcher.add(items[index] for index in window.order.tolist())
            return batcher.flush()
    parts = [part for part in window.parts if part.page.kind is kind]
    if len(parts) < len(window.parts):
        window = MergedSlices.of(parts)
    if not parts:
        return None
    rows = pa.concat_batches([_slice_to_batch(part) for part in parts])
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


def _slice_to_batch(part: PageSlice) -> pa.RecordBatch:
    page, start, end = part
    [rows] = page.rows.slice(start, end - start).to_batches()  # type: ignore[union-attr]
    if page.ticks is not None and page.ticks.is_scaled:
        rows = rows.drop_columns(["price", "amount", "quote_amount"])
        for name, (units, decimals) in page.ticks.scaled.items():
            rows = rows.append_column(name, pa.array(units[start:end]))
            rows = rows.append_column(f"{name}_decimals", pa.array(decimals[start:end]))
    return rows
