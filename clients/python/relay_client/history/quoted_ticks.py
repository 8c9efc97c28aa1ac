"""Adds to stored trades the quote before each of them, and mid prices after it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING

from relay.errors import SettingsError
from relay.protocol.codes import ErrorCode
from relay.protocol.kinds.registry import QUOTE, TICK
from relay.protocol.ranges import Range, subtract
from relay.protocol.research_arguments import checked_markouts
from relay.protocol.time_arguments import SpanLike
from relay_client.common.arguments import flag, items
from relay_client.common.flow import Flow, call
from relay_client.history.book_flows import UpdatePages
from relay_client.history.lasting_proofs import Proof
from relay_client.history.record_pages import RecordPages
from relay_client.history.stored_batches import StoredBatches
from relay_client.history.stored_ticks import StoredTicks
from relay_client.history.tick_flows import read_reports
from relay_client.ticker_lists import ByTicker

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.read.quote_joins import QuoteJoin, QuoteSources
    from relay_client.connection.context import ClientContext

__all__ = ["Markouts", "checked_join", "quoted_batches", "quoted_ticks", "stored_quotes"]

Markouts = SpanLike | Iterable[SpanLike]
_Sources = Callable[[Sequence[Range]], "QuoteSources"]
"""From the time in which quotes are proved."""


def checked_join(*, with_quote: bool, markouts: Markouts) -> QuoteJoin | None:
    """Return what a call's arguments add to trades; None for nothing."""
    given = [markouts] if isinstance(markouts, str | timedelta) else items("markouts", markouts)
    if not (flag("with_quote", with_quote) or given):
        return None
    from relay.tables.read.quote_joins import QuoteJoin

    return QuoteJoin(with_quote, checked_markouts(given))


def quoted_ticks(
    context: ClientContext, reading: Flow[StoredTicks], join: QuoteJoin | None, *, timeout_s: float | None
) -> Flow[StoredTicks | ByTicker[StoredTicks]]:
    """Read the trades of one ticker or several, and add the columns of a join."""
    found: StoredTicks | ByTicker[StoredTicks] = yield from reading
    if join is None:
        return found
    if not isinstance(found, ByTicker):
        return (yield from _quoted(context, found, join, timeout_s))
    for ticker, ticks in found.items():
        found[ticker] = yield from _quoted(context, ticks, join, timeout_s)
    return found


def quoted_batches(
    context: ClientContext, reading: Flow[StoredBatches], join: QuoteJoin | None, *, timeout_s: float | None
) -> Flow[StoredBatches]:
    """Add the columns of a join to each batch of trades."""
    import pyarrow as pa

    batches = yield from reading
    if join is None:
        return batches
    ticker, _, kind = batches.topic.partition("|")
    if kind != TICK.name:
        raise SettingsError(
            f"expected trades for with_quote and markouts, got {batches.topic}; name only the ticker",
            code=ErrorCode.INVALID_TOPIC,
        )
    sources, proof = yield from stored_quotes(context, ticker, join.quote_span(batches.span), timeout_s)
    add = partial(_joined, join=join, sources=sources, proof=proof)
    return batches.mapped(add, pa.schema([*batches.schema, *join.columns]))


def _quoted(context: ClientContext, ticks: StoredTicks, join: QuoteJoin, timeout_s: float | None) -> Flow[StoredTicks]:
    sources, proof = yield from stored_quotes(context, ticks.ticker, join.quote_span(ticks.span), timeout_s)
    rows = yield from call(partial(_joined, ticks.to_arrow(), join=join, sources=sources, proof=proof))
    warnings = [ticks.warning] if ticks.warning else []
    # A markout alone gives a trade a clock, too.
    known = rows["bid_price"].fill_null(rows["ask_price"]) if join.with_quote else rows["quote_clock"]
    if without := known.null_count:
        warnings.append(
            f"{without:,} of {len(rows):,} trades have no quote: neither quotes nor a book are proved for their time, "
            "or the quotes have no exchange time and no trade or book update that was received live lets it be "
            'estimated; completeness(kind="quote") and completeness(kind="book") show what is missing'
        )
    return replace(ticks, _rows=rows, warning="; ".join(warnings))


def stored_quotes(
    context: ClientContext, ticker: str, span: Range, timeout_s: float | None
) -> Flow[tuple[_Sources, Proof]]:
    """Return the way to a ticker's best prices, and the proof of its quotes in a range."""
    from relay.tables.read.quote_joins import QuoteLookup, QuoteSources
    from relay_client.history.exchange_times import exchange_clock

    report = (yield from read_reports(context, QUOTE, [ticker], span, timeout_s=timeout_s))[ticker]
    reply = yield from context.located(timeout_s=timeout_s)
    proof = Proof(context, reply, QUOTE, ticker, subtract(report.span, report.missing_ranges))
    read = partial(RecordPages(context, reply, QUOTE).before, ticker)
    clock = exchange_clock(context, reply, ticker)
    books = UpdatePages(context, reply).rows_of(ticker)
    return lambda proved: QuoteSources(QuoteLookup(read, proved), clock, books), proof


def _joined(trades: pa.Table, *, join: QuoteJoin, sources: _Sources, proof: Proof) -> pa.Table:
    rows = join.apply(trades, sources(proof.proved))
    if not len(trades):
        return rows
    times = trades["time_ns"]
    needed = join.quote_span(Range(times[0].as_py(), times[-1].as_py() + 1))
    if not (lost := proof.lost(needed)):
        return rows
    left = subtract(needed, [*subtract(needed, proof.proved), *lost])
    return join.apply(trades, sources(left))
