"""Which windows are asked for to prove that bars are absent."""

from ingestors.engine.values import Capabilities
from ingestors.fetch.engine.absence import CandleQuery, SearchPlan
from relay.model.ranges import Range

HOUR_NS = 3_600 * 10**9


def hours(first, end):
    return Range(first * HOUR_NS, end * HOUR_NS)


def test_a_longer_period_is_asked_with_a_third_and_then_two_thirds_of_its_spare_rows_before_the_gap():
    plan = SearchPlan(60, Capabilities("X", (60, 3_600), 100, 100))
    gaps = [hours(1_000, 1_001)]
    assert plan.questions(2, gaps, is_silent=True) == [CandleQuery(3_600, hours(967, 1_067))]
    plan.note(3_600, has_rows=True)
    assert plan.questions(2, gaps, is_silent=False) == [CandleQuery(3_600, hours(934, 1_034))]
