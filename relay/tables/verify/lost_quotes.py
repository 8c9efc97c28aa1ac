"""Finds lost quotes by the updates of the same market's book, without rebuilding it (decision 0094). No I/O.

An update contradicts a quote if it gives the best price another amount, or has a better price. The quotes have then
left out a change, unless a later quote precedes the update. Quotes that were silent while the book lost updates on a
working connection count as lost too, and so does the time of quotes that were held back.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.validity import GAP, MUTE
from relay.model.exchanges import facts_of
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.periods import SECOND_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.tables.rows.tickers import rows_by_ticker
from relay.tables.verify.held_quotes import HeldQuoteFinder, OvertakenQuoteFinder
from relay.tables.verify.quote_tolerances import LASTING_NS, SKEW_NS, UPDATE_SPAN_NS, UPDATES_MIN
from relay.tables.verify.votes import floats

__all__ = ["BOOK_COLUMNS", "QUOTE_COLUMNS", "ComparedQuotes", "LostQuoteFinder"]

_KEY_COLUMNS = ("ticker", "number", "time_ns", "sequence", "received_ns")
QUOTE_COLUMNS = (*_KEY_COLUMNS, *QUOTE_NUMBERS)
BOOK_COLUMNS = (
    *_KEY_COLUMNS,
    *("kind", "reason", "price_decimals", "amount_decimals", "bid_prices", "bid_amounts", "ask_prices", "ask_amounts"),
)
_TOLERANCE = 1e-12
_USUAL_LOSSES_MAX = 3
_USUAL_SHARE_MAX = 0.05
"""If more of a market's quotes than both of these are contradicted, its channels follow a rule that we do not know."""

_QUOTE = np.dtype([*((name, np.int64) for name in _KEY_COLUMNS[1:]), *((name, np.float64) for name in QUOTE_NUMBERS)])
_UPDATE = np.dtype([(name, np.int64) for name in _KEY_COLUMNS[1:]])
_GAP_MIN_NS = SECOND_NS
"""Sound quotes are often silent through a shorter gap of the book."""
_GAPS_MAX = 100
_WAITING_MAX = 20_000
"""The most quotes of a market that wait for its book's updates."""


class _Levels(NamedTuple):
    """The changed levels of one side. ``update`` is the index of each one's row, ascending."""

    update: Any
    prices: Any
    amounts: Any

    def of_rows(self, rows: slice) -> _Levels:
        """Return those of some rows."""
        own = slice(*self.update.searchsorted([rows.start, rows.stop]))
        return _Levels(self.update[own] - rows.start, self.prices[own], self.amounts[own])


class _BookRows(NamedTuple):
    """One market's rows of a book. ``is_loss`` marks those that end a run because updates were lost."""

    rows: Any
    bids: _Levels
    asks: _Levels
    is_loss: Any


class ComparedQuotes(NamedTuple):
    """The times between consecutive quotes in which their unbroken book agrees, and those in which others were lost."""

    agreeing: list[Range]
    lost: list[Range]


@dataclass(slots=True)
class _Market:
    """What one market's next rows are compared with.

    Attributes:
        quotes: the last one that the book has reached, and all later ones.
        updates: some that contradict the last quote. Only the next quote shows if they count.
        book_ends: the first row and the last update of the book's newest run.
        book_number: the number of that run's last row.
        gaps: by the time of receipt, from a last update to the notice of a loss. No quote has followed them yet.
    """

    quotes: Any
    updates: Any
    book_ends: Any
    book_number: int = -1
    gaps: deque[Range] = field(default_factory=lambda: deque(maxlen=_GAPS_MAX))
    held: HeldQuoteFinder = field(default_factory=HeldQuoteFinder)
    overtaken: OvertakenQuoteFinder = field(default_factory=OvertakenQuoteFinder)

    def add_book_rows(self, rows: Any, is_update: Any, is_loss: Any) -> Any:
        """Return the first row and the last update of each run, with the one that was open."""
        runs = list(self.book_ends)
        is_first = np.diff(rows["number"], prepend=self.book_number) != 1
        for own in filter(len, np.split(np.arange(len(rows)), np.flatnonzero(is_first))):
            if is_first[own[0]]:
                runs.append(rows[[own[0], own[0]]])
            for last in own[is_update[own]][-1:]:
                runs[-1][1] = rows[last]
            if is_loss[own[-1]]:
                self.gaps.append(Range(int(runs[-1][1]["received_ns"]), int(rows["received_ns"][own[-1]])))
            self.book_number = int(rows["number"][own[-1]])
        ends = np.array(runs, _UPDATE).reshape(-1, 2)
        self.book_ends = ends[-1:].copy()
        return ends

    def take_silent_gaps(self, quotes: Any) -> list[Range]:
        """Return the silences between consecutive quotes that cover most of a gap of the book, from its start on."""
        received = quotes["received_ns"]
        found = []
        for gap in list(self.gaps):
            if gap.end_ns <= received.max(initial=0):
                self.gaps.remove(gap)
            length_ns = gap.end_ns - gap.start_ns
            shared_ns = np.minimum(received[1:], gap.end_ns) - np.maximum(received[:-1], gap.start_ns)
            is_silent = (np.diff(quotes["number"]) == 1) & (2 * shared_ns > length_ns) & (length_ns >= _GAP_MIN_NS)
            for at in np.flatnonzero(is_silent).tolist():
                confirmed_ns = max(1, gap.start_ns - int(received[at]) - _GAP_MIN_NS)
                found.append(Range(int(quotes["time_ns"][at]) + confirmed_ns, int(quotes["time_ns"][at + 1])))
        return found


class LostQuoteFinder:
    """Takes the rows of consecutive times."""

    def __init__(self) -> None:
        self._markets: dict[str, _Market] = {}

    def knows(self, ticker: str) -> bool:
        """Return whether a market has had quotes, so that its book matters even while they are silent."""
        return ticker in self._markets

    def add(self, quotes: pa.Table, books: pa.Table) -> dict[str, ComparedQuotes]:
        """Return by ticker what these rows have decided.

        Args:
            quotes, books: the rows of one time, sorted by ticker and time.
        """
        losses = [one for one in pc.unique(books["reason"]).drop_null().to_pylist() if one.startswith((GAP, MUTE))]
        is_loss = pc.is_in(books["reason"], pa.array(losses, pa.string())).to_numpy()
        is_delta = pc.equal(books["kind"], "DELTA").to_numpy()
        all_quotes = _records(quotes, _QUOTE)
        all_rows = _records(books, _UPDATE)
        bids = _levels(books, "bid", is_delta)
        asks = _levels(books, "ask", is_delta)
        quote_rows = dict(rows_by_ticker(quotes))
        book_rows = dict(rows_by_ticker(books))
        found = {}
        for ticker in quote_rows.keys() | book_rows.keys():
            rows = book_rows.get(ticker, slice(0, 0))
            own = all_quotes[quote_rows.get(ticker, slice(0, 0))]
            book = _BookRows(all_rows[rows], bids.of_rows(rows), asks.of_rows(rows), is_loss[rows])
            compared = self._add_market(ticker, own, book)
            if compared.agreeing or compared.lost:
                found[ticker] = compared
        return found

    def _add_market(self, ticker: str, quotes: Any, book: _BookRows) -> ComparedQuotes:
        rows, bids, asks, is_loss = book
        market = self._markets.setdefault(ticker, _Market(quotes[:0], rows[:0], rows[:0].reshape(0, 2)))
        is_update = np.bincount(np.append(bids.update, asks.update), minlength=len(rows)) > 0
        runs = market.add_book_rows(rows, is_update, is_loss)
        held = market.held.add(quotes, rows[is_update])
        key = "sequence" if facts_of(ticker).has_shared_sequences else "time_ns"
        if key == "sequence":
            held += market.overtaken.add(quotes, rows[is_update])
        quotes = np.concatenate([market.quotes, quotes])
        silent = [*market.take_silent_gaps(quotes), *held]
        is_dated = (quotes["time_ns"] != quotes["received_ns"]).any()
        if not len(quotes) or (key == "time_ns" and not is_dated) or not quotes[key].all():
            market.quotes = quotes[-1:].copy()
            market.updates = rows[:0]
            return ComparedQuotes([], silent)
        quotes = quotes[np.argsort(quotes[key], kind="stable")]
        places = quotes[key].searchsorted(rows[key], "right") - 1
        is_wrong = _contradicts(bids, quotes, places, "bid") | _contradicts(asks, quotes, places, "ask")
        still_open = market.updates[quotes[key].searchsorted(market.updates[key], "right") == 1]
        wrong = np.concatenate([still_open, rows[is_wrong & (places >= 0)]])
        reached = quotes[key].searchsorted(runs[key].max(initial=0), "right") - 1
        reached = max(0, reached, len(quotes) - _WAITING_MAX)
        places = quotes[key].searchsorted(wrong[key], "right") - 1
        is_open = places >= reached
        market.quotes = quotes[reached:].copy()
        market.updates = _thinned(wrong[is_open])
        places = places[~is_open]
        if key == "time_ns":
            places = _lasting(places, wrong["time_ns"][~is_open], quotes["time_ns"])
        agreeing, lost = _judge(quotes[: reached + 1], places, runs, key)
        if lost is None:
            return ComparedQuotes([], silent)
        if key == "sequence" and is_update.any():
            lost += _time_before_delays(quotes, places, wrong["time_ns"][~is_open], rows[is_update])
        return ComparedQuotes(agreeing, [*lost, *silent])


def _time_before_delays(quotes: Any, places: Any, times_ns: Any, updates: Any) -> list[Range]:
    """Return when quotes were lost among others that were read late, as after a pause, and have only that time.

    Args:
        places, times_ns: the contradicted quotes, and the exchange's time of the update that contradicts each.
    """
    lost_ns = times_ns + (updates["received_ns"] - updates["time_ns"]).min()
    read_ns = quotes["time_ns"][places]
    is_late = (read_ns == quotes["received_ns"][places]) & (lost_ns < read_ns)
    is_late &= quotes["number"][places + 1] == quotes["number"][places] + 1
    return list(RangeArray(lost_ns - UPDATE_SPAN_NS, read_ns + 1)[is_late].united())


def _judge(quotes: Any, contradicted: Any, runs: Any, key: str) -> tuple[list[Range], list[Range] | None]:
    """Judge the time from each quote to the next, given the places of the contradicted ones and the book's runs.

    Returns:
        The agreeing time, and the lost time, which is None if too many quotes are contradicted.
    """
    is_consecutive = np.diff(quotes["number"]) == 1
    is_lost = is_consecutive & (np.bincount(contradicted, minlength=len(is_consecutive)) > 0)
    if is_lost.sum() > max(_USUAL_LOSSES_MAX, _USUAL_SHARE_MAX * len(quotes)):
        return [], None
    has_book = np.zeros(len(is_consecutive), bool)
    for first, last in runs[key]:
        has_book |= (quotes[key][:-1] >= first) & (quotes[key][1:] <= last)
    starts = quotes["time_ns"][:-1]
    ends = quotes["time_ns"][1:]
    agreeing = RangeArray(starts, ends)[is_consecutive & has_book & ~is_lost]
    return list(agreeing.united()), list(RangeArray(starts + 1, ends)[is_lost].united())


def _contradicts(levels: _Levels, quotes: Any, places: Any, side: str) -> Any:
    """Return which updates contradict, on one side, the quote at their place."""
    at = places[levels.update]
    best = quotes[f"{side}_price"][at]
    lead = (levels.prices - best) / best
    is_better = (lead if side == "bid" else -lead) > _TOLERANCE
    amounts = quotes[f"{side}_amount"][at]
    has_other_amount = np.abs(levels.amounts - amounts) > _TOLERANCE * amounts
    is_wrong = (is_better & (levels.amounts > 0)) | ((np.abs(lead) <= _TOLERANCE) & has_other_amount)
    return np.bincount(levels.update[is_wrong], minlength=len(places)) > 0


def _lasting(places: Any, times_ns: Any, quote_times_ns: Any) -> Any:
    """Return the places of the quotes that stay the newest through a lasting difference, as ``relay verify`` needs."""
    is_clear = (times_ns > quote_times_ns[places] + SKEW_NS) & (times_ns < quote_times_ns[places + 1] - SKEW_NS)
    times_ns = times_ns[is_clear]
    found, firsts, counts = np.unique(places[is_clear], return_index=True, return_counts=True)
    return found[(counts >= UPDATES_MIN) & (times_ns[firsts + counts - 1] - times_ns[firsts] >= LASTING_NS)]


def _thinned(updates: Any) -> Any:
    """Return enough updates to show a lasting difference."""
    return updates[np.linspace(0, len(updates) - 1, min(len(updates), 4 * UPDATES_MIN)).astype(np.int64)]


def _records(rows: pa.Table, form: np.dtype[Any]) -> Any:
    records = np.empty(len(rows), form)
    for name in form.names or ():
        records[name] = floats(rows, name) if name in QUOTE_NUMBERS else rows[name].fill_null(0).to_numpy()
    return records


def _levels(books: pa.Table, side: str, is_delta: Any) -> _Levels:
    """Return the levels of the deltas. Those of whole books are not even unpacked."""
    deltas = np.flatnonzero(is_delta)
    names = f"{side}_prices", f"{side}_amounts", "price_decimals", "amount_decimals"
    books = books.select(names).filter(is_delta)
    counts = pc.list_value_length(books[f"{side}_prices"]).to_numpy()
    update = np.arange(len(books)).repeat(counts)

    def numbers(what: str) -> Any:
        scales = 10.0 ** books[f"{what}_decimals"].to_numpy()
        return pc.list_flatten(books[f"{side}_{what}s"]).to_numpy() / scales[update]

    return _Levels(deltas[update], numbers("price"), numbers("amount"))
