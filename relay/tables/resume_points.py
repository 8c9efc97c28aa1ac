"""After which trade a feed must resume, so that the tables get every trade without the event log."""

from __future__ import annotations

from relay.protocol.kinds.registry import TICK
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range
from relay.tables.feed_reads import FeedReads

__all__ = ["resume_point"]

_FILL_NS = 900 * NANOSECONDS
"""A feed gives a gap up before it is this old."""
_DISORDER_NS = 60 * NANOSECONDS


def resume_point(tables: FeedReads, ticker: str, *, logged: int, logged_ns: int) -> tuple[int, int] | None:
    """Return the number and time of a stored trade; None if the tables have none of a feed, or lack none.

    Args:
        logged, logged_ns: the trade up to which the feed had written to the log.
    """
    reach_ns = logged_ns + _DISORDER_NS
    rows = tables.read_neighbors(TICK, ticker, within=Range(reach_ns, reach_ns + 1)).to_pylist()
    stored = [(row["trade_number"], row["time_ns"]) for row in rows if row["time_ns"] < reach_ns]
    newest = max(stored, default=None)
    if newest is None or newest[0] < 0:
        return None
    # The trades of a gap come through the log later than those after it.
    latest = {gap["first_number"]: gap for gap in tables.read_gaps(ticker).to_pylist() if gap["first_number"]}
    unfilled = [
        (first - 1, gap["from_ns"])
        for first, gap in latest.items()
        if gap["state"] == "OPEN" and gap["said_ns"] > newest[1] - _FILL_NS
    ]
    point = min([newest, *unfilled])
    return point if point[0] < logged else None
