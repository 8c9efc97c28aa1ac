"""Where a new attempt at a trade feed resumes, and when it may begin."""

from __future__ import annotations

from typing import NamedTuple

from ingestors.feeds.engine.local_numbers import LocalNumbering
from ingestors.feeds.engine.values import TradeMark
from relay.model.periods import SECOND_NS
from relay.protocol.v1.work_pb2 import FeedCut, RealtimeParams

__all__ = ["Resumption", "last_ids_of", "local_resumption", "requested_resume_position", "takeover_wait_ns"]

_IN_FLIGHT_NS = SECOND_NS
"""A new subscription may begin with trades that happened a moment before it."""


class Resumption(NamedTuple):
    """The last trade that earlier attempts have logged or declared unfillable.

    Attributes:
        number: None for a ticker's first attempt.
        time_ns: the time of that trade or of an earlier one; 0 if unknown.
        until_ns: no trade up to that number is later; 0 if it is not known.
    """

    number: int | None
    time_ns: int
    until_ns: int


def requested_resume_position(asked: RealtimeParams) -> Resumption:
    """Return the resume position in the manager's request."""
    text = asked.resume_after_trade_id
    number = int(text) if text.isascii() and text.isdigit() else None
    return Resumption(number, asked.resume_after_time, asked.resume_until_time)


def local_resumption(
    asked: RealtimeParams, published: TradeMark | None, *, has_composite_ids: bool = False, attempt: int = 0
) -> tuple[Resumption, LocalNumbering]:
    """Return the resume position and the numbering for trades without consecutive ids.

    Args:
        published: the last trade of this process's previous attempt. An attempt that loses its lease cannot report its
            position to the manager, but its trades must not become a gap.
    """
    start = requested_resume_position(asked)
    if published is not None and not asked.is_shadow and published[0] > (start.number or 0):
        start = Resumption(*published, until_ns=published[1])
    cut = asked.cut
    if not cut.HasField("number") or cut.number < (start.number or 0):
        return start, LocalNumbering(start.number, start.time_ns, has_composite_ids=has_composite_ids, attempt=attempt)
    # The numbers continue from the cut if REST's recent trades reach back to it.
    numbering = LocalNumbering(has_composite_ids=has_composite_ids, attempt=attempt)
    numbering.continue_after(cut.number, cut.time, cut.until, last_ids_of(cut))
    return Resumption(cut.number, cut.time, cut.until), numbering


def last_ids_of(cut: FeedCut) -> list[str]:
    """Return the exchange's ids of the last trades before a cut with local numbers."""
    return cut.last.decode().splitlines()


def takeover_wait_ns(asked: RealtimeParams, *, ended_epoch: int) -> int:
    """Return how long an attempt waits before it subscribes, so that no earlier one publishes the same trades."""
    if not asked.predecessor_lease_ms or 0 != asked.predecessor_epoch == ended_epoch:
        return 0
    return asked.predecessor_lease_ms * 1_000_000 + _IN_FLIGHT_NS
