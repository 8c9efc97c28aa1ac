"""The weeks of ``market.minutes``, and the versions by which a day's summary names its inputs. No I/O."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping

import numpy as np

from relay.model.periods import DAY_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.tables.values import StoredSeries

__all__ = ["WEEK_NS", "evidence_version", "version_of", "week_of", "with_adjacent_days"]

WEEK_NS = 7 * DAY_NS
"""A file holds the markets of one base for such a period, counted from 1970."""


def week_of(time_ns: int) -> Range:
    """Return the period of the file that holds a time."""
    start_ns = time_ns // WEEK_NS * WEEK_NS
    return Range(start_ns, start_ns + WEEK_NS)


def evidence_version(series: Mapping[str, StoredSeries], day_ns: int) -> str:
    """Return a text that changes with the complete time that a day's readings depend on."""
    near = with_adjacent_days(Range(day_ns, day_ns + DAY_NS))
    parts = []
    for kind in sorted(series):
        covered = RangeArray.of(series[kind].covered)
        if own := covered[(covered.ends > near.start_ns) & (covered.starts < near.end_ns)]:
            bounds = np.clip([own.starts, own.ends], near.start_ns, near.end_ns)
            parts += [kind.encode(), bounds.tobytes()]
    return version_of(parts)


def with_adjacent_days(span: Range) -> Range:
    """A state may be a day old, and the estimate of the exchange's clock uses the hours around it."""
    return Range(max(0, span.start_ns - DAY_NS), span.end_ns + DAY_NS)


def version_of(parts: Iterable[bytes]) -> str:
    """Return a short text that differs for other parts."""
    return hashlib.blake2b(b"\0".join(parts), digest_size=12).hexdigest()
