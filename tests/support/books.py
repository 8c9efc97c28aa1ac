"""Books as plain lists, and the simulation's model to compare them with."""

from decimal import Decimal
from functools import cache

from ingestors.simulation.driven_market import DrivenMarket
from ingestors.simulation.market import modelled_markets


@cache
def _model(ticker):
    symbol, _, exchange = ticker.rpartition(".")
    return DrivenMarket(modelled_markets(exchange.lower(), seed=1)[symbol], seed=1).book


def step_levels(step, depth=None):
    """Return a simulated book's bids and asks."""
    best, (prices, amounts) = step.best(depth), step.decimals
    return tuple(
        [(Decimal(price).scaleb(-prices), Decimal(amount).scaleb(-amounts)) for price, amount in side.items()]
        for side in (best.bids, best.asks)
    )


def model_levels(ticker, time_ns, depth=None):
    """Return the model's bids and asks at a time."""
    book = _model(ticker)
    return step_levels(book.state(book.position_at(time_ns)), depth)


def levels_of(book):
    """Return an SDK book's bids and asks."""
    return list(map(tuple, book.bids)), list(map(tuple, book.asks))


def played(updates):
    """Return the bids and asks after SDK updates, applied as a user would."""
    sides = None
    for update in updates:
        sides = ({}, {}) if update.is_snapshot else sides
        sides[0].update(update.bids)
        sides[1].update(update.asks)
    bids, asks = (sorted(level for level in side.items() if level[1]) for side in sides)
    return bids[::-1], asks
