"""Which settlements a fetch has found, with their intervals, and which time they prove."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from itertools import pairwise
from typing import NamedTuple

from relay.model.kinds.funding.value import settlement_number
from relay.model.periods import HOUR_NS, MINUTE_NS
from relay.model.ranges import Range, intersect, union
from relay.model.scaled import plain_text
from relay.protocol.v1.contract_pb2 import Funding

__all__ = ["INTERVAL_MAX_NS", "Settlement", "funding_rows_and_coverage"]

INTERVAL_MAX_NS = 12 * 60 * MINUTE_NS
"""The longest usual interval is eight hours, so a longer time means that a settlement is missing."""
_LONG_INTERVALS_NS = (4 * HOUR_NS, 8 * HOUR_NS)


class Settlement(NamedTuple):
    """A payment as an exchange lists it. A special one, such as a dividend, stands beside the regular ones."""

    time_ns: int
    rate: Decimal
    is_special: bool = False


def funding_rows_and_coverage(
    listed: Iterable[Settlement],
    within: Range,
    *,
    settled_ns: int,
    stated_ns: Mapping[int, int] | None = None,
    listed_ns: int = 0,
) -> tuple[list[Funding], list[Range]]:
    """Return the settlements of a range, and the parts of it that are covered.

    Time is covered between consecutive regular settlements, and for one interval after the newest. Before the first,
    an exchange may just have dropped its history, unless the market was listed only then.

    Args:
        listed: in any order, including those within :data:`INTERVAL_MAX_NS` of the range.
        settled_ns: the exchange shows every settlement before this time.
        stated_ns: the intervals that the source states, by the time of their settlement.
        listed_ns: when the market was listed, if the exchange says so.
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
    if times and listed_ns and listed_ns >= within.start_ns - INTERVAL_MAX_NS:
        # The first settlement has no interval of its own, and pays for a whole one.
        first_length_ns = lengths.get(times[1], 0) if times[1:] else 0
        if 0 <= times[0] - listed_ns <= first_length_ns:
            covered.append(Range(listed_ns, times[0] + 1))
            lengths[times[0]] = first_length_ns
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
        elif 0 < at < len(lengths) - 1 and not _is_one_usual_interval(time_ns, *lengths[at - 1 : at + 2]):
            # A single interval twice as long as its neighbors means a missing row, since a real change would persist.
            longest_ns = min(longest_ns, 2 * max(lengths[at - 1], lengths[at + 1]) - MINUTE_NS)
        if lengths[at] <= longest_ns:
            found[time_ns] = lengths[at]
    return found


def _is_one_usual_interval(end_ns: int, before_ns: int, length_ns: int, after_ns: int) -> bool:
    """Return whether a market that settles hourly has tried its usual interval once, as Binance's do when they calm.

    The alternative would be that three or more rows are missing, and exactly those between two regular times.
    """
    usual_ns = next((one for one in _LONG_INTERVALS_NS if abs(length_ns - one) < MINUTE_NS), 0)
    return usual_ns > 3 * max(before_ns, after_ns) and (end_ns + MINUTE_NS) % usual_ns < 2 * MINUTE_NS
