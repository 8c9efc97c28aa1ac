"""Two attempts number one message without an id far apart, whenever each of them began."""

from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from ingestors.feeds.engine.first_numbers import first_number_without_id
from ingestors.feeds.engine.local_numbers import LocalNumbering
from ingestors.feeds.engine.messages.numbering import Numbering
from ingestors.feeds.engine.values import LiveTrade

T0_US = 1_750_000_000_000_000


@given(st.integers(0, 10**6), st.integers(-300_000, 300_000), st.integers(0, 1_000), st.integers(1, 63))
def test_two_attempts_begin_far_apart_and_soon_after_their_times(offset, later_by, attempt, attempts_between):
    lowest = T0_US + offset
    first = first_number_without_id(lowest, attempt)
    assert 0 <= first - lowest < 128_000
    assert abs(first_number_without_id(lowest + later_by, attempt + attempts_between) - first) >= 2_000


def test_only_a_trade_without_an_id_begins_its_run_in_the_slot_of_its_attempt():
    def first_number(attempt, exchange_id):
        trade = LiveTrade(0, T0_US * 1_000, 1, 1, 0, 0, True, 0, native_id="a", exchange_id=exchange_id)
        [numbered] = LocalNumbering(attempt=attempt).on_live([trade])
        return numbered.number

    assert [first_number(attempt, "a") for attempt in (1, 2)] == [T0_US] * 2
    assert [first_number(attempt, "") for attempt in (1, 2)] == [T0_US + 2_000, T0_US + 4_000]


def test_a_run_of_liquidations_begins_in_the_slot_of_its_attempt():
    quiet = SimpleNamespace(on_live=lambda *_: None)
    message = SimpleNamespace(timestamp=T0_US * 1_000, received_at=T0_US * 1_000)
    Numbering(SimpleNamespace(carries_states=False), quiet, 3).number(message, (T0_US + 7) * 1_000)
    assert message.number == T0_US + 6_000
