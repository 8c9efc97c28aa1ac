"""Builds an exchange's ``DEFINITION`` from its declared segments."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, cast

from ingestors.engine.values import Listing
from ingestors.exchanges.declared.declaration import (
    DeclaredBooks,
    DeclaredDerivatives,
    DeclaredFeed,
    DeclaredLiquidations,
    DeclaredQuotes,
    DeclaredSegment,
    DeclaredTrades,
    PastTradesCall,
    RestCall,
)
from ingestors.exchanges.declared.forms import forms_of
from ingestors.exchanges.declared.layout import layout_of
from ingestors.exchanges.declared.protocol import DeclaredProtocol
from ingestors.exchanges.declared.rest import RestCaller
from ingestors.exchanges.definition import (
    AdapterContext,
    BestPrices,
    BookSync,
    ConsecutiveIds,
    ExchangeDefinition,
    LiveSide,
    LocalNumbers,
    Ordering,
    RestSide,
    SteadyState,
)
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.past.daily_pages import DailyPages
from ingestors.exchanges.past.trade_pages import TradePages
from ingestors.exchanges.settings import SettingsT
from ingestors.feeds.engine.values import LiveTrade
from relay.model.periods import DAY_NS

__all__ = ["declared_definition"]


def declared_definition(
    settings: type[SettingsT],
    open_rest: Callable[[AdapterContext[SettingsT]], RestSide],
    segment: DeclaredSegment,
    **others: Any,
) -> ExchangeDefinition[SettingsT]:
    """Return the definition of a segment. ``others`` are further fields of ``ExchangeDefinition``."""
    live = {feed.kind: partial(_open_side, segment, feed.kind) for feed in segment.feeds}
    if segment.has_quotes_from_books:
        live[DeclaredQuotes.kind] = live[DeclaredBooks.kind]
    if segment.best_prices is not None:
        others["best_prices"] = partial(_open_best_prices, segment, segment.best_prices)
    for feed in segment.feeds:
        if isinstance(feed, DeclaredTrades) and feed.past is not None:
            if feed.recent is None:
                raise ValueError(f"expected recent trades beside the past ones of {feed.socket.name}, found none")
            open_pages = partial(_open_trade_pages, segment, feed.past, feed.recent)
            others["past"] = {**others.get("past", {}), feed.kind: open_pages}
    return ExchangeDefinition(settings, open_rest, live=live, declaration=segment, **others)


def _open_trade_pages(
    segment: DeclaredSegment, past: PastTradesCall, recent: RestCall, context: AdapterContext[Any], rest: RestSide
) -> list[TradePages]:
    return [_trade_pages(segment, past, recent, context, cast("HostClient", rest.host))]


def _trade_pages(
    segment: DeclaredSegment, past: PastTradesCall, recent: RestCall, context: AdapterContext[Any], host: HostClient
) -> TradePages:
    caller = partial(RestCaller, variables=segment.variables, host=host, clock=context.clock)
    page = caller(past).past_trades
    if past.is_daily:
        page = DailyPages(caller(past).trades_of_day, context.clock.wall_ns, past.rows_max, past.kept_days or 0).page
    return TradePages(
        page,
        caller(recent).recent_trades,
        reached_ns=lambda: context.clock.wall_ns() - host.clock_lead_ns(),
        step_ns=past.step_ns,
        kept_ns=None if past.kept_days is None else past.kept_days * DAY_NS,
        advice=past.advice,
    )


def _open_best_prices(
    segment: DeclaredSegment, call: RestCall, context: AdapterContext[Any], host: HostClient, _adapter: object
) -> BestPrices:
    return RestCaller(call, segment.variables, host, context.clock).best_prices()


def _open_side(segment: DeclaredSegment, kind: str, context: AdapterContext[Any], host: HostClient) -> LiveSide:
    feed = next(one for one in segment.feeds if one.kind == kind and one.is_chosen(context.config.own))
    return LiveSide(
        feed.socket.url_setting,
        partial(DeclaredProtocol, forms_of(feed, segment), context.clock.wall_ns),
        _ordering(feed, segment, context, host),
        f"json {feed.channel.name}",
        headers=feed.socket.headers,
        sends_changes_only=isinstance(feed, DeclaredQuotes) and feed.sends_changes_only,
        dialect=layout_of(forms_of(feed, segment)) or "",
        symbol_of=attrgetter("socket_symbol"),
    )


def _ordering(feed: DeclaredFeed, segment: DeclaredSegment, context: AdapterContext[Any], host: HostClient) -> Ordering:
    caller = partial(RestCaller, variables=segment.variables, host=host, clock=context.clock)
    forms = forms_of(feed, segment)
    if isinstance(feed, DeclaredTrades):
        if "trade_id" in forms.data[0].template.names:
            return _local_numbers(feed, segment, context, host)
        if feed.filler is None:
            raise ValueError(f"expected TRADE_ID, or TRADE_NUMBER and a filler, for {feed.socket.name}; found neither")
        return ConsecutiveIds(feed.filler(context, host))
    if isinstance(feed, DeclaredBooks):
        evidence = forms.book_evidence
        if feed.snapshot is None:
            return BookSync(evidence=evidence)
        return BookSync(caller(feed.snapshot).snapshot, feed.snapshot.weight, evidence=evidence)
    if isinstance(feed, DeclaredDerivatives) and feed.poll is not None:
        return SteadyState(feed.poll(context, host))
    return cast("DeclaredQuotes | DeclaredDerivatives | DeclaredLiquidations", feed).ordering


def _local_numbers(
    feed: DeclaredTrades, segment: DeclaredSegment, context: AdapterContext[Any], host: HostClient
) -> LocalNumbers:
    if feed.recent is None:
        return LocalNumbers(_no_trades)
    if feed.past is None:
        return LocalNumbers(RestCaller(feed.recent, segment.variables, host, context.clock).recent_trades)
    pages = _trade_pages(segment, feed.past, feed.recent, context, host)
    return LocalNumbers(pages.recent, older=pages.older)


async def _no_trades(_listing: Listing) -> Sequence[LiveTrade]:
    return ()
