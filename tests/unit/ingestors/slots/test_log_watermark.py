"""The watermark behind which a next attempt resumes."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from ingestors.slots.engine.log_watermark import NOT_LOGGED, LoggedPosition, LogWatermark


def test_the_mark_stops_before_an_id_that_is_still_open() -> None:
    watermark = LogWatermark(10)
    watermark.settle(11, 12)
    watermark.settle(14, 20)
    assert watermark.number == 12
    watermark.settle(13, 13)
    assert watermark.number == 20


def test_nothing_is_known_before_the_first_trade() -> None:
    watermark = LogWatermark()
    watermark.settle(5, 6)
    assert watermark.number is None
    watermark.begin(4)
    watermark.begin(1)
    assert watermark.number == 6


def test_the_time_is_that_of_the_marks_trade_or_of_one_before_it() -> None:
    watermark = LogWatermark(10, 1_000)
    assert watermark.logged == LoggedPosition("10", 1_000)
    for number in (11, 12, 14):
        watermark.record_trade_time(number, 100 * number)
    watermark.settle(12, 12)
    assert watermark.logged == LoggedPosition("10", 1_000)
    watermark.settle(11, 11)
    assert watermark.logged == LoggedPosition("12", 1_200, 1_200)
    watermark.settle(13, 13)
    assert watermark.logged == LoggedPosition("13", 1_200, 1_400), "13 was given up, and its neighbors bound its time"
    watermark.settle(14, 14)
    assert watermark.logged == LoggedPosition("14", 1_400, 1_400)
    assert LogWatermark().logged == NOT_LOGGED == LoggedPosition("", 0)


@given(st.integers(0, 5), st.lists(st.tuples(st.integers(0, 40), st.integers(0, 6)), max_size=30))
def test_the_mark_is_the_end_of_what_is_settled_without_a_break(base: int, spans: list[tuple[int, int]]) -> None:
    watermark, settled = LogWatermark(base), set(range(base + 1))
    for first, length in spans:
        watermark.settle(first, first + length - 1)
        settled |= set(range(first, first + length))
    expected = base
    while expected + 1 in settled:
        expected += 1
    assert watermark.number == expected


def test_a_late_acknowledgement_of_an_earlier_attempt_does_not_cost_the_bound_on_time():
    watermark = LogWatermark(12, 1_200, 1_200)
    watermark.settle(13, 13)
    assert watermark.logged == LoggedPosition("12", 1_200, 1_200)
    watermark.record_trade_time(14, 1_400)
    assert watermark.logged == LoggedPosition("13", 1_200, 1_400)
