"""Events without ids across a handover, and the evidence that the old connection has passed the new one's start."""

import pytest

from ingestors.feeds.engine.freshness import ConnectionFreshness
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import DistinctEvents
from relay.model.evidence import Run, Span, proved
from relay.model.ranges import Range
from relay.protocol.v1.contract_pb2 import Liquidation

T0, S = 1_750_000_000 * 10**9, 10**9


def feed(engine, frames, first=0):
    """Each frame is a list of seconds, which also stand for the amounts."""
    for index, frame in enumerate(frames, first):
        events = [
            Liquidation(timestamp=T0 + one * S, received_at=T0 + 99 * S + index, amount=str(one)) for one in frame
        ]
        engine.on_messages(events, T0 + 99 * S)


def stored(before, held, later):
    """Return the amounts in the table, and how many runs they are."""
    old = MessageEngine(DistinctEvents, quiet_ns=0)
    new = MessageEngine(DistinctEvents, quiet_ns=0)
    new.joiner.hold()
    feed(old, before)
    feed(new, held)
    new.continue_after(old.numbering.last, old.numbering.newest_ns, T0 + 100 * S, is_whole=True)
    feed(new, later, first=len(held))
    rows = old.take_rows() + new.take_rows()
    return [int(row.amount) for row in rows], len({row.number - index for index, row in enumerate(rows)})


@pytest.mark.parametrize("held", range(4))
@pytest.mark.parametrize("frames", [[[5], [4], [6]], [[1, 2, 1], [3], [4]]], ids=["late", "equal"])
def test_each_event_is_stored_once_whether_the_successor_is_ahead_or_behind(frames, held):
    assert stored(frames[:1], frames[:held], frames[held:]) == ([one for frame in frames for one in frame], 1)


def test_an_event_that_may_be_old_or_new_ends_the_run():
    assert stored([[5]], [[6]], []) == ([5, 6], 1)
    assert stored([[5]], [[4], [6]], []) == ([5, 6], 2)


def test_a_connection_is_as_late_as_its_pong():
    proof = ConnectionFreshness(0)
    number = proof.on_ping(0)
    proof.on_frame(S)
    assert proof.lateness_ns(S) == 5 * S
    proof.on_pong(number, 2 * S)
    proof.on_frame(2 * S)
    assert proof.lateness_ns(2 * S) == 2 * S


def test_filling_the_hole_after_a_quiet_run_takes_no_proved_time_away():
    first = 1_750_000_000_000_000
    runs = [Run(first, first + 1, 10, 20), Run(first + 9, first + 10, 100, 110)]
    assert proved(runs, [Span(20, 80, last=first + 1), Span(80, 101)]) == [Range(11, 110)]
