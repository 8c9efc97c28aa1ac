"""Stored series whose time has every grade."""

import pyarrow as pa

from relay.model.evidence import CHECKED_NUMBER, LOCAL_NUMBERS, Span, SpanSource
from relay.model.kinds.registry import KINDS
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.writer import open_writable_tables
from tests.support.stored.feed_rows import feed_rows


def minute_range(start_ns, first, end):
    return Range(start_ns + first * MINUTE_NS, start_ns + end * MINUTE_NS)


def store_minutely(settings, kind, ticker, start_ns, minutes, *, first=LOCAL_NUMBERS[-1] // 2, checked=()):
    """Store a row at each of some minutes, numbered by its minute, and mark ranges as checked."""
    name = KINDS[kind].storage.table
    rows = pa.concat_tables(feed_rows(kind, [ticker], [start_ns + at * MINUTE_NS], first + at) for at in minutes)
    marks = [Span(one.start_ns, one.end_ns, last=CHECKED_NUMBER) for one in checked]
    tables = open_writable_tables(settings)
    tables.commit_series(name, [store(FeedBatch(tables.version(name), rows), Policy.APPEND)])
    if marks:
        spans = (span_row(ticker, one, source=SpanSource.CHECK, origin="checked", kind=kind) for one in marks)
        tables.merge_spans(spans_table(spans))
