"""Finds what an adapter gets wrong in every row: sides, the scale of prices, bid and ask, and clocks.

A single row can look wrong for good reasons, such as a late quote. So rows vote, and only a large majority counts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range, intersect, union
from relay.model.scaled import plain_text
from relay.model.times import format_ns
from relay.tables.check_results import CheckResult, Difference
from relay.tables.read.exchange_clock import is_undated
from relay.tables.rows.decimal_columns import as_floats
from relay.tables.rows.receipts import has_receipt
from relay.tables.rows.trade_sums import run_starts

__all__ = ["VoteCount", "floats", "sample_rows_for_voting", "vote_on_clock", "vote_on_spread", "vote_on_trades"]

_Flags = npt.NDArray[np.bool_]
_Describe = Callable[[dict[str, Any]], tuple[str, str]]

_VOTES_MIN = 20
_MAJORITY = 0.8
_VOTER_EVERY_NS = 10**8
"""Rows are sampled at this interval, so that the many trades of one order count once."""
_NEXT_QUOTE_NS = 200_000_000
_FAR = 1.2
_DELAY_MAX_NS = 10 * MINUTE_NS
"""Longer than an ingestor's backlog, and shorter than the step between two time zones."""


class VoteCount:
    """Counts the right and wrong rows of one check. Minutes are grouped until they have enough votes to decide."""

    def __init__(self, witness: str, what: str, *, is_independent: bool) -> None:
        self._witness = witness
        self._what = what
        self._is_independent = is_independent
        self._votes = Counter[int]()
        self._wrong = Counter[int]()
        self._examples: dict[int, Difference] = {}

    def add(self, rows: pa.Table, votes: _Flags, is_wrong: _Flags, describe: _Describe) -> None:
        """Count the rows that vote. ``describe`` returns a wrong row's value, and the witness's."""
        minutes = rows["time_ns"].to_numpy() // MINUTE_NS
        self._votes.update(minutes[votes].tolist())
        wrong = np.flatnonzero(votes & is_wrong)
        self._wrong.update(minutes[wrong].tolist())
        if len(wrong):
            for row in rows.take(wrong[run_starts(minutes[wrong])]).to_pylist():
                example = Difference(row["time_ns"], self._what, *describe(row))
                self._examples.setdefault(row["time_ns"] // MINUTE_NS, example)

    def result(self, span: Range, requirement: str) -> CheckResult:
        """Return the result.

        Args:
            requirement: what a row needs in order to vote, such as "a quote". It appears in the skip reason.
        """
        checked = []
        differences = []
        disputed = []
        group = []
        for minute in sorted(self._votes):
            group.append(minute)
            if (votes := sum(self._votes[one] for one in group)) < _VOTES_MIN:
                continue
            minutes = [Range(one * MINUTE_NS, (one + 1) * MINUTE_NS) for one in group]
            if sum(self._wrong[one] for one in group) >= _MAJORITY * votes:
                differences.append(next(self._examples[one] for one in group if one in self._examples))
                disputed += minutes
            checked += minutes
            group = []
        skip_reason = "" if checked else f"too few rows have {requirement}"
        ranges = tuple(intersect(span, union(checked)))
        return CheckResult(
            self._witness,
            ranges,
            tuple(differences),
            skip_reason,
            self._is_independent,
            disputed=tuple(union(disputed)),
        )


def sample_rows_for_voting(rows: pa.Table) -> pa.Table:
    """Return the first row of each tenth of a second, of a page that is not empty."""
    return rows.take(run_starts(rows["time_ns"].to_numpy() // _VOTER_EVERY_NS))


def vote_on_trades(
    trades: pa.Table, join: Callable[[pa.Table], pa.Table], *, sides: VoteCount, prices: VoteCount
) -> None:
    """Compare trades with the quotes: a taker buys at the ask, and no price is far from both sides.

    Args:
        join: adds to rows the quote before their time.
    """
    joined = join(trades)
    price, bid, ask = (floats(joined, name) for name in ("price", "bid_price", "ask_price"))
    is_quoted = ~np.isnan(bid + ask)
    is_far = (price * _FAR < np.minimum(bid, ask)) | (price > np.maximum(bid, ask) * _FAR)
    prices.add(joined, is_quoted, is_far, partial(_format_trade_and_quote, is_sided=False))
    _vote_on_sides(joined, sides)
    # A channel that sends quotes at intervals may show the level of a trade only after it.
    early = trades.filter(is_quoted & (price != bid) & (price != ask))
    if len(early):
        at = early.schema.get_field_index("time_ns")
        later = join(early.set_column(at, "time_ns", pc.add(early["time_ns"], _NEXT_QUOTE_NS)))
        _vote_on_sides(later.set_column(at, "time_ns", early["time_ns"]), sides)


def _vote_on_sides(trades: pa.Table, count: VoteCount) -> None:
    price, bid, ask = (floats(trades, name) for name in ("price", "bid_price", "ask_price"))
    is_buy = trades["taker_buy"].fill_null(fill_value=False).to_numpy()
    is_at_a_side = (bid != ask) & ~np.isnan(bid + ask) & ((price == bid) | (price == ask))
    votes = is_at_a_side & trades["taker_buy"].is_valid().to_numpy()
    count.add(trades, votes, is_buy != (price == ask), partial(_format_trade_and_quote, is_sided=True))


def vote_on_spread(quotes: pa.Table, count: VoteCount) -> None:
    """Expect the bid below the ask."""
    bid, ask = (floats(quotes, name) for name in ("bid_price", "ask_price"))
    count.add(quotes, ~np.isnan(bid + ask), bid > ask, lambda row: (_quote_text(row), "a bid below the ask"))


def vote_on_clock(rows: pa.Table, count: VoteCount) -> None:
    """Expect the exchange's time near the time of receipt."""
    delays = np.abs(rows["received_ns"].to_numpy() - rows["time_ns"].to_numpy())
    count.add(rows, has_receipt(rows) & ~is_undated(rows), delays > _DELAY_MAX_NS, _format_time_and_receipt)


def floats(rows: pa.Table, name: str) -> npt.NDArray[np.float64]:
    """Return a column of stored numbers, with NaN for null."""
    return np.asarray(as_floats(rows[name]).to_numpy(), np.float64)


def _format_trade_and_quote(row: dict[str, Any], *, is_sided: bool) -> tuple[str, str]:
    side = ("a buy at " if row["taker_buy"] else "a sell at ") if is_sided else ""
    return side + plain_text(row["price"]), _quote_text(row)


def _quote_text(row: dict[str, Any]) -> str:
    return f"bid {plain_text(row['bid_price'])}, ask {plain_text(row['ask_price'])}"


def _format_time_and_receipt(row: dict[str, Any]) -> tuple[str, str]:
    return format_ns(row["time_ns"]), f"received at {format_ns(row['received_ns'])}"
