"""How a report of completeness prints."""

from dataclasses import replace

from relay.model.ranges import Range
from relay_client.values.completeness import Completeness

HOUR_NS = 3_600 * 10**9
WHOLE = Completeness("A/B.OKX", Range(0, HOUR_NS), 1, 2_000, 2_000, 2_000, (), (), HOUR_NS)


def test_a_complete_range_says_so():
    assert repr(WHOLE) == "Completeness(A/B.OKX, 1970-01-01T00:00:00Z to 1970-01-01T01:00:00Z: complete, 2,000 stored)"


def test_the_shortest_hole_is_not_rounded_away():
    holed = replace(WHOLE, stored=1_997, covered_ns=HOUR_NS - 1, missing_ranges=(Range(5, 6),))
    assert repr(holed).endswith(": 99.99 % complete, 1,997 stored, 3 missing, missing_ranges: 1)")
