"""A page has a trade that shares its timestamp with the first trades of the feed's next run."""

import pytest

from ingestors.feeds.engine.hole_before_run import HoleBeforeRun
from ingestors.feeds.engine.values import LiveTrade
from relay.model import sources
from relay.model.evidence import Run, Span, proved
from relay.model.ranges import Range

MS = 10**6
T0 = 1_767_222_000_001 * MS
SHARED = T0 + 20 * MS
FIRST = SHARED // 1_000
PAGED = Run(FIRST - 1_002, FIRST - 1_001, T0 + 10 * MS, SHARED)


def trade(name, time_ns, number=0):
    return LiveTrade(number, time_ns, 100, 1, 0, 0, True, time_ns, time_ns // MS, name, name, False)


def page_spans():
    hole = HoleBeforeRun(T0)
    hole.first = trade("d", SHARED, FIRST)
    page = [trade("a", T0), trade("b", T0 + 10 * MS), trade("c", SHARED), hole.first, trade("e", SHARED)]
    parts = hole.recover(page, {"d", "e"}.__contains__)
    assert [one.native_id for part in parts for one in part.trades] == ["a", "b", "c"]
    return [span._replace(source=sources.API) for part in parts for span in part.spans]


@pytest.mark.parametrize(
    ("of_feed", "quiet", "end_ns"),
    [
        ([], [], SHARED),
        ([Run(FIRST, FIRST, SHARED, SHARED)], [], SHARED),
        ([Run(FIRST, FIRST + 2, SHARED, SHARED + 5 * MS)], [], SHARED + 5 * MS),
        ([Run(FIRST, FIRST + 1, SHARED, SHARED)], [Span(SHARED, SHARED + 9 * MS, last=FIRST + 1)], SHARED + 9 * MS),
    ],
    ids=["none stored", "one of two stored", "a later trade", "quiet afterwards"],
)
def test_that_instant_is_complete_only_with_the_trades_of_the_feed(of_feed, quiet, end_ns):
    assert proved([PAGED, *of_feed], [*page_spans(), *quiet]) == [Range(T0 + MS, end_ns)]
