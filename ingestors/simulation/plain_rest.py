"""The base of the REST stand-ins for exchanges that are queried through ccxt."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from typing import ClassVar, NamedTuple

from ingestors.released import add_aliases
from ingestors.simulation.answers import RefusedCall, RestRequest, RestResponse, bent
from ingestors.simulation.candle_conventions import is_block
from ingestors.simulation.candle_pages import newest_candles, oldest_candles
from ingestors.simulation.contract_state import (
    funding_hours,
    mark_price,
    next_funding_ns,
    open_interest,
    predicted_funding_rate,
)
from ingestors.simulation.day_window import day_window
from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.limits import Limits, SlidingWindow
from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.number_text import shortest_text
from ingestors.simulation.records import MarketSource, SimulatedListing, SimulatedTrade
from relay.model.periods import MILLISECOND_NS

__all__ = [
    "CandleTexts",
    "PlainRest",
    "StateTexts",
    "TradeTexts",
    "contract_state_texts",
    "feeds_by",
    "is_inverse",
    "steps_of",
    "trade_texts",
]


class CandleTexts(NamedTuple):
    """A candle as the exchanges write it. ``value`` is the sum of price times volume."""

    start_ms: int
    open: str
    high: str
    low: str
    close: str
    volume: str
    value: str


class TradeTexts(NamedTuple):
    """A trade as the exchanges write it."""

    number: int
    time_ms: int
    price: str
    amount: str
    taker_buy: bool
    is_block: bool = False

    @property
    def is_liquidation(self) -> bool:
        """Whether this trade is also served as its taker's liquidation, if the market is a contract."""
        return self.number % 20 == 0


class StateTexts(NamedTuple):
    """A perpetual's mark price, funding and open interest (of one side), formatted for messages."""

    time_ms: int
    price: str
    rate: str
    hours: int
    settlement_ms: int
    open_interest: str


def contract_state_texts(source: MarketSource, now_ns: int) -> StateTexts:
    """Return a simulated perpetual's mark price, funding and open interest at a time."""
    coming_ns = next_funding_ns(source, now_ns)
    funding = predicted_funding_rate(source, now_ns), funding_hours(source, now_ns), coming_ns // MILLISECOND_NS
    return StateTexts(now_ns // MILLISECOND_NS, mark_price(source, now_ns), *funding, open_interest(source, now_ns))


def is_inverse(listing: SimulatedListing) -> bool:
    """Return whether a contract settles in its base asset."""
    return listing.settle == listing.base


def steps_of(listing: SimulatedListing) -> tuple[str, str]:
    """Return the increments of price and amount."""
    return shortest_text(1, listing.price_decimals), shortest_text(1, listing.size_decimals)


def trade_texts(listing: SimulatedListing, trade: SimulatedTrade) -> TradeTexts:
    """Return a trade's fields."""
    price = shortest_text(trade.price_units, listing.price_decimals)
    amount = shortest_text(trade.size_units, listing.size_decimals)
    return TradeTexts(
        trade.trade_id, trade.time_ns // MILLISECOND_NS, price, amount, trade.taker_buy, is_block(listing, trade)
    )


def feeds_by(
    name_of: Callable[[SimulatedListing], str],
) -> Callable[[Mapping[str, MarketSource]], dict[str, MarketFeed]]:
    """Return a ``StandIn.feeds`` function that keys each market's feed by ``name_of``."""
    return lambda markets: {name_of(one.listing): MarketFeed(name_of(one.listing), one) for one in markets.values()}


class PlainRest(ABC):
    """Base of a :class:`~ingestors.simulation.answers.SimulatedRestApi`.

    Attributes:
        allowance: the rate limit per IP address, as (weight, seconds).
        is_limited_by_path: each path has the whole allowance.
        exchange: the exchange whose candle conventions apply; empty for the exact sums of the trades.
    """

    allowance: ClassVar[tuple[int, int]]
    is_limited_by_path: ClassVar[bool] = False
    exchange: ClassVar[str] = ""

    @staticmethod
    @abstractmethod
    def name_of(listing: SimulatedListing) -> str:
        """Return the exchange's name of a market."""

    def __init__(self, markets: Mapping[str, MarketSource], *, limits: Limits) -> None:
        weight, seconds = self.allowance
        window = partial(SlidingWindow, weight_max=weight * limits.other_factor, seconds=seconds)
        self._windows: defaultdict[str, SlidingWindow] = defaultdict(window)
        self._markets = {self.name_of(source.listing): source for source in markets.values()}

    def admit(self, call: RestRequest) -> RestResponse | None:
        """Refuse a call that exceeds the allowance."""
        window = self._windows[call.path if self.is_limited_by_path else ""]
        return None if window.take(self._weight(call), wall_ns=call.wall_ns) else self.failure(429)

    def _weight(self, call: RestRequest) -> int:  # noqa: ARG002 - for exchanges that weigh calls
        return 1

    def headers(self) -> Mapping[str, str]:
        """Return no extra headers."""
        return {}

    @abstractmethod
    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        """Return an error response. Status 0 selects the exchange's error for an unknown market."""

    def _listed(self, call: RestRequest) -> dict[str, MarketSource]:
        return {name: one for name, one in self._markets.items() if one.listing.listed_ns <= call.now_ns}

    def _market(self, name: object, call: RestRequest) -> MarketSource:
        if (source := self._listed(call).get(str(name))) is None:
            raise RefusedCall(self.failure(0))
        return source

    def _candles(
        self,
        source: MarketSource,
        call: RestRequest,
        seconds: int,
        span_ms: tuple[int, int],
        limit: int,
        *,
        newest: bool,
    ) -> list[CandleTexts]:
        """Return the oldest or newest candles that start in a half-open span, ascending."""
        page = newest_candles if newest else oldest_candles
        own = source.listing
        start_ns = span_ms[0] * MILLISECOND_NS
        end_ns = span_ms[1] * MILLISECOND_NS
        rows = page(
            source,
            FixedGrid(seconds),
            start_ns=start_ns,
            end_ns=end_ns,
            limit=limit,
            visible=call.visible,
            flat=True,
            exchange=self.exchange,
        )
        return [
            _format_candle(
                own,
                row.start_ns,
                (row.open_units, row.high_units, row.low_units, row.close_units),
                row.volume_units,
                row.quote_units or 0,
            )
            for row in bent(rows, call)
        ]

    def _day(self, source: MarketSource, call: RestRequest) -> CandleTexts:
        day = day_window(source, now_ns=call.now_ns)
        prices = day.open_units, day.high_units, day.low_units, day.last_units
        return _format_candle(source.listing, call.now_ns, prices, day.volume_units, day.quote_units)

    def _trades(self, source: MarketSource, call: RestRequest, count: int, end: int | None = None) -> list[TradeTexts]:
        """Return the newest visible trades before a position, ascending."""
        visible = source.position_at(call.visible.until_ns)
        end = visible if end is None else min(end, visible)
        return [trade_texts(source.listing, one) for one in bent(source.trades(max(0, end - count), end), call)]


def _format_candle(
    own: SimulatedListing, start_ns: int, prices: tuple[int, ...], volume: int, value: int
) -> CandleTexts:
    first, high, low, last = (shortest_text(price, own.price_decimals) for price in prices)
    volumes = shortest_text(volume, own.size_decimals), shortest_text(value, own.quote_decimals)
    return CandleTexts(start_ns // MILLISECOND_NS, first, high, low, last, *volumes)


add_aliases(globals())
