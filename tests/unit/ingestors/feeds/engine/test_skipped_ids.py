"""A counter beside the exchange's ids shows where trades are missing."""

import pytest

from ingestors.feeds.engine.skipped_ids import SkippedIdDetector
from ingestors.feeds.engine.values import LiveTrade, Trades


def read(detector, counts, ticker="A/B.GATE"):
    event = Trades(ticker, [LiveTrade(0, 1, 1, 1, 0, 0, True, 0, sequence=count) for count in counts])
    found = detector.checked(event, counts)
    return [[trade.sequence for trade in one.trades] if isinstance(one, Trades) else one.is_skipped for one in found]


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        ([11], [[11]]),
        ([13, 12, 11], [[13, 12, 11]]),
        ([9, 10, 11], [[9, 10, 11]]),
        ([12, 13], [True, [12, 13]]),
        ([11, 13, 14, 17], [[11], True, [13, 14], True, [17]]),
    ],
)
def test_a_skip_is_reported_at_its_place(counts, expected):
    detector = SkippedIdDetector()
    assert read(detector, [10]) == [[10]]
    assert read(detector, counts) == expected


def test_other_markets_and_new_subscriptions_begin_anywhere():
    detector = SkippedIdDetector()
    read(detector, [10])
    assert read(detector, [50], "C/D.GATE") == [[50]]
    detector.forget("A/B.GATE")
    assert read(detector, [70]) == [[70]]
