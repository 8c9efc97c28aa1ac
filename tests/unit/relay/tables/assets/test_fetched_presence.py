"""When a fetched series is expected."""

import pytest

from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.sources import API
from relay.tables.assets.presence import expected_time
from relay.tables.values import StoredSeries, StoredSource


def days(*pairs):
    return tuple(Range(first * DAY_NS, last * DAY_NS) for first, last in pairs)


@pytest.mark.parametrize(
    ("covered", "expected"),
    [
        (days((1, 2), (25, 55)), days((1, 2), (25, 55))),
        (days((1, 24), (25, 55)), days((1, 55))),
        (days((2, 24), (25, 54)), days((1, 55))),
    ],
    ids=["two fetches", "a hole", "rows at its ends"],
)
def test_the_time_between_two_fetches_is_not_expected_but_a_hole_is(covered, expected):
    [span] = days((1, 55))
    source = StoredSource(API, 99, (span,))
    series = StoredSeries("A/USDT:USDT.BYBIT", "funding", 0, span, 99, 0, covered, sources=(source,))
    assert expected_time(series, ()) == expected
