"""Binance USD-M's REST paths and streams."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import islice

import msgspec

from ingestors.exchanges.binance.stand_in.books import book_event
from ingestors.exchanges.binance.stand_in.parameters import (
    integer_parameter,
    parse_bar_grid,
    parse_time_bounds,
    refused,
    reject_unknown_parameters,
    required_symbol,
)
from ingestors.exchanges.binance.stand_in.payloads import PLACES, symbol_entry
from ingestors.exchanges.binance.stand_in.rest import BinanceRest
from ingestors.exchanges.binance.stand_in.socket import BinanceSession
from ingestors.exchanges.binance.stand_in.usdm_archive import archive_answer
from ingestors.simulation.answers import Handler, RestRequest, RestResponse, json_answer
from ingestors.simulation.books.stream import BookStream
from ingestors.simulation.contract_state import (
    funding_hours,
    interest_samples,
    interest_value,
    mark_price,
    next_funding_ns,
    open_interest,
    predicted_funding_rate,
    price_candles,
    settlements,
)
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.number_text import fixed_text
from ingestors.simulation.records import BookStep, SimulatedListing, SimulatedTrade
from ingestors.simulation.socket_values import Moment, SessionLimits, ToSend
from relay.model.periods import MILLISECOND_NS, SECOND_NS

__all__ = ["UsdmRest", "UsdmSession"]

_WEIGHTS = {"klines": 5, "aggTrades": 20, "depth": 20, "24hr": 40}
_PUBLIC = ("depth@100ms", "depth@0ms", "bookTicker")
_LIQUIDATED_EVERY = 10
"""Every tenth trade is also reported as a liquidation."""


class UsdmRest(BinanceRest):
    """Simulates Binance USD-M's REST API, below ``/fapi/v1``."""

    name = "binance-usdm"
    prefix = "/fapi/v1"
    # USD-M serves only aggregates, so the simulated trade ids are used as aggregate ids.
    aggregate_offset = 0

    def routes(self) -> Mapping[str, Handler]:
        """Return the handlers by path."""
        handlers: dict[str, Handler] = {
            "time": self._time,
            "exchangeInfo": self._exchange_info,
            "depth": self._depth,
            "klines": self._klines,
            "aggTrades": self._agg_trades,
            "ticker/24hr": self._day,
            "ticker/bookTicker": self._best_prices,
            "openInterest": self._open_interest,
            "fundingInfo": self._funding_info,
            "fundingRate": self._funding_rates,
            "markPriceKlines": partial(self._price_candles, "symbol"),
            "indexPriceKlines": partial(self._price_candles, "pair"),
        }
        routes = {f"{self.prefix}/{path}": handler for path, handler in handlers.items()}
        routes["/futures/data/openInterestHist"] = self._interest_samples
        routes["/data/futures/um/{period}/{what}/{symbol}/{file:.+}"] = self._archive_file
        return routes

    def _archive_file(self, call: RestRequest) -> RestResponse:
        return archive_answer(self._markets.get(call.parts["symbol"]), call)

    def _weight(self, call: RestRequest) -> int:
        return _WEIGHTS.get(call.path.rpartition("/")[2], 1)

    def _depth_answer(self, book: BookStep) -> bytes:
        """Return the snapshot, which has a time, unlike spot's."""
        return b'%s,"T":%d}' % (super()._depth_answer(book)[:-1], book.time_ns // MILLISECOND_NS)

    def _best_row(self, symbol: str, call: RestRequest) -> dict[str, object]:
        book = self._market(symbol, call).book
        changed_ns = book.state(book.position_at(call.now_ns)).time_ns
        return super()._best_row(symbol, call) | {"time": changed_ns // MILLISECOND_NS}

    def _entry(self, listing: SimulatedListing, call: RestRequest) -> dict[str, object]:
        terms = {"contractType": "PERPETUAL", "deliveryDate": 4_133_404_800_000, "marginAsset": listing.quote}
        return symbol_entry(listing, now_ns=call.now_ns) | terms

    def _exchange_info(self, call: RestRequest) -> RestResponse:
        listings = [source.listing for source in self._markets.values() if source.listing.listed_ns <= call.now_ns]
        entries = [self._entry(one, call) for one in listings]
        limit = {"rateLimitType": "REQUEST_WEIGHT", "interval": "MINUTE", "intervalNum": 1}
        return json_answer(
            {"rateLimits": [limit | {"limit": self._limits.binance_weight_per_minute}], "symbols": entries}
        )

    def _klines(self, call: RestRequest) -> RestResponse:
        if call.parameters.get("interval") == "1s":
            raise refused(-1120, "Invalid interval.")
        return super()._klines(call)

    def _open_interest(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol")
        name = required_symbol(call)
        amount = open_interest(self._market(name, call), call.now_ns)
        return json_answer({"symbol": name, "openInterest": amount, "time": call.now_ns // MILLISECOND_NS})

    def _funding_info(self, call: RestRequest) -> RestResponse:
        hours = {name: funding_hours(source, call.now_ns) for name, source in self._markets.items()}
        return json_answer([{"symbol": name, "fundingIntervalHours": one} for name, one in hours.items() if one != 8])

    def _funding_rates(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "startTime", "endTime", "limit")
        source = self._market(required_symbol(call), call)
        bounds = parse_time_bounds(call)
        span = (bounds.start_ns or 0) // MILLISECOND_NS, (bounds.end_ns or call.now_ns) // MILLISECOND_NS
        found = islice(
            settlements(source, span, now_ns=call.now_ns), min(integer_parameter(call, "limit") or 100, 1_000)
        )
        return json_answer(
            [{"symbol": required_symbol(call), "fundingTime": at, "fundingRate": rate} for at, rate in found]
        )

    def _price_candles(self, key: str, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, key, "interval", "startTime", "endTime", "limit")
        source = self._market(call.parameters.get(key, ""), call)
        grid = parse_bar_grid(call)
        edge_ns = grid.floor_ns(call.now_ns)
        period_ms = (grid.step_ns(edge_ns, 1) - edge_ns) // MILLISECOND_NS
        if period_ms < 60_000:
            raise refused(-1120, "Invalid interval.")
        length_ms = min(integer_parameter(call, "limit") or 500, 1_500) * period_ms
        start_ms, end_ms = _span_ms(call)
        if "startTime" in call.parameters:
            start_ms = max(start_ms, source.listing.listed_ns // MILLISECOND_NS)
            end_ms = min(end_ms, start_ms + length_ms - 1)
        else:
            start_ms = end_ms - length_ms + 1
        rows = price_candles(
            source, (start_ms, end_ms), now_ns=call.now_ns, is_index=key == "pair", period_ms=period_ms
        )
        return json_answer([[*row, "0"] for row in rows])

    def _interest_samples(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "period", "startTime", "endTime", "limit")
        if _span_ms(call)[0] < call.now_ns // MILLISECOND_NS - 30 * 86_400_000:
            raise refused(-1130, "parameter 'startTime' is invalid.")
        market = self._market(required_symbol(call), call)
        samples = interest_samples(market, _span_ms(call), now_ns=call.now_ns)
        rows = [
            {"sumOpenInterest": amount, "sumOpenInterestValue": interest_value(market, at, amount), "timestamp": at}
            for at, amount in samples[-min(integer_parameter(call, "limit") or 30, 500) :]
        ]
        return json_answer(rows)


def _span_ms(call: RestRequest) -> tuple[int, int]:
    return integer_parameter(call, "startTime") or 0, integer_parameter(
        call, "endTime"
    ) or call.now_ns // MILLISECOND_NS


class UsdmSession(BinanceSession):
    """A USD-M connection. As at Binance, a stream subscribed on the wrong URL path is confirmed but sends nothing."""

    book_streams = _PUBLIC
    aggregate_offset = 0

    def __init__(
        self, feeds: Mapping[str, MarketFeed], *, limits: SessionLimits, streams: Sequence[str], is_market: bool
    ) -> None:
        super().__init__(feeds, limits=limits, streams=streams, is_wrapped=True)
        self._is_market = is_market
        self._marked_second = 0

    def turned(self, moment: Moment) -> Sequence[ToSend]:
        """Return the base session's timed messages and, once a second, the mark prices."""
        texts = list(super().turned(moment))
        if (second := moment.wall_ns // SECOND_NS) != self._marked_second:
            self._marked_second = second
            for name, feed in self._feeds.items():
                if f"{name}@markPrice@1s" in self._streams and (price := mark_price(feed.source, moment.now_ns)):
                    next_ns = next_funding_ns(feed.source, moment.now_ns)
                    event = {"e": "markPriceUpdate", "E": moment.now_ns // MILLISECOND_NS, "s": feed.name, "p": price}
                    rate = predicted_funding_rate(feed.source, moment.now_ns)
                    event |= {"i": price, "r": rate, "T": next_ns // MILLISECOND_NS}
                    texts.append(msgspec.json.encode({"stream": f"{name}@markPrice@1s", "data": event}))
        return texts

    def traded(self, feed: MarketFeed, trades: Sequence[SimulatedTrade], moment: Moment) -> Sequence[bytes]:
        """Return the trade events, followed by any liquidation events."""
        texts = list(super().traded(feed, trades, moment))
        listing = feed.source.listing
        if (stream := f"{feed.name.lower()}@forceOrder") in self._streams:
            for trade in trades:
                if trade.trade_id % _LIQUIDATED_EVERY == 0:
                    order = {
                        "s": feed.name,
                        "S": "BUY" if trade.taker_buy else "SELL",
                        "ap": fixed_text(trade.price_units, listing.price_decimals, PLACES),
                        "z": fixed_text(trade.size_units, listing.size_decimals, PLACES),
                        "T": trade.time_ns // MILLISECOND_NS,
                    }
                    event = {"e": "forceOrder", "E": moment.now_ns // MILLISECOND_NS, "o": order}
                    texts.append(msgspec.json.encode({"stream": stream, "data": event}))
        return texts

    def booked(self, stream: BookStream, step: BookStep, moment: Moment) -> Sequence[bytes]:  # noqa: ARG002
        """Return spot's events, with the matching time and the previous delta's number added."""
        texts = []
        for kind in _PUBLIC:
            name = f"{stream.name.lower()}@{kind}"
            if name in self._streams and (event := book_event(kind, stream, step, unit_ns=MILLISECOND_NS)):
                own = f'"pu":{step.previous}' if kind.startswith("depth") else '"e":"bookTicker"'
                texts.append(
                    f'{{"stream":"{name}","data":{event[:-1]},{own},"T":{step.time_ns // MILLISECOND_NS}}}}}'.encode()
                )
        return texts

    def _subscribe(self, streams: Sequence[str], moment: Moment) -> None:
        served = [name for name in streams if (name.partition("@")[2] not in _PUBLIC) == self._is_market]
        super()._subscribe(served, moment)
        for symbol, _, kind in (name.partition("@") for name in served):
            if kind in ("forceOrder", "markPrice@1s") and symbol in self._feeds:
                self._feeds[symbol].join(self, now_ns=moment.now_ns)
