"""A polled funding interval is not added to a rate that may be for another."""

import pytest

from ingestors.feeds.engine.messages.polled import PolledFields
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.protocol.v1.contract_pb2 import DerivativeTicker


def hours_with(polled, *, due_hour, second, polled_hours):
    polled.on_polled(DerivativeTicker(funding_interval_seconds=polled_hours * 3_600), second * SECOND_NS)
    message = DerivativeTicker(funding_time=due_hour * HOUR_NS)
    polled.add_to([message], second * SECOND_NS)
    return message.funding_interval_seconds // 3_600


@pytest.mark.parametrize(("due_hour", "hours"), [(16, 8), (24, 8), (11, 0), (17, 0)])
def test_it_holds_while_the_settlements_follow_it(due_hour, hours):
    polled = PolledFields()
    assert hours_with(polled, due_hour=16, second=1, polled_hours=8) == 8
    assert hours_with(polled, due_hour=due_hour, second=2, polled_hours=8) == hours


@pytest.mark.parametrize(("second", "polled_hours", "hours"), [(50, 8, 0), (50, 1, 1), (300, 8, 8)])
def test_it_holds_again_once_a_poll_is_newer_than_the_change(second, polled_hours, hours):
    polled = PolledFields()
    hours_with(polled, due_hour=16, second=1, polled_hours=8)
    hours_with(polled, due_hour=17, second=2, polled_hours=8)
    assert hours_with(polled, due_hour=17, second=second, polled_hours=polled_hours) == hours
