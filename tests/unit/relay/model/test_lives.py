"""The time outside a market's lives, from the states of its listing."""

import pytest

from relay.model.lives import unlisted_periods
from relay.model.times import TIME_NS_MAX
from relay.protocol.v1.market_pb2 import Market

GONE = {"status": Market.DELISTED}
CASES = {
    "nothing stated": ([{}, {"status": Market.HALTED}], []),
    "an expiry": ([{"listed_at": 1, "expires_at": 50}], [(0, 1, False), (50, TIME_NS_MAX, True)]),
    "left the list": ([{}, GONE], [(20, TIME_NS_MAX, False)]),
    "one list lacked it": ([{}, GONE, {}], []),
    "postponed": ([{"delisted_at": 15}, {"delisted_at": 25}], [(25, TIME_NS_MAX, True)]),
    "withdrawn": ([{"delisted_at": 15}, {}], []),
    "a second life": ([GONE | {"delisted_at": 5}, {"listed_at": 15}], [(5, 15, True)]),
    "the old end is still listed": ([GONE | {"delisted_at": 5}, {"listed_at": 15, "delisted_at": 5}], [(5, 15, True)]),
    "back at an unknown time": ([GONE | {"delisted_at": 5}, {}], [(5, 20, False)]),
}


@pytest.mark.parametrize("case", CASES)
def test_only_the_exchanges_own_times_make_an_absence_stated(case):
    facts, expected = CASES[case]
    states = [Market(valid_from=10 * number, **one) for number, one in enumerate(facts, 1)]
    assert [(one.span.start_ns, one.span.end_ns, one.is_stated) for one in unlisted_periods(states)] == expected
