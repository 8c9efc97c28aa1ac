"""Which settlements a fetch has found, with their intervals, and which time they prove."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from itertools import pairwise
from typing import NamedTuple

from relay.model.kinds.funding.value import settlement_number
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range, intersect, union
from relay.model.scaled import plain_text
from relay.protocol.v1.contract_pb2 import Funding

__all__ = ["INTERVAL_MAX_NS", "Settlement", "funding_rows_and_coverage"]

INTERVAL_MAX_NS = 12 * 60 * MINUTE_NS
"""The longest usual interval is eight hours, so a longer time means that a settlement is missing."""


class Settlement(NamedTuple):
    """A payment as an exchange lists it. A special one, such as a dividend, stands beside the regular ones."""

    time_ns: int
    rate: Decimal
    is_special: bool = False


def funding_rows_and_coverage(
    listed: Iterable[Settlement], within: Range, *, settled_ns: int, stated_ns: Mapping[int, int] | None = None
) -> tuple[list[Funding], list[Range]]:
    """Return the settlements of a range, and the parts of it that are covered.

    Time is covered between consecutive regular settlements, and for one interval after the newest. Before the first,
    an exchange may just have dropped its history.

    Args:
        listed: in any order, including those within :data:`INTERVAL_MAX_NS` of the range.
        settled_ns: the exchange shows every settlement before this time.
        stated_ns: the intervals that the source states, by the time of their settlement.
    """
    stated_ns = stated_ns or {}
    rates: dict[int, str] = {}
    special: dict[int, Decimal] = {}
    for one in listed:
        if one.is_special:
            special[one.time_ns] = special.get(one.time_ns, Decimal(0)) + one.rate
        else:
            rates[one.time_ns] = plain_text(one.rate)
    times = sorted(rates)
    lengths = _settlement_intervals(times, stated_ns)
    covered = [Range(time_ns - length_ns, time_ns + 1) for time_ns, length_ns in lengths.items()]
    if times and times[-1] < settled_ns:
        covered.append(Range(times[-1], min(settled_ns, times[-1] + lengths.get(times[-1], 1))))
    found = [
        Funding(
            timestamp=time_ns,
            number=settlement_number(time_ns),
            rate=rates[time_ns],
            # Settlements are stamped a few milliseconds late.
            interval_seconds=(lengths.get(time_ns, stated_ns.get(time_ns, 0)) + MINUTE_NS // 2) // MINUTE_NS * 60
            or None,
        )
        for time_ns in times
        if within.start_ns <= time_ns < within.end_ns
    ]
    for time_ns, rate in special.items():
        if within.start_ns <= time_ns < within.end_ns:
            number = settlement_number(time_ns) + (1 if time_ns in rates else 0)
            found.append(Funding(timestamp=time_ns, number=number, rate=plain_text(rate), is_special=True))
    found.sort(key=lambda one: one.number)
    return found, list(intersect(within, union(covered)))


def _settlement_intervals(times: Sequence[int], stated_ns: Mapping[int, int]) -> dict[int, int]:
    """Return the interval that precedes each settlement, by settlement time.

    An interval is omitted if it is so long that a settlement seems to be missing.
    """
    lengths = [late - early for early, late in pairwise(times)]
    found = {}
    for at, time_ns in enumerate(times[1:]):
        longest_ns = INTERVAL_MAX_NS
        if stated_ns.get(time_ns):
            longest_ns = stated_ns[time_ns] + MINUTE_NS
        elif 0 < at < len(lengths) - 1:
            # A single interval twice as long as its neighbors means a missing row, since a real change would persist.
            longest_ns = min(longest_ns, 2 * max(lengths[at - 1], lengths[at + 1]) - MINUTE_NS)
        if lengths[at] <= longest_ns:
            found[time_ns] = lengths[at]
    return found
