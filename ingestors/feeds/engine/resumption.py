"""Where a new attempt at a feed of trades goes on, and when it may begin."""

from __future__ import annotations

from typing import NamedTuple

from ingestors.feeds.engine.local_numbers import LocalNumbering
from ingestors.feeds.engine.values import TradeMark
from relay.model.periods import SECOND_NS
from relay.protocol.v1.work_pb2 import FeedCut, RealtimeParams

__all__ = ["Resumption", "last_ids_of", "local_resumption", "resumption_of", "takeover_wait_ns"]

_IN_FLIGHT_NS = SECOND_NS
"""A new subscription may begin with trades that happened a moment before it."""


class Resumption(NamedTuple):
    """The last trade that earlier attempts have settled.

    Attributes:
        number: None for a ticker's first attempt.
        time_ns: of that trade, or of one before it; 0 if it is not known.
        until_ns: no trade up to that number is later; 0 if it is not known.
    """

    number: int | None
    time_ns: int
    until_ns: int


def resumption_of(asked: RealtimeParams) -> Resumption:
    """Return where the manager says to go on."""
    text = asked.resume_after_trade_id
    number = int(text) if text.isascii() and text.isdigit() else None
    return Resumption(number, asked.resume_after_time, asked.resume_until_time)


def local_resumption(asked: RealtimeParams, published: TradeMark | None) -> tuple[Resumption, LocalNumbering]:
    """Return where trades with local numbers go on, and their numbering.

    Args:
        published: the last trade of this process's previous attempt. One that loses its lease cannot tell the manager
            how far it came, and its trades are no gap.
    """
    start = resumption_of(asked)
    if published is not None and not asked.is_shadow and published[0] > (start.number or 0):
        start = Resumption(*published, until_ns=published[1])
    cut = asked.cut
    if not cut.HasField("number") or cut.number < (start.number or 0):
        return start, LocalNumbering(start.number, start.time_ns)
    # The cut's run goes on if the recent trades reach it.
    numbering = LocalNumbering()
    numbering.succeed(cut.number, cut.time, cut.until, last_ids_of(cut))
    return Resumption(cut.number, cut.time, cut.until), numbering


def last_ids_of(cut: FeedCut) -> list[str]:
    """Return the exchange's ids of the last trades before a cut with local numbers."""
    return cut.last.decode().splitlines()


def takeover_wait_ns(asked: RealtimeParams, *, ended_epoch: int) -> int:
    """Return how long an attempt waits before it subscribes, so that no earlier one publishes the same trades."""
    if not asked.predecessor_lease_ms or 0 != asked.predecessor_epoch == ended_epoch:
        return 0
    return asked.predecessor_lease_ms * 1_000_000 + _IN_FLIGHT_NS
