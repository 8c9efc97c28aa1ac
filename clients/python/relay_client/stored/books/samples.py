"""Flows that sample the stored books of one ticker or several: whole, or in batches."""

from __future__ import annotations

import time
from array import array
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, get_args

from relay.errors import PeerError, SettingsError
from relay.model.books.cost import OrderSize
from relay.model.contracts import AmountUnit, parse_unit
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range, union
from relay.model.research_arguments import checked_size
from relay.model.time_arguments import parse_interval_ns
from relay.model.times import TimeUnit
from relay.protocol.codes import ErrorCode
from relay_client.common.arguments import check_choice, flag, whole
from relay_client.common.flow import Flow, call, run_async
from relay_client.common.times import SpanLike, TimeLike, parse_range, parse_time_ns
from relay_client.market_flows import check_readable, collect_unknown_ticker, has_simulated_rows, warn_unknown
from relay_client.stored.books.fetching import BookFetch, daily_covering_ranges
from relay_client.stored.books.flows import SAMPLE_DEPTH_MAX, open_book_rows, open_quotes
from relay_client.stored.books.results import BookSamples
from relay_client.stored.units import read_unit_text
from relay_client.ticker_lists import ByTicker, expand_tickers, names_several
from relay_client.values.book import known_unit

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.model.books.confirmation import StoredQuotes
    from relay.model.books.samples import PricedOrder
    from relay.model.books.stored import ReadPage
    from relay_client.connection.context import ClientContext

__all__ = [
    "Amounts",
    "BookBatches",
    "SampleClock",
    "SampleTimes",
    "Sampling",
    "missing_samples",
    "read_book_batches",
    "read_book_samples",
    "sample_times",
]

Amounts = Literal["market", "base"]
SampleClock = Literal["exchange", "receipt"]
SampleTimes = TimeLike | Iterable[TimeLike]
_SAMPLED_LEVELS_MAX = 10_000_000
_BATCH_LEVELS = 200_000


@dataclass(frozen=True, slots=True)
class Sampling:
    """The validated arguments of ``book_samples`` or ``book_batches``.

    Attributes:
        times: in the caller's order.
        step_ns: the sampling interval; 1 if the times were given with ``at``.
    """

    span: Range
    times: Sequence[int]
    step_ns: int
    depth: int
    is_in_base: bool
    order: OrderSize | None
    fetch: BookFetch
    beyond_range: bool
    by_receipt: bool

    @classmethod
    def of(
        cls,
        *,
        start: TimeLike | None,
        end: TimeLike | None,
        last: SpanLike | None,
        unit: TimeUnit | None,
        every: SpanLike,
        at: SampleTimes | None,
        depth: int,
        amounts: Amounts,
        cost_amount: object,
        cost_value: object,
        fetch: BookFetch,
        beyond_range: bool,
        clock: SampleClock,
    ) -> Sampling:
        """Validate a call's arguments, and compute the sample times."""
        depth = whole("depth", depth, low=1, high=SAMPLE_DEPTH_MAX, code=ErrorCode.INVALID_LIMIT)
        check_choice("amounts", amounts, ("market", "base"))
        flag("beyond_range", beyond_range)
        is_in_base = amounts == "base"
        order = _order_size(cost_amount, cost_value, is_in_base=is_in_base)
        check_choice("clock", clock, get_args(SampleClock))
        span, times, step_ns = sample_times(start=start, end=end, last=last, unit=unit, every=every, at=at)
        return cls(span, times, step_ns, depth, is_in_base, order, fetch, beyond_range, clock == "receipt")

    def fetched(self, context: ClientContext, ticker: str, timeout_s: float | None) -> Flow[str]:
        """With ``fetch=True``, fetch the books that the samples need. Return why some stay missing, if any do."""
        if not self.fetch.is_on:
            return ""
        spans = [self.span] if isinstance(self.times, range) else daily_covering_ranges(self.times)
        return (yield from self.fetch.run(context, ticker, spans, timeout_s))


@dataclass(frozen=True, slots=True, eq=False)
class BookBatches:
    """Samples of books as Arrow batches, in flat memory. Iterate it with ``for`` or ``async for``.

    The rows ascend by time, and those of one time are in one batch, in the order of ``tickers``.

    Attributes:
        schema: of every batch: the columns of :class:`BookSamples`.
        unknown: the tickers that were left out, because they are neither listed nor stored.
        warning: why a fetch has left something missing.
    """

    tickers: tuple[str, ...]
    span: Range
    schema: pa.Schema
    unknown: tuple[str, ...]
    _batches: Callable[[], Iterator[pa.RecordBatch]]
    warning: str = ""

    def __iter__(self) -> Iterator[pa.RecordBatch]:
        return self._batches()

    async def __aiter__(self) -> AsyncIterator[pa.RecordBatch]:
        batches = iter(self)
        while (batch := await run_async(call(partial(next, batches, None)))) is not None:
            yield batch

    def to_reader(self) -> pa.RecordBatchReader:
        """Return the batches as a stream, which DuckDB, polars and pyarrow's writers accept."""
        import pyarrow as pa

        return pa.RecordBatchReader.from_batches(self.schema, iter(self))


@dataclass(frozen=True, slots=True)
class _Source:
    """One ticker's stored book. ``converted`` is the unit of its amounts, if they are wanted in the base asset."""

    ticker: str
    read: ReadPage
    quotes: StoredQuotes
    unit_text: str
    converted: AmountUnit | None
    order: PricedOrder | None


def read_book_samples(
    context: ClientContext, tickers: str | Iterable[str], sampling: Sampling, *, timeout_s: float | None
) -> Flow[BookSamples | ByTicker[BookSamples]]:
    """Sample the stored books of one or more tickers, all at the same times."""
    names = yield from _expanded_tickers(context, tickers, sampling, timeout_s)
    count = len(sampling.times) * len(names)
    if count * sampling.depth > _SAMPLED_LEVELS_MAX:
        raise SettingsError(
            f"expected at most {_SAMPLED_LEVELS_MAX:,} samples times depth, got {count:,} times {sampling.depth}; "
            "read the range in parts or with book_batches(), or run `relay job sample-books`",
            code=ErrorCode.TOO_MANY_ROWS,
        )
    if not names_several(tickers):
        return (yield from _fetch_and_read_samples(context, names[0], sampling, timeout_s))
    found = ByTicker[BookSamples]()
    unknown: dict[str, PeerError] = {}
    for name in names:
        with collect_unknown_ticker(name, unknown):
            found[name] = yield from _fetch_and_read_samples(context, name, sampling, timeout_s)
    found.unknown = _report_unknown(unknown, names)
    return found


def read_book_batches(
    context: ClientContext, tickers: str | Iterable[str], sampling: Sampling, *, timeout_s: float | None
) -> Flow[BookBatches]:
    """Open the books, which are sampled while the batches are iterated."""
    from relay.model.books.samples import sample_table

    if _ascending_order(sampling.times) is not None:
        raise SettingsError("at: expected ascending times for batches; sort them", code=ErrorCode.INVALID_TIME)
    names = yield from _expanded_tickers(context, tickers, sampling, timeout_s)
    sources: list[_Source] = []
    unknown: dict[str, PeerError] = {}
    warnings: list[str] = []
    for name in names:
        with collect_unknown_ticker(name, unknown):
            if warning := (yield from sampling.fetched(context, name, timeout_s)):
                warnings.append(f"{name}: {warning}")
            source = yield from _open_source(context, name, sampling, timeout_s)
            yield from check_readable(context, source.ticker, timeout_s=timeout_s)
            sources.append(source)
    left_out = _report_unknown(unknown, names)
    schema = sample_table(sources[0].read, "", (), sampling.depth, sources[0].order).schema
    kept = tuple(source.ticker for source in sources)
    return BookBatches(kept, sampling.span, schema, left_out, partial(_batches, sources, sampling), "; ".join(warnings))


def sample_times(
    *,
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    unit: TimeUnit | None,
    every: SpanLike,
    at: SampleTimes | None,
) -> tuple[Range, Sequence[int], int]:
    """Return a call's range, its sample times in the caller's order, and their interval in ns (1 with ``at``)."""
    from relay.model.books.samples import grid_of

    if at is None:
        span = Range(*parse_range(start=start, end=end, last=last, unit=unit, now_ns=time.time_ns()))
        grid = grid_of(span, parse_interval_ns(every))
        return span, grid, grid.step
    if any(one is not None for one in (start, end, last)) or every != "1s":
        raise SettingsError(
            "expected either at, or a range with every, got both; leave one out", code=ErrorCode.INVALID_RANGE
        )
    times = _parse_times(at, unit)
    span = Range(min(times, default=0), max(times, default=-1) + 1)
    return span, times, 1


def missing_samples(
    context: ClientContext, ticker: str, rows: pa.Table, span: Range, step_ns: int
) -> Flow[tuple[Range, ...]]:
    """Return the time ranges of the invalid samples. If none is valid, check that the ticker is known."""
    unknown = rows["time_ns"].to_numpy()[~rows["is_valid"].to_numpy().astype(bool)].tolist()
    if len(unknown) < len(rows):
        return tuple(union(Range(time_ns, min(time_ns + step_ns, span.end_ns)) for time_ns in unknown))
    yield from check_readable(context, ticker, timeout_s=None)
    return (span,) if unknown else ()


def _order_size(amount: object, value: object, *, is_in_base: bool) -> OrderSize | None:
    if amount is not None and value is not None:
        raise SettingsError("expected cost_amount or cost_value, got both; leave one out")
    if amount is not None:
        return OrderSize("base" if is_in_base else "amount", checked_size("cost_amount", amount))
    return None if value is None else OrderSize("value", checked_size("cost_value", value))


def _parse_times(at: SampleTimes, unit: TimeUnit | None) -> Sequence[int]:
    import pyarrow as pa

    # Iterating a series of Polars would drop the nanoseconds.
    given: Any = at.to_arrow() if hasattr(at, "to_arrow") else at
    if isinstance(given, pa.Array | pa.ChunkedArray):
        if pa.types.is_timestamp(given.type) and given.type.tz:
            unit = given.type.unit
            given = given.cast(pa.int64())
        given = given.to_pylist()
    several: Iterable[Any] = given if isinstance(given, Iterable) and not isinstance(given, str | bytes) else [given]
    return array("q", (parse_time_ns(one, unit=unit, what="at") for one in several))


def _ascending_order(times: Sequence[int]) -> pa.Array | None:
    """Return the indexes that sort the times; None if they ascend already."""
    import numpy as np
    import pyarrow as pa

    if isinstance(times, range) or (np.diff(times) >= 0).all():
        return None
    return pa.array(np.argsort(times, kind="stable"))


def _expanded_tickers(
    context: ClientContext, tickers: str | Iterable[str], sampling: Sampling, timeout_s: float | None
) -> Flow[list[str]]:
    if not names_several(tickers):
        return [tickers]  # type: ignore[list-item]
    since_ns = sampling.span.start_ns
    return (yield from expand_tickers(context, tickers, kind=BOOK.name, since_ns=since_ns, timeout_s=timeout_s))


def _report_unknown(unknown: dict[str, PeerError], names: Sequence[str]) -> tuple[str, ...]:
    if len(unknown) == len(names):
        raise unknown[names[0]]
    warn_unknown(unknown)
    return tuple(unknown)


def _open_source(context: ClientContext, ticker: str, sampling: Sampling, timeout_s: float | None) -> Flow[_Source]:
    from relay.model.books.samples import PricedOrder

    ticker, read = yield from open_book_rows(context, ticker, sampling.span, timeout_s)
    quotes = yield from open_quotes(context, ticker, timeout_s)
    text = yield from read_unit_text(context, ticker, timeout_s=timeout_s)
    if not sampling.is_in_base and sampling.order is None:
        return _Source(ticker, read, quotes, text, None, None)
    if parse_unit(ticker, text) is None:
        yield from check_readable(context, ticker, timeout_s=timeout_s)
    unit = known_unit(ticker, text)
    order = None if sampling.order is None else PricedOrder(sampling.order, unit)
    return _Source(ticker, read, quotes, text, unit if sampling.is_in_base else None, order)


def _fetch_and_read_samples(
    context: ClientContext, ticker: str, sampling: Sampling, timeout_s: float | None
) -> Flow[BookSamples]:
    warning = yield from sampling.fetched(context, ticker, timeout_s)
    return replace((yield from _read_ticker_samples(context, ticker, sampling, timeout_s)), warning=warning)


def _read_ticker_samples(
    context: ClientContext, ticker: str, sampling: Sampling, timeout_s: float | None
) -> Flow[BookSamples]:
    source = yield from _open_source(context, ticker, sampling, timeout_s)
    is_simulated = yield from has_simulated_rows(context, source.ticker, timeout_s)
    rows = yield from call(partial(_sample_rows, source, sampling))
    span = sampling.span
    missing = yield from missing_samples(context, source.ticker, rows, span, sampling.step_ns)
    is_converted = source.converted is not None
    return BookSamples(source.ticker, span, missing, is_simulated, rows, source.unit_text, is_converted)


def _sample_rows(source: _Source, sampling: Sampling) -> pa.Table:
    import pyarrow.compute as pc

    from relay.model.books.samples import sample_table

    order = _ascending_order(sampling.times)
    times = sampling.times if order is None else sorted(sampling.times)
    rows = sample_table(
        source.read,
        source.ticker,
        times,
        sampling.depth,
        source.order,
        quotes=source.quotes,
        beyond_range=sampling.beyond_range,
        by_receipt=sampling.by_receipt,
    )
    return rows if order is None else rows.take(pc.sort_indices(order))


def _batches(sources: Sequence[_Source], sampling: Sampling) -> Iterator[pa.RecordBatch]:
    import numpy as np
    import pyarrow as pa

    from relay.model.books.samples import amounts_to_base_asset, sample_tables

    rows = max(1, _BATCH_LEVELS // (max(sampling.depth, 10) * len(sources)))
    sample = partial(sample_tables, rows=rows, beyond_range=sampling.beyond_range, by_receipt=sampling.by_receipt)
    each = [
        sample(one.read, one.ticker, sampling.times, sampling.depth, one.order, quotes=one.quotes) for one in sources
    ]
    for tables in zip(*each, strict=True):
        pairs = zip(tables, sources, strict=True)
        whole = pa.concat_tables(
            amounts_to_base_asset(table, one.converted) if one.converted else table for table, one in pairs
        )
        by_time = np.arange(len(whole)).reshape(len(sources), -1).T.ravel()
        yield from whole.take(by_time).combine_chunks().to_batches()
