"""A stored range of any size as Arrow batches."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from relay.model.periods import SECOND_NS, align_up_ns
from relay.model.ranges import Range, describe, intersect, subtract
from relay.model.times import TimeUnit
from relay.protocol.topics import MarketTopic
from relay.protocol.v1 import request_pb2
from relay.tables.time_limits import time_limit, time_limit_s
from relay_client.common.arguments import checked_stored_kind
from relay_client.common.flow import Flow, call, run, run_async
from relay_client.common.times import SpanLike, TimeLike, parse_range
from relay_client.connection.context import ClientContext
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.market_flows import check_readable
from relay_client.stored.derived import Derivable, add_derived_bars, find_derivable
from relay_client.stored.record_pages import PAGE_ROWS, DistinctPages
from relay_client.stored.result import BAR_COLUMNS
from relay_client.stored.table_reads import read_history
from relay_client.stored.tick_flows import check_ticker_if_empty, read_reports
from relay_client.stored.verdicts import warn_if_differing
from relay_client.values.completeness import Completeness

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["StoredBatches", "read_batches"]

_Page = tuple["pa.Table", int]


@dataclass(frozen=True, slots=True, repr=False, eq=False)
class StoredBatches:
    """The rows of one topic and range, ascending by time. Iterate it with ``for`` or ``async for``, as often as needed.

    Attributes:
        schema: of every batch: the columns of ``ticks``, ``records`` or ``history``.
        missing: the parts of the range that were not known to be stored in full when the call was made.
        completeness: the full report; None for bars.
        warning: names the time outside the market's life, and that below the ``grade`` asked for.
        ended_at_ns: the end that the exchange has stated, if the range reaches beyond it.
    """

    topic: str
    span: Range
    schema: pa.Schema
    missing: tuple[Range, ...]
    completeness: Completeness | None
    _read: Callable[[Range], _Page]
    _stored_span: Range | None = None
    warning: str = ""
    ended_at_ns: int | None = None

    @property
    def _read_span(self) -> Range:
        """The range on the clock of the stored rows."""
        return self._stored_span or self.span

    def __iter__(self) -> Iterator[pa.RecordBatch]:
        start_ns = self._read_span.start_ns
        while start_ns < self._read_span.end_ns:
            batches, start_ns = self._read_page_batches(start_ns)
            yield from batches

    async def __aiter__(self) -> AsyncIterator[pa.RecordBatch]:
        start_ns = self._read_span.start_ns
        while start_ns < self._read_span.end_ns:
            batches, start_ns = await run_async(call(partial(self._read_page_batches, start_ns)))
            for batch in batches:
                yield batch

    def __repr__(self) -> str:
        state = f"missing {describe(self.missing)}" if self.missing else "nothing missing"
        return f"StoredBatches({self.topic}, {self.span}: {state})"

    def to_reader(self) -> pa.RecordBatchReader:
        """Return the batches as a stream, which DuckDB, polars and pyarrow's writers accept."""
        import pyarrow as pa

        return pa.RecordBatchReader.from_batches(self.schema, iter(self))

    def mapped(self, change: Callable[[pa.Table], pa.Table], schema: pa.Schema) -> StoredBatches:
        """Return these batches with a function applied to each page, which gives rows of a new schema."""

        def read(span: Range) -> _Page:
            rows, end_ns = self._read(span)
            return change(rows), end_ns

        return replace(self, schema=schema, _read=read)

    def _read_page_batches(self, start_ns: int) -> tuple[list[pa.RecordBatch], int]:
        rows, end_ns = self._read(Range(start_ns, self._read_span.end_ns))
        return list(filter(len, rows.cast(self.schema).combine_chunks().to_batches())), end_ns


def read_batches(
    context: ClientContext,
    wanted: MarketTopic,
    *,
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    unit: TimeUnit | None,
    timeout_s: float | None,
) -> Flow[StoredBatches]:
    """Return lazy batches with the range's missing time. The rows are read only during iteration."""
    span = Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns()))
    ticker = str(wanted.ticker)
    period = wanted.period_seconds
    context.session.check_usable()
    reply = yield from context.fetch_probe_reply(timeout_s=timeout_s)
    if period is None:
        kind = checked_stored_kind(wanted.kind)
        report = (yield from read_reports(context, kind, [ticker], span, timeout_s=timeout_s))[ticker]
        yield from check_ticker_if_empty(context, report, timeout_s=timeout_s)
        yield from warn_if_differing(context, ticker, kind.name, span, timeout_s)
        read = partial(DistinctPages(context, reply, kind).read, ticker, rows=PAGE_ROWS, columns=None)
        return StoredBatches(str(wanted), span, kind.storage.columns, report.missing_ranges, report, read)

    import pyarrow as pa

    from relay.tables.schema import OHLC_COLUMNS

    starts = Range(align_up_ns(span.start_ns, period), align_up_ns(span.end_ns, period))
    found = yield from context.read(lambda t: t.series_coverage(ticker, period, within=starts), timeout_s=timeout_s)
    derivable = yield from find_derivable(
        context, ticker, period, subtract(starts, found.delivered), now_ns=time.time_ns(), timeout_s=timeout_s
    )
    if not (served := [*found.delivered, *derivable.ranges]):
        yield from check_readable(context, ticker, timeout_s=timeout_s)
    schema = pa.schema(map(OHLC_COLUMNS.field, BAR_COLUMNS))
    bars = partial(time_limit(time_limit_s())(_read_bar_page), context, reply, wanted, derivable)
    return StoredBatches(str(wanted), starts, schema, tuple(subtract(starts, served)), None, bars)


def _read_bar_page(
    context: ClientContext, reply: request_pb2.ProbeReply, topic: MarketTopic, derivable: Derivable, span: Range
) -> _Page:
    ticker = str(topic.ticker)
    period = topic.period_seconds or 0
    end_ns = min(span.end_ns, span.start_ns + PAGE_ROWS // 2 * period * SECOND_NS)
    if ahead := intersect(span, derivable.ranges):
        # Size the page by the shorter source bars, since those are loaded into memory too.
        reach_ns = ahead[0].start_ns + PAGE_ROWS // 2 * derivable.shortest_seconds * SECOND_NS
        end_ns = min(end_ns, align_up_ns(reach_ns, period))
    with context.lake.reader(reply) as tables:
        found = read_history(tables, HistoryQuery(ticker, period, span.start_ns, end_ns, fetch=False), ())
        made = intersect(Range(span.start_ns, end_ns), ahead)
        if not (len(found) or made) and end_ns < span.end_ns:
            end_ns = tables.nth_bar_start_ns(ticker, period, within=Range(end_ns, span.end_ns), n=1) or span.end_ns
            end_ns = min(end_ns, ahead[0].start_ns) if ahead else end_ns
    if made:
        found = run(add_derived_bars(context, replace(found, missing=tuple(made)), now_ns=end_ns))
    return found.to_arrow(), end_ns
