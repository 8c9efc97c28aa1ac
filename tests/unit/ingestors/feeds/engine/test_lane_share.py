"""The status names a busy exchange while most of its messages are parsed in Python."""

import pytest

from ingestors.feeds.engine.lane_share import LaneShares, MessageCounts
from relay.model.periods import MINUTE_NS


def after_minutes(*counts):
    shares = LaneShares()
    for minute, (total, native) in enumerate([(0, 0), *counts]):
        assert shares.is_due(minute * MINUTE_NS)
        shares.check([MessageCounts("GATE", total, native)], minute * MINUTE_NS)
        assert not shares.is_due((minute + 1) * MINUTE_NS - 1)
    return shares.warnings


def test_the_warning_has_the_share_and_the_rate_of_the_last_minute():
    [warning] = after_minutes((900_000, 900_000), (1_020_000, 930_000))
    assert warning.startswith("75 % of GATE's messages (1,500 a second) are parsed in Python")


@pytest.mark.parametrize("counts", [[(0, 0)], [(59_999, 0)], [(200_000, 100_000)], [(900_000, 0), (1_000_000, 99_000)]])
def test_a_quiet_exchange_or_one_that_is_mostly_in_lanes_has_none(counts):
    assert after_minutes(*counts) == []
