"""The input and output types of the bar engine."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from spark_jobs.lost_trades import GapNotice, GapStatus, IdGap

__all__ = [
    "FILL_WAIT_NS",
    "BarHeartbeat",
    "BarRules",
    "BarTrade",
    "GapNotice",
    "GapStatus",
    "IdGap",
    "PendingBucket",
    "RecomputeRequest",
    "TradeBuiltBar",
]

FILL_WAIT_NS = 600_000_000_000
"""How long bars wait for lost trades after the gap's end, in exchange time. A feed retries a fill equally long."""


class BarTrade(NamedTuple):
    """One trade of the log.

    Attributes:
        number: the exchange's trade id.
        time_ns: exchange time, ns since the epoch.
        price, amount: in units of ``10^-price_decimals`` and ``10^-amount_decimals``.
        quote: price x amount in units of ``10^-quote_decimals``; None when it was not sent.
        offset: the trade's offset in its log partition, or -1 for a trade read from the tables.
    """

    number: int
    time_ns: int
    price: int
    price_decimals: int
    amount: int
    amount_decimals: int
    quote: int | None
    quote_decimals: int
    taker_buy: bool
    offset: int


class BarHeartbeat(NamedTuple):
    """A feed's watermark: every trade before ``reached_ns`` has been logged or declared missing.

    Every trade up to the id ``last_number`` is logged or declared missing. It is None before the first trade.
    """

    attempt: int
    reached_ns: int
    is_down: bool
    is_connected: bool = True
    last_number: int | None = None


class BarRules(msgspec.Struct, frozen=True):
    """The time and memory limits of the bar engine.

    Attributes:
        lateness_ns: how far the watermark must pass a bucket's end before the bucket closes.
        keep_ns: how long closed buckets stay in memory. Older bars are revised from the stored ticks.
        keeps_gaps: keep every bucket that an open gap may touch, for callers without access to the tables.
        spans_max: the most separate ranges of seen trade numbers that are kept for a ticker.
    """

    lateness_ns: int = 0
    keep_ns: int = 600_000_000_000
    keeps_gaps: bool = False
    spans_max: int = 10_000


class TradeBuiltBar(NamedTuple):
    """A bar built from trades, with its values as scaled integers.

    Prices in units of ``10^-price_decimals``, volumes of ``10^-amount_decimals``, quote volume of
    ``10^-quote_decimals``.
    """

    ticker: str
    period_seconds: int
    start_ns: int
    price_decimals: int
    open: int
    high: int
    low: int
    close: int
    amount_decimals: int
    buy: int
    sell: int
    quote_decimals: int
    quote: int
    trades: int
    first_number: int
    last_number: int
    incomplete: bool
    is_final: bool
    revision: int

    def equals_ignoring_revision(self, other: TradeBuiltBar) -> bool:
        """Return whether two final bars are equal apart from their revisions."""
        return self._replace(revision=0) == other._replace(revision=0)


class RecomputeRequest(NamedTuple):
    """A bucket whose bar must be built from the tables, once the sink has stored these log offsets.

    Attributes:
        ticker, period_seconds, start_ns: the bucket.
        trade_offset, gap_offset: the log offsets of the ticker's newest trade and gap message; -1 for none.
    """

    ticker: str
    period_seconds: int
    start_ns: int
    trade_offset: int
    gap_offset: int


class PendingBucket(NamedTuple):
    """A bucket to be made from the tables, and the partition that its offsets refer to."""

    bucket: RecomputeRequest
    partition: int

    def within(self, ends: Mapping[int, int]) -> PendingBucket:
        """Return a copy without offsets at or after ``ends``.

        The log has lost the records at those offsets, so the sink may never reach them.
        """
        bucket = self.bucket
        end = ends.get(self.partition)
        if end is None:
            return self
        trade_offset = min(bucket.trade_offset, end - 1)
        gap_offset = bucket.gap_offset if bucket.gap_offset < end else -1
        return self._replace(bucket=bucket._replace(trade_offset=trade_offset, gap_offset=gap_offset))
