"""What happened in a market. The exchanges serve a pure function of the seed and the time, so this asks it again."""

from collections.abc import Iterator
from decimal import Decimal
from functools import cache
from typing import NamedTuple

from ingestors.simulation.books.model import STEP_NS
from ingestors.simulation.records import SimulatedTrade
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.stand_in import stand_ins
from relay.model.ranges import Range
from tests.upgrade.markets import MODEL, SEED, exchange_of

Levels = list[tuple[Decimal, Decimal]]


class TrueQuote(NamedTuple):
    time_ns: int
    sequence: int
    values: tuple[Decimal, Decimal, Decimal, Decimal]
    """The best bid, its amount, the best ask and its amount."""


class Truth:
    def __init__(self, ticker: str) -> None:
        self.ticker = ticker
        self.exchange = exchange_of(ticker)
        symbol = ticker.rpartition(".")[0]
        [name] = (name for name, (own, api) in stand_ins().items() if own == self.exchange and symbol in api.symbols)
        self.market = SimulatedExchange(seed=SEED, model=MODEL).markets(name)[symbol]
        self.listing = self.market.listing
        self.quote_at = cache(self._quote_at)

    def price(self, units: int) -> Decimal:
        return Decimal(units).scaleb(-self.listing.price_decimals)

    def amount(self, units: int) -> Decimal:
        return Decimal(units).scaleb(-self.listing.size_decimals)

    def trades(self, span: Range) -> list[SimulatedTrade]:
        return self.market.trades(self.market.position_at(span.start_ns), self.market.position_at(span.end_ns))

    def quotes(self, span: Range) -> Iterator[TrueQuote]:
        """Yield each change of the best levels."""
        for step in range(-(-span.start_ns // STEP_NS), -(-span.end_ns // STEP_NS)):
            quote = self.quote_at(step)
            if quote.values != self.quote_at(step - 1).values:
                yield quote

    def book(self, time_ns: int, depth: int) -> tuple[Levels, Levels]:
        """Return the bids and the asks, the best first."""
        state = self.market.book.state(time_ns // STEP_NS).best(depth)
        bids = [(self.price(price), self.amount(amount)) for price, amount in state.bids.items()]
        asks = [(self.price(price), self.amount(amount)) for price, amount in state.asks.items()]
        return bids, asks

    def _quote_at(self, step: int) -> TrueQuote:
        state = self.market.book.state(step)
        bid = max(state.bids)
        ask = min(state.asks)
        values = self.price(bid), self.amount(state.bids[bid]), self.price(ask), self.amount(state.asks[ask])
        return TrueQuote(state.time_ns, state.sequence, values)
