"""Adds to stored trades the quote before each of them, and mid prices after it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING

from relay.errors import SettingsError
from relay.model.kinds.registry import QUOTE, TICK
from relay.model.ranges import Range, describe, subtract
from relay.model.research_arguments import checked_markouts
from relay.model.time_arguments import SpanLike
from relay.protocol.codes import ErrorCode
from relay_client.common.arguments import checked_ticker, flag, items
from relay_client.common.flow import Flow, call
from relay_client.market_flows import check_readable
from relay_client.stored.books.flows import UpdatePages
from relay_client.stored.lasting_proofs import Proof
from relay_client.stored.record_pages import RecordPages
from relay_client.stored.stored_batches import StoredBatches
from relay_client.stored.stored_ticks import StoredTicks
from relay_client.stored.tick_flows import read_reports
from relay_client.ticker_lists import ByTicker, map_results

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.read.quote_joins import QuoteJoin, QuoteSources
    from relay_client.connection.context import ClientContext

__all__ = [
    "Markouts",
    "checked_join",
    "join_quotes_to_batches",
    "join_quotes_to_ticks",
    "look_up_quotes_with_retry",
    "open_join",
    "open_quote_sources",
]

Markouts = SpanLike | Iterable[SpanLike]
_Sources = Callable[[Sequence[Range]], "QuoteSources"]
"""A function that builds a market's ``QuoteSources`` from the ranges in which its quotes are complete."""


def checked_join(*, with_quote: bool, markouts: Markouts, mid_of: str | None = None) -> QuoteJoin | None:
    """Validate the arguments that join quotes to trades, and return the join; None if none is requested."""
    given = [markouts] if isinstance(markouts, str | timedelta) else items("markouts", markouts)
    if mid_of is not None and not given:
        raise SettingsError('expected markouts with mid_of, got none; add some, such as markouts=["1s"]')
    if not (flag("with_quote", with_quote) or given):
        return None
    from relay.tables.read.quote_joins import QuoteJoin

    return QuoteJoin(with_quote, checked_markouts(given), None if mid_of is None else checked_ticker(mid_of))


def join_quotes_to_ticks(
    context: ClientContext, reading: Flow[StoredTicks], join: QuoteJoin | None, *, timeout_s: float | None
) -> Flow[StoredTicks | ByTicker[StoredTicks]]:
    """Read the trades of one ticker or several, and add the columns of a join."""
    found = yield from reading
    if join is None:
        return found
    return (yield from map_results(found, lambda ticks: _with_quotes(context, ticks, join, timeout_s)))


def join_quotes_to_batches(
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
    markets = yield from _quote_sources(context, ticker, batches.span, join, timeout_s)
    add = partial(_join_quotes, join=join, markets=markets)
    if join.mid_of:
        offsets = join.markouts.values()
        needed = Range(max(0, batches.span.start_ns + min(offsets)), max(0, batches.span.end_ns + max(offsets)))
        if holes := subtract(needed, markets[-1][1].proved):
            text = f"the quotes of {join.mid_of} are missing in {describe(holes)}; without a book, markouts are null"
            batches = replace(batches, warning="; ".join(filter(None, [batches.warning, text])))
    return batches.mapped(add, pa.schema([*batches.schema, *join.columns]))


def open_join(
    context: ClientContext, ticker: str, span: Range, join: QuoteJoin, *, timeout_s: float | None
) -> Flow[Callable[[pa.Table], pa.Table]]:
    """Return a function that adds the columns of a join to trades of a range, which must ascend in time."""
    markets = yield from _quote_sources(context, ticker, span, join, timeout_s)
    return partial(_join_quotes, join=join, markets=markets)


def _with_quotes(
    context: ClientContext, ticks: StoredTicks, join: QuoteJoin, timeout_s: float | None
) -> Flow[StoredTicks]:
    markets = yield from _quote_sources(context, ticks.ticker, ticks.span, join, timeout_s)
    rows = yield from call(partial(_join_quotes, ticks.to_arrow(), join=join, markets=markets))
    warnings = [ticks.warning] if ticks.warning else []
    # Count the trades without a quote. With `with_quote`, look for null prices, because `quote_clock` is also set if
    # only a markout was found.
    known = rows["bid_price"].fill_null(rows["ask_price"]) if join.with_quote else rows["quote_clock"]
    if without := known.null_count:
        warnings.append(
            f"{without:,} of {len(rows):,} trades have no quote: neither quotes nor a book are proved for their time, "
            "or the quotes have no exchange time and no trade or book update of the same host lets it be "
            'estimated; completeness(kind="quote") and completeness(kind="book") show what is missing'
        )
    if join.mid_of:
        warnings += [
            f"no mid price of {join.mid_of} is known for {name} of {rows[name].null_count:,} of {len(rows):,} trades"
            for name in join.markouts
            if rows[name].null_count
        ]
    return replace(ticks, _rows=rows, warning="; ".join(warnings))


def open_quote_sources(
    context: ClientContext, ticker: str, span: Range, timeout_s: float | None
) -> Flow[tuple[_Sources, Proof]]:
    """Return a factory of a ticker's quote sources, and the parts of a range in which its quotes are complete."""
    from relay.tables.read.quote_joins import QuoteLookup, QuoteSources
    from relay_client.stored.quotes.exchange_times import exchange_clock

    report = (yield from read_reports(context, QUOTE, [ticker], span, timeout_s=timeout_s))[ticker]
    reply = yield from context.fetch_probe_reply(timeout_s=timeout_s)
    proof = Proof(context, reply, QUOTE, ticker, subtract(report.span, report.missing_ranges))
    read = partial(RecordPages(context, reply, QUOTE).before, ticker)
    clock = exchange_clock(context, reply, ticker)
    books = UpdatePages(context, reply).rows_of(ticker)
    return lambda proved: QuoteSources(QuoteLookup(read, proved), clock, books), proof


def _quote_sources(
    context: ClientContext, ticker: str, span: Range, join: QuoteJoin, timeout_s: float | None
) -> Flow[list[tuple[_Sources, Proof]]]:
    """Return the quotes of the trades' market, and then those of ``mid_of``."""
    markets = [(yield from open_quote_sources(context, ticker, join.quote_span(span), timeout_s))]
    if join.mid_of is not None:
        yield from check_readable(context, join.mid_of, timeout_s=timeout_s)
        markets.append((yield from open_quote_sources(context, join.mid_of, join.quote_span(span), timeout_s)))
    return markets


def _join_quotes(trades: pa.Table, *, join: QuoteJoin, markets: Sequence[tuple[_Sources, Proof]]) -> pa.Table:
    times = trades["time_ns"]
    needed = join.quote_span(Range(times[0].as_py(), times[-1].as_py() + 1)) if len(trades) else Range(0, 0)
    return look_up_quotes_with_retry(partial(join.apply, trades), markets, needed)


def look_up_quotes_with_retry(
    look_up: Callable[..., pa.Table], markets: Sequence[tuple[_Sources, Proof]], needed: Range
) -> pa.Table:
    """Call ``look_up`` with each market's quote sources. If quotes were deleted meanwhile, repeat without that time."""
    rows = look_up(*(sources(proof.proved) for sources, proof in markets))
    losses = [proof.lost(needed) for _, proof in markets]
    if not any(losses):
        return rows
    left = [
        sources(subtract(needed, [*subtract(needed, proof.proved), *lost]))
        for (sources, proof), lost in zip(markets, losses, strict=True)
    ]
    return look_up(*left)
