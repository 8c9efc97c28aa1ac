"""Compares rows that have a key: each stored one is true and single, and complete time lacks no true one."""

from collections import Counter
from collections.abc import Hashable, Iterable
from typing import NamedTuple

from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from tests.upgrade.comparison.claim import Claim
from tests.upgrade.comparison.findings import Series


class Row(NamedTuple):
    key: Hashable
    time_ns: int
    values: tuple


def compare_rows(series: Series, stored: Iterable[Row], true: Iterable[Row], claim: Claim, length_ns: int = 1) -> None:
    """A true row is due if ``length_ns`` from its time on are complete."""
    true = list(true)
    by_key = {row.key: row for row in true}
    unseen = Counter(row.key for row in true)
    for row in stored:
        series.count(1)
        if row.key not in by_key:
            series.differ("invented", row.time_ns, row)
            continue
        if row != by_key[row.key]:
            series.differ("altered", row.time_ns, f"stored {row}, true {by_key[row.key]}")
        if not unseen[row.key]:
            series.differ("doubled", row.time_ns, row)
        else:
            unseen[row.key] -= 1
    for key, count in unseen.items():
        if count and claim.holds(by_key[key].time_ns, length_ns):
            series.differ("lost", by_key[key].time_ns, by_key[key])


def spans_of(times_ns: Iterable[int], claim: Claim, unit_ns: int = MINUTE_NS) -> list[Range]:
    """Return the whole units of time that are claimed or have a stored row, such as one that a guide has fetched."""
    units = {time_ns // unit_ns for time_ns in times_ns}
    units.update(range(claim.span.start_ns // unit_ns, claim.span.end_ns // unit_ns + 1))
    firsts = sorted(unit for unit in units if unit - 1 not in units)
    lasts = sorted(unit for unit in units if unit + 1 not in units)
    return [Range(first * unit_ns, (last + 1) * unit_ns) for first, last in zip(firsts, lasts, strict=True)]
