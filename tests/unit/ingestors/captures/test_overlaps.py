"""Messages of two connections, joined into one series."""

from itertools import pairwise, product

import pytest

from ingestors.captures.overlaps import MessageMerger
from relay.model.kinds.registry import LIQUIDATION
from relay.model.ranges import Range

SECOND = 10**9


def spliced(*connections):
    rows = []
    splice = MessageMerger(Range(0, 10**12), rows.append, has_sequence=False)
    for events in connections:
        splice.begin()
        for number, (second, amount) in enumerate(events, 100):
            times = {"timestamp": second * SECOND, "received_at": second * SECOND + 1}
            splice.add(LIQUIDATION.message(number=number, amount=amount, **times))
    return list(map(LIQUIDATION.message.FromString, rows))


@pytest.mark.parametrize("frame", ["".join(one) for one in product("12", repeat=3)])
def test_equal_events_of_the_frame_at_the_seam_are_each_stored_once(frame):
    events = [(10, "9"), (19, frame[-1]), *((20, amount) for amount in frame), (30, "8")]
    rows = spliced(events[:-1], events[1:])
    assert [(one.timestamp // SECOND, one.amount) for one in rows] == events
    assert all(late.number == early.number + 1 for early, late in pairwise(rows))
