"""What a log record of fetched rows holds (spec 0033)."""

from __future__ import annotations

from relay.model.ranges import Range, union
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["covered_ranges", "row_count"]


def row_count(record: PastRows) -> int:
    """Return the number of rows in the record."""
    return len(record.messages) + len(record.taker_buys)


def covered_ranges(record: PastRows) -> list[Range]:
    """Return the time that a later source or attempt need not fetch, once the record is in the log."""
    claims = [Range(span.start, span.end) for span in record.spans if not span.HasField("first_number")]
    claims.append(Range(record.covered.start, record.covered.end))
    return list(union(claim for claim in claims if claim.start_ns < claim.end_ns))
