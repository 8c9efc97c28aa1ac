"""The REST side of a declared exchange's stand-in."""

from __future__ import annotations

import re
import string
from abc import abstractmethod
from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, ClassVar, NamedTuple, cast
from urllib.parse import parse_qsl, urlencode, urlsplit

from ingestors.engine.values import Listing
from ingestors.exchanges.declared.declaration import DeclaredBooks, DeclaredTrades, PastTradesCall, RestCall, SocketApi
from ingestors.exchanges.declared.rest import symbol_in_url
from ingestors.exchanges.declared.stand_in.values import book_values, quote_values, trade_values
from ingestors.exchanges.declared.templates import MessageTemplate
from ingestors.exchanges.definition import ExchangeDefinition
from ingestors.simulation.answers import Handler, RestRequest, RestResponse, json_answer
from ingestors.simulation.plain_rest import PlainRest
from ingestors.simulation.records import BookStep, MarketSource, SimulatedListing
from ingestors.simulation.trade_texts import sequence_of
from relay.model.periods import DAY_NS, MILLISECOND_NS, SECOND_NS
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.times import parse_iso_ns

__all__ = ["DeclaredRest"]

_RECENT_TRADES = 100
_TIME_PARAMETER = re.compile(r"&(\w+)=\$(?:since|until|days)_\w+")


class _Route(NamedTuple):
    segment: str
    call: RestCall
    url: str
    rows: Callable[[RestCall, MarketSource, RestRequest], list[dict[str, Any]]]


class DeclaredRest(PlainRest):
    """Answers the declared calls. A subclass adds what ccxt asks for: markets, candles and 24 h statistics.

    Attributes:
        name: the exchange in lower case.
    """

    name: ClassVar[str]
    definition: ClassVar[ExchangeDefinition[Any]]

    @abstractmethod
    def own_routes(self) -> Mapping[str, Handler]:
        """Return the other handlers by path. One of them may replace a declared call's."""

    @classmethod
    def symbol_of(cls, listing: SimulatedListing) -> str:
        """Return a market's ``$symbol``. Override it if markets share a symbol, since ``name_of`` must be unique."""
        return cls.name_of(listing)

    @staticmethod
    def trade_id(listing: SimulatedListing, number: int) -> str:  # noqa: ARG004 - for ids that differ by market
        """Return a ``TRADE_ID``, which rises in uneven steps."""
        return str(sequence_of(number))

    @classmethod
    def adapter_listing(cls, listing: SimulatedListing) -> Listing:
        """Return as much of the adapter's listing as a declaration's functions need."""
        symbol = cls.symbol_of(listing)
        return Listing(parse_ticker(f"{listing.symbol}.{cls.name.upper()}"), symbol, socket_symbol=symbol)

    @classmethod
    def socket_path(cls, socket: SocketApi) -> str:
        """Return the simulation's path for a socket's URL."""
        return str(cls.definition.settings.simulated_paths.get(socket.url_setting, f"/{cls.name}"))

    def routes(self) -> Mapping[str, Handler]:
        """Return all handlers by path."""
        by_path: dict[str, list[_Route]] = {}
        for route in self._declared_routes():
            variables = self.definition.declarations[route.segment].variables
            path = string.Template(urlsplit(route.url).path).substitute(variables, symbol="{symbol}")
            by_path.setdefault(path, []).append(route)
        return {path: partial(self._answer, routes) for path, routes in by_path.items()} | dict(self.own_routes())

    def _declared_routes(self) -> Iterator[_Route]:
        for name, segment in self.definition.declarations.items():
            for feed in segment.feeds:
                # This comes first, because the call for recent trades may be the same without a time.
                if isinstance(feed, DeclaredTrades) and feed.past is not None:
                    yield _Route(name, feed.past, _TIME_PARAMETER.sub("", feed.past.url), self._past_rows)
                if isinstance(feed, DeclaredTrades) and feed.recent is not None:
                    yield _Route(name, feed.recent, feed.recent.url, self._recent_rows)
                if isinstance(feed, DeclaredBooks) and feed.snapshot is not None:
                    yield _Route(name, feed.snapshot, feed.snapshot.url, _book_rows)
            if (best := segment.best_prices) is not None:
                yield from (_Route(name, best, url, _quote_rows) for url in (best.url_for_one, best.url) if url)

    def _answer(self, routes: Sequence[_Route], request: RestRequest) -> RestResponse:
        url = f"{request.path}?{urlencode(request.parameters)}"
        for route in routes:
            if not _has_time_parameters(route.call, request):
                continue
            variables = self.definition.declarations[route.segment].variables
            asked = symbol_in_url(route.url, variables, url)
            if asked is None or not (markets := self._asked_markets(route, asked, request)):
                continue
            rows = [
                row | {"symbol": self.symbol_of(market.listing)}
                for market in markets
                for row in route.rows(route.call, market, request)
            ]
            common = rows[0] if rows else {"symbol": asked}
            return json_answer(MessageTemplate(route.call.answer, variables).filled(rows, common))
        return self.failure(0)

    def _asked_markets(self, route: _Route, asked: str, request: RestRequest) -> list[MarketSource]:
        markets = []
        names = set(asked.split(","))
        shared_as = route.call.shared_as
        for market in self._listed(request).values():
            if asked and shared_as is None and self.symbol_of(market.listing) not in names:
                continue
            listing = self.adapter_listing(market.listing)
            is_asked = shared_as is None or shared_as(listing) in names
            if is_asked and self.definition.segment_of(listing.ticker) == route.segment:
                markets.append(market)
        return markets

    def _recent_rows(self, call: RestCall, market: MarketSource, request: RestRequest) -> list[dict[str, Any]]:
        trades = self._trades(market, request, call.rows_max or _RECENT_TRADES)
        return [trade_values(one, self.trade_id(market.listing, one.number)) for one in reversed(trades)]

    def _past_rows(self, call: RestCall, market: MarketSource, request: RestRequest) -> list[dict[str, Any]]:
        """Return the newest trades up to the requested time, which is included."""
        query = parse_qsl(f"{urlsplit(call.url).query}&{cast('PastTradesCall', call).cursor}")
        asked = {name: request.parameters[key] for key, name in query if key in request.parameters}
        if cast("PastTradesCall", call).is_daily:
            within = _asked_part_of_day(asked, request.visible.until_ns)
        else:
            within = Range(0, _until_ns(asked))
        end = market.position_at(within.end_ns) - int(asked.get("$offset", 0))
        if "$before_id" in asked:
            end = self._position_of(market, asked["$before_id"], end)
        count = min(call.rows_max, end - market.position_at(within.start_ns)) if within.start_ns else call.rows_max
        trades = self._trades(market, request, count, max(0, end)) if count > 0 else []
        return [trade_values(one, self.trade_id(market.listing, one.number)) for one in reversed(trades)]

    def _position_of(self, market: MarketSource, trade_id: str, end: int) -> int:
        """Return the position of a trade that lies before ``end``. Ids that serve as a cursor are rising numbers."""

        def id_at(position: int) -> int:
            [trade] = market.trades(position, position + 1)
            return int(self.trade_id(market.listing, trade.trade_id))

        return bisect_left(range(end), int(trade_id), key=id_at)


def _has_time_parameters(call: RestCall, request: RestRequest) -> bool:
    """Return whether a request is for a call's time. A daily call may lack either of its parameters."""
    names = set(_TIME_PARAMETER.findall(call.url))
    if isinstance(call, PastTradesCall) and call.is_daily:
        return not request.parameters.keys().isdisjoint({*names, call.cursor.partition("=")[0]})
    return request.parameters.keys() >= names


def _asked_part_of_day(asked: Mapping[str, str], now_ns: int) -> Range:
    start_ns = (now_ns // DAY_NS - int(asked.get("$days_ago", 0))) * DAY_NS
    hours, minutes, seconds = map(int, asked.get("$until_hms", "24:00:00").split(":"))
    until_ns = (3_600 * hours + 60 * minutes + seconds) * SECOND_NS
    return Range(start_ns, min(start_ns + until_ns, now_ns))


def _until_ns(asked: Mapping[str, str]) -> int:
    if "$until_s" in asked:
        return (int(asked["$until_s"]) + 1) * SECOND_NS
    if "$until_ms" in asked:
        return (int(asked["$until_ms"]) + 1) * MILLISECOND_NS
    return parse_iso_ns(asked["$until_iso"]) + MILLISECOND_NS


def _visible_book(market: MarketSource, request: RestRequest) -> BookStep:
    return market.book.state(market.book.position_at(request.visible.until_ns - 1))


def _book_rows(call: RestCall, market: MarketSource, request: RestRequest) -> list[dict[str, Any]]:
    return [book_values(_visible_book(market, request).best(call.rows_max or None))]


def _quote_rows(_call: RestCall, market: MarketSource, request: RestRequest) -> list[dict[str, Any]]:
    return [quote_values(_visible_book(market, request))]
