"""Finds lost quotes by the updates of the same market's book, without rebuilding it (decision 0094). No I/O.

An update contradicts a quote if it gives the best price another amount, or has a better price. The quotes have then
left out a change, unless a later quote precedes the update.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.exchanges import facts_of
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.ranges import Range
from relay.tables.verify.quote_tolerances import LASTING_NS, SKEW_NS, UPDATES_MIN
from relay.tables.verify.votes import floats

__all__ = ["BOOK_COLUMNS", "QUOTE_COLUMNS", "LostQuoteFinder"]

_KEY_COLUMNS = ("ticker", "number", "time_ns", "sequence")
QUOTE_COLUMNS = (*_KEY_COLUMNS, "received_ns", *QUOTE_NUMBERS)
BOOK_COLUMNS = (
    *_KEY_COLUMNS,
    *("kind", "price_decimals", "amount_decimals", "bid_prices", "bid_amounts", "ask_prices", "ask_amounts"),
)
_TOLERANCE = 1e-12
_USUAL_LOSSES_MAX = 3
_USUAL_SHARE_MAX = 0.05
"""If more of a market's quotes than both of these are contradicted, its channels follow a rule that we do not know."""

_QUOTE = np.dtype([*((name, np.int64) for name in QUOTE_COLUMNS[1:5]), *((name, np.float64) for name in QUOTE_NUMBERS)])
_UPDATE = np.dtype([("time_ns", np.int64), ("sequence", np.int64)])


class _Levels(NamedTuple):
    """The changed levels of one side. ``update`` is the index of each one's row, ascending."""

    update: Any
    prices: Any
    amounts: Any

    def of_rows(self, rows: slice) -> _Levels:
        """Return those of some rows."""
        own = slice(*self.update.searchsorted([rows.start, rows.stop]))
        return _Levels(self.update[own] - rows.start, self.prices[own], self.amounts[own])


class _Open(NamedTuple):
    """A market's last quote, and some updates that contradict it. Only the next quote shows if they count."""

    quote: Any
    updates: Any


class LostQuoteFinder:
    """Takes the rows of consecutive times, and remembers each market's last quote."""

    def __init__(self) -> None:
        self._open: dict[str, _Open] = {}

    def add(self, quotes: pa.Table, books: pa.Table) -> dict[str, list[Range]]:
        """Return by ticker the times between two consecutive quotes in which others were lost.

        Args:
            quotes, books: the rows of one time, sorted by ticker and time.
        """
        books = books.filter(pc.equal(books["kind"], "DELTA"))
        all_quotes = _records(quotes, _QUOTE)
        all_updates = _records(books, _UPDATE)
        bids = _levels(books, "bid")
        asks = _levels(books, "ask")
        quote_rows = dict(_rows_by_ticker(quotes))
        update_rows = dict(_rows_by_ticker(books))
        found = {}
        for ticker in quote_rows.keys() | (update_rows.keys() & self._open.keys()):
            rows = update_rows.get(ticker, slice(0, 0))
            own = all_quotes[quote_rows.get(ticker, slice(0, 0))]
            if lost := self._add_market(ticker, own, all_updates[rows], bids.of_rows(rows), asks.of_rows(rows)):
                found[ticker] = lost
        return found

    def _add_market(self, ticker: str, quotes: Any, updates: Any, bids: _Levels, asks: _Levels) -> list[Range]:
        earlier = self._open.pop(ticker, _Open(quotes[:0], updates[:0]))
        quotes = np.concatenate([earlier.quote, quotes])
        key = "sequence" if facts_of(ticker).has_shared_sequences else "time_ns"
        is_dated = (quotes["time_ns"] != quotes["received_ns"]).any()
        if (key == "time_ns" and not is_dated) or not quotes[key].all():
            return []
        quotes = quotes[np.argsort(quotes[key], kind="stable")]
        places = quotes[key].searchsorted(updates[key], "right") - 1
        is_wrong = _contradicts(bids, quotes, places, "bid") | _contradicts(asks, quotes, places, "ask")
        still_open = earlier.updates[quotes[key].searchsorted(earlier.updates[key], "right") == 1]
        wrong = np.concatenate([still_open, updates[is_wrong & (places >= 0)]])
        places = quotes[key].searchsorted(wrong[key], "right") - 1
        is_open = places == len(quotes) - 1
        self._open[ticker] = _Open(quotes[-1:].copy(), _thinned(wrong[is_open]))
        places = places[~is_open]
        if key == "time_ns":
            places = _lasting(places, wrong["time_ns"][~is_open], quotes["time_ns"])
        places = np.unique(places)
        places = places[quotes["number"][places + 1] == quotes["number"][places] + 1]
        if len(places) > max(_USUAL_LOSSES_MAX, _USUAL_SHARE_MAX * len(quotes)):
            return []
        times = quotes["time_ns"]
        pairs = zip((times[places] + 1).tolist(), times[places + 1].tolist(), strict=True)
        return [Range(start_ns, end_ns) for start_ns, end_ns in pairs if start_ns < end_ns]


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


def _levels(books: pa.Table, side: str) -> _Levels:
    counts = pc.list_value_length(books[f"{side}_prices"]).to_numpy()
    update = np.arange(len(books)).repeat(counts)

    def numbers(what: str) -> Any:
        scales = 10.0 ** books[f"{what}_decimals"].to_numpy()
        return pc.list_flatten(books[f"{side}_{what}s"]).to_numpy() / scales[update]

    return _Levels(update, numbers("price"), numbers("amount"))


def _rows_by_ticker(rows: pa.Table) -> Iterator[tuple[str, slice]]:
    runs = pc.run_end_encode(rows["ticker"].combine_chunks())
    start = 0
    for ticker, end in zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True):
        yield ticker, slice(start, end)
        start = end
