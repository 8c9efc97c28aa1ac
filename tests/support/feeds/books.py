"""Books as plain lists, and the simulation's model to compare them with."""

import json
from decimal import Decimal
from functools import cache

from ingestors.simulation.markets.driven_market import RateControlledMarket
from ingestors.simulation.markets.market import modelled_markets
from relay.model.books.stored import read_stretches, sampled
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay_client import Book


@cache
def _model(ticker):
    symbol, _, exchange = ticker.rpartition(".")
    return RateControlledMarket(modelled_markets(exchange.lower(), seed=1)[symbol], seed=1).book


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


def pager(rows, page_rows=10**9):
    """Return a reader of rows of ``market.books`` as the tables page them."""
    rows = rows.sort_by([("time_ns", "ascending"), ("number", "ascending")])
    times = rows["time_ns"].to_numpy()

    def read(span, columns):
        start, end = times.searchsorted([span.start_ns, span.end_ns])
        end_ns = int(times[start + page_rows - 1]) + 1 if start + page_rows < end else span.end_ns
        page = rows.slice(start, times.searchsorted(end_ns) - start)
        return page.select(columns.names) if columns else page, end_ns

    return read


def table_of(bodies):
    """Return serialized updates as the archive stores them."""
    return BOOK.storage.series_table(list(map(BOOK.message.FromString, bodies)), [0] * len(bodies), [0] * len(bodies))


def stored_books(read, times, depth=0, *, is_cut=True):
    """Return the stored book, or None, at each of the ascending times. Unless cut, it has every level that was sent."""
    cursors = sampled(read_stretches(read, Range(times[0], times[-1] + 1)), times)
    return [
        one and Book("", one.levels, depth, 0, 0, one.value("sequence"), one.bounds if is_cut else (None, None))
        for one in cursors
    ]


def expected_books(path):
    """Yield ticker, time and the ten best levels of a recording's expected books, and the final counts of levels."""
    for ticker, found in json.loads(path.read_text())["tickers"].items():
        for book in found["books"]:
            levels = tuple([(Decimal(price), Decimal(size)) for price, size in book[side]] for side in ("bids", "asks"))
            yield (
                ticker,
                book["time_ns"],
                levels,
                found["final_levels"] if book["message"] + 1 == found["messages"] else None,
            )


def shows(book, levels):
    """Return whether a book has these levels. An incomplete one lacks those beyond its snapshot's range."""
    if book.is_complete:
        return levels_of(book) == levels
    low, high = book.complete_range
    bids = [level for level in levels[0] if low is None or level[0] >= low]
    asks = [level for level in levels[1] if high is None or level[0] <= high]
    return bool(bids or asks) and levels_of(book) == (bids, asks)


def check_played_books(books, path, play):
    """Wait for a subscription's first books, ``play`` the recording to its end, and compare with the expected ones."""
    expected = {row[:2]: row[2] for row in expected_books(path)}
    ends, seen, newest = dict(sorted(expected)), {}, {}

    def take_until(is_done):
        while not is_done():
            book = books.next(timeout=120)
            assert book, (books.events(), newest)
            seen[book.ticker, book.time_ns] = newest[book.ticker] = book

    def is_reached(ticker, end_ns):
        # A message that changes no level within the subscribed depth is not sent.
        book = newest[ticker]
        return end_ns - 10**9 < book.time_ns <= end_ns and shows(book, expected[ticker, end_ns])

    take_until(lambda: newest.keys() == ends.keys())
    first = dict(newest)
    play()
    take_until(lambda: all(is_reached(*end) for end in ends.items()))
    for (ticker, time_ns), levels in expected.items():
        known = [key for key in seen if key[0] == ticker and key[1] <= time_ns]
        assert shows(seen[known[-1]] if known else first[ticker], levels), (ticker, time_ns)
