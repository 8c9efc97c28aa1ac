"""A shadow's messages continue its predecessor's run, for the ordering strategies that the simulator lacks."""

import pytest

from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import DistinctEvents, InOrder, Latest, Merged
from relay.protocol.v1.book_pb2 import Quote

NOW_NS = 1_700_000_000 * 10**9
TIMES_MS = (1, 2, 2, 2, 3, 4)


def _engine(strategy):
    engine = MessageEngine(strategy, quiet_ns=0)
    if strategy is not DistinctEvents:
        engine.treat_messages_as_states()
    engine.on_connected()
    return engine


def _receive(engine, indexes, *, delay_ns, is_dated=True):
    messages = []
    for index in indexes:
        received_ns = NOW_NS + TIMES_MS[index] * 10**6 + delay_ns
        time_ns = received_ns - delay_ns if is_dated else received_ns
        messages.append(Quote(timestamp=time_ns, received_at=received_ns, bid_price=index + 1))
    return engine.on_messages(messages, NOW_NS)[0]


@pytest.mark.parametrize("strategy", [Latest, Merged, DistinctEvents, InOrder])
@pytest.mark.parametrize("cut", [2, 3, 5])
@pytest.mark.parametrize("held", [1, 3, 6])
def test_each_message_comes_once_with_the_next_number(strategy, cut, held):
    old, new = _engine(strategy), _engine(strategy)
    new.joiner.hold()
    published = _receive(old, range(cut), delay_ns=5)
    assert _receive(new, range(held), delay_ns=9) == []
    published += new.continue_after(old.numbering.last, old.numbering.newest_ns, NOW_NS, is_whole=True)
    published += _receive(new, range(held, len(TIMES_MS)), delay_ns=9)
    assert [one.bid_price for one in published] == [1, 2, 3, 4, 5, 6]
    assert [one.number - published[0].number for one in published] == [0, 1, 2, 3, 4, 5]


@pytest.mark.parametrize(("is_whole", "is_dated"), [(False, True), (True, False)])
def test_without_evidence_a_new_run_begins(is_whole, is_dated):
    old, new = _engine(Latest), _engine(Latest)
    new.joiner.hold()
    _receive(old, [0], delay_ns=5, is_dated=is_dated)
    _receive(new, [4], delay_ns=9, is_dated=is_dated)
    [first] = new.continue_after(old.numbering.last, old.numbering.newest_ns, NOW_NS, is_whole=is_whole)
    assert first.number > old.numbering.last_number + 1


@pytest.mark.parametrize("is_dated", [False, True])
def test_a_shadow_whose_predecessor_left_no_cut_stores_its_messages_with_their_own_times(is_dated):
    new = _engine(Latest)
    new.joiner.hold()
    times = [NOW_NS + ms * 10**6 for ms in (0, 100, 2_000, 2_500, 2_600)]
    for index, time_ns in enumerate(times):
        new.on_messages([Quote(timestamp=time_ns, received_at=time_ns + is_dated, bid_price=index + 1)], time_ns)
    new.continue_after(None, 0, times[-1], is_whole=False)
    rows = new.take_rows()
    assert [one.timestamp for one in rows] == times
    assert [one.number - rows[0].number for one in rows] == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("is_whole", [False, True])
def test_an_unchanged_state_begins_a_run_when_the_shadow_has_subscribed_again(is_whole):
    old, new = _engine(Latest), _engine(Latest)
    new.joiner.hold()
    _receive(old, [0], delay_ns=5)
    new.continue_after(old.numbering.last, old.numbering.newest_ns, NOW_NS, is_whole=is_whole)
    new.on_interrupted()
    new.on_connected()
    [first] = _receive(new, [0], delay_ns=10**9)
    assert first.number > old.numbering.last_number + 1


@pytest.mark.parametrize("is_held", [False, True])
def test_a_shadow_whose_new_connection_is_late_does_not_go_back_behind_its_predecessor(is_held):
    old, new = _engine(Latest), _engine(Latest)
    new.joiner.hold()
    _receive(old, [0, 1, 4], delay_ns=5)
    _receive(new, [0] * is_held, delay_ns=10**9)
    ready = new.continue_after(old.numbering.last, old.numbering.newest_ns, NOW_NS, is_whole=False)
    for index in (0, 1, 4, 5):
        ready += _receive(new, [index], delay_ns=10**9)
    assert [one.bid_price for one in ready] == [5, 6]
    assert ready[0].number > old.numbering.last_number + 1


def test_states_that_a_new_subscription_repeats_keep_their_times():
    engine = _engine(Latest)
    _receive(engine, [0, 1, 4], delay_ns=5)
    engine.on_interrupted()
    engine.on_connected()
    _receive(engine, [0, 1, 4, 5], delay_ns=10**9)
    assert [(one.timestamp - NOW_NS) // 10**6 for one in engine.take_rows()] == [1, 2, 3, 1, 2, 3, 4]
