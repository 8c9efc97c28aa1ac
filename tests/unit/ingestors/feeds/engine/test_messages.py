"""A feed without consecutive ids: its ordering strategies, and the numbers that the evidence rule rests on."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import Latest, OutOfSequence
from tests.toy.bid import Bid

SECOND = 10**9
T0 = 1_700_000_000 * SECOND


def bid(second, price="1", received_ns=0):
    return Bid(timestamp=T0 + second * SECOND, bid=price, received_at=T0 + second * SECOND + received_ns)


def test_latest_drops_older_messages_and_the_repeats_of_a_second_connection():
    engine = MessageEngine(Latest, quiet_ns=SECOND)
    sent = [bid(1), bid(1, received_ns=9), bid(1, "2"), bid(0, "3"), bid(2)]
    ready, fault = engine.on_messages(sent, T0)
    assert ([(one.bid, one.number - T0 // 1000) for one in ready], fault) == ([("1", 0), ("2", 1), ("1", 2)], "")
    assert ready[0].received_at == T0 + SECOND


def test_attempts_that_start_on_the_same_message_share_no_number():
    numbers = []
    for attempt in range(6, 11):
        engine = MessageEngine(Latest, quiet_ns=SECOND, attempt=attempt)
        ready, _ = engine.on_messages([bid(second) for second in range(1_000)], T0 + attempt * 100_000)
        numbers += [one.number for one in ready]
    assert len(set(numbers)) == 5_000
    assert T0 // 1_000 <= min(numbers) < max(numbers) < (T0 + SECOND // 5) // 1_000


def test_the_old_first_state_of_a_new_connection_is_dropped_but_a_step_of_the_exchanges_clock_is_a_fault():
    def fault_of(*later):
        engine = MessageEngine(Latest, quiet_ns=SECOND)
        ready, fault = engine.on_messages([bid(0, received_ns=5), *(bid(n, received_ns=5) for n in range(40, 46))], T0)
        assert (len(ready), fault) == (7, "")
        ready, fault = engine.on_messages(later, T0)
        assert ready == []
        return fault

    # One has waited for the old connection, and the other repeats the state of a quiet time.
    assert fault_of(bid(40, received_ns=SECOND), bid(0, received_ns=46 * SECOND)) == ""
    assert fault_of(bid(40, received_ns=6 * SECOND)) == "the exchange's time fell by more than 3 s"


@pytest.mark.parametrize(
    "end",
    [
        lambda engine: engine.on_messages([bid(2, received_ns=5)], T0),
        MessageEngine.on_interrupted,
        MessageEngine.flush_late_state,
    ],
    ids=["refuted", "interrupted", "ended"],
)
def test_a_state_from_the_future_that_nothing_confirms_is_stored_as_late_under_its_time_of_receipt(end):
    engine = MessageEngine(Latest, quiet_ns=SECOND)
    engine.treat_messages_as_states()
    [first, early], _ = engine.on_messages([bid(0, received_ns=5), bid(600, "2", received_ns=-599 * SECOND)], T0)
    assert engine.numbering.take_late_states() == []
    end(engine)
    [late] = engine.numbering.take_late_states()
    assert (late.bid, late.number, late.timestamp) == ("2", first.number + 1, T0 + SECOND)
    assert early.timestamp == T0 + 600 * SECOND
    assert "2" not in [row.bid for row in engine.take_rows()]


def test_a_state_that_causes_a_new_subscription_is_stored_as_late_with_the_rest_of_its_frame():
    engine = MessageEngine(Latest, quiet_ns=SECOND)
    engine.treat_messages_as_states()
    frame = [bid(9, "1", received_ns=5), bid(10, "2", received_ns=5)]
    frame += [bid(2, "3", received_ns=9 * SECOND), bid(3, "4", received_ns=8 * SECOND)]
    ready, fault = engine.on_messages(frame, T0)
    assert ([one.bid for one in ready], fault) == (["1", "2"], "the exchange's time fell by more than 3 s")
    late = engine.numbering.take_late_states()
    assert [(one.bid, one.timestamp) for one in late] == [("3", T0 + 11 * SECOND), ("4", T0 + 11 * SECOND)]
    [first], _ = engine.on_messages([bid(4, "5", received_ns=8 * SECOND)], T0)
    assert [row.bid for row in engine.take_rows()] == ["1", "2", "5"]
    assert ready[-1].number + 1 < late[0].number < late[1].number < first.number - 1


def test_a_shadow_does_not_store_a_state_that_causes_a_new_subscription():
    engine = MessageEngine(Latest, quiet_ns=SECOND)
    engine.treat_messages_as_states()
    engine.joiner.hold()
    _, fault = engine.on_messages([bid(10, received_ns=5), bid(2, "3", received_ns=9 * SECOND)], T0)
    assert (fault, engine.numbering.take_late_states()) == ("the exchange's time fell by more than 3 s", [])


class Deltas:
    """Like a book: each message must continue the one before."""

    last = None

    def take(self, message):
        if self.last is not None and int(message.bid) != self.last + 1:
            raise OutOfSequence(f"expected {self.last + 1}")
        self.last = int(message.bid)
        return [message]


def test_a_message_out_of_sequence_ends_the_run_and_asks_for_a_new_subscription():
    engine = MessageEngine(Deltas, quiet_ns=SECOND)
    ready, fault = engine.on_messages([bid(0, "7"), bid(0, "8"), bid(0, "10"), bid(0, "11")], T0)
    assert ([one.bid for one in ready], fault, engine.state.name) == (["7", "8"], "expected 9", "CONNECTING")
    [snapshot], _ = engine.on_messages([bid(0, "20")], T0)
    assert snapshot.number > ready[-1].number + 1


@given(st.lists(st.sampled_from(["message", "interrupted", "alive", "clock back"])))
def test_numbers_are_consecutive_and_time_is_quiet_only_without_an_interruption(steps):
    engine, wall_ns, last, is_unbroken = MessageEngine(Latest, quiet_ns=SECOND), T0, None, False
    for second, step in enumerate(steps):
        wall_ns, quiet_ns = T0 if step == "clock back" else wall_ns + SECOND, engine.quiet_until_ns
        if step == "message":
            [message], _ = engine.on_messages([bid(second)], wall_ns)
            assert last is None or (message.number > last and (message.number == last + 1) == is_unbroken)
            last, is_unbroken = message.number, True
        elif step == "interrupted":
            engine.on_interrupted()
            is_unbroken = False
        else:
            engine.on_alive(wall_ns)
            assert is_unbroken or engine.quiet_until_ns == quiet_ns
