"""The made-up past that the page shows. Its truth is known, and some of it is missing."""

from contextlib import closing
from itertools import pairwise

from relay.model.ranges import Range
from relay.tables.check_results import CheckResult, Difference
from relay.tables.verify.stored import VerdictWriter
from relay.tables.verify.verdicts import VerifiedDay
from tests.support.client_world import minutes
from tests.support.stored.lake import DAY_NS
from tests.support.stored.research import MS, START_NS, made_up_book, made_up_market, store, store_books

ETH = made_up_market("ETH/USDT.BINANCE", 1)
ETH_BOOK = made_up_book(ETH.ticker, 1)
UNDATED = made_up_market("LTC/USDT.BINANCE", 3, has_quote_times=False)
"""Its quotes have only their time of receipt."""
ONLY_TRADES = made_up_market("XRP/ETH.BINANCE", 2)
ONLY_BOOK = made_up_book("SOL/USDT:USDT.BINANCE", 2)
MIDNIGHT_NS = START_NS + 20_000 * MS
DIFFERENCE_NS = MIDNIGHT_NS - 5_000 * MS


def hours(first, end):
    """Hours after the start of 2023-11-15."""
    return minutes(106 + 60 * first, 106 + 60 * end)


def missing_trades(market):
    """The stored trades on the two sides of each missing range."""
    pairs = pairwise(market.stored_trades)
    return [(last, first) for last, first in pairs if first["trade_number"] > last["trade_number"] + 1]


def store_past(tables):
    """The trades of ETH differ from a witness on their first day, and agree on their second."""
    ONLY_TRADES.stored_quotes.clear()
    store(tables, [ETH, UNDATED, ONLY_TRADES], files=2)
    store_books(tables, [ETH_BOOK, ONLY_BOOK], files=2)
    first = Range(MIDNIGHT_NS - DAY_NS, MIDNIGHT_NS)
    second = Range(MIDNIGHT_NS, MIDNIGHT_NS + DAY_NS)
    differing = CheckResult(
        "candles", checked=(first,), differences=(Difference(DIFFERENCE_NS, "volume", "<b>1", "2"),)
    )
    agreeing = CheckResult("candles", checked=(second,))
    days = [VerifiedDay(ETH.ticker, "tick", one.checked[0], 1, None, (one,)) for one in (differing, agreeing)]
    with closing(VerdictWriter(tables)) as writer:
        writer.store(days)
