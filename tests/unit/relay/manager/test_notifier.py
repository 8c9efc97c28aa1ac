"""The user event that a firing becomes."""

import json
import uuid

import pytest

from relay.manager.notifier import _firing_to_user_event
from relay.manager.triggers.engine import NotificationTarget
from relay.protocol.v1.trigger_pb2 import CEPTriggerEvent


@pytest.mark.parametrize("is_late", [False, True])
def test_it_says_whether_a_gap_held_the_firing_back(is_late):
    firing = CEPTriggerEvent(trigger_id=str(uuid.uuid4()), match_id="1", fired_at=10**18, is_late=is_late)
    assert json.loads(_firing_to_user_event(firing, NotificationTarget("ann", 0, "")).payload)["is_late"] is is_late


@pytest.mark.parametrize(("length", "shown"), [(2_000, "x" * 2_000), (2_001, "x" * 1_999 + "…")], ids=["whole", "cut"])
def test_a_pattern_that_is_cut_short_says_so(length, shown):
    firing = CEPTriggerEvent(trigger_id=str(uuid.uuid4()), match_id="1", fired_at=10**18)
    assert (
        json.loads(_firing_to_user_event(firing, NotificationTarget("ann", 0, "x" * length)).payload)["pattern"]
        == shown
    )
