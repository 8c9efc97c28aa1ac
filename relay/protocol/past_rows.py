"""What a log record of fetched rows holds (spec 0033)."""

from __future__ import annotations

from relay.model.ranges import Range, union
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["FEED_JOB_PREFIX", "covered_ranges", "is_from_feed", "row_count"]

FEED_JOB_PREFIX = "feed:"
"""Begins the ``job_id`` of trades from a live feed's snapshot or page, which nobody has asked for."""


def is_from_feed(record: PastRows) -> bool:
    """Return whether a live feed has written the record."""
    return record.job_id.startswith(FEED_JOB_PREFIX)


def row_count(record: PastRows) -> int:
    """Return the number of rows in the record."""
    return len(record.messages) + len(record.taker_buys)


def covered_ranges(record: PastRows) -> list[Range]:
    """Return the time that a later source or attempt need not fetch, once the record is in the log."""
    claims = [Range(span.start, span.end) for span in record.spans if not span.HasField("first_number")]
    claims.append(Range(record.covered.start, record.covered.end))
    return list(union(claim for claim in claims if claim.start_ns < claim.end_ns))
