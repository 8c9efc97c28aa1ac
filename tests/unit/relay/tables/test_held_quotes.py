"""An exchange that answers pings holds back quotes without a timestamp, with or without their book."""

import numpy as np
import pytest

from relay.model.ranges import Range, subtract_all
from relay.tables.verify.held_quotes import HeldQuoteFinder, OvertakenQuoteFinder

MS = 10**6
TRANSIT_MS = 40
SENT_MS = range(0, 60_000, 100)


def on_time(sent_ms):
    return sent_ms + TRANSIT_MS


def held(start_ms, *ends_ms):
    """The messages from a time on wait. Each release but the last lets half a second of them through."""

    def arrival_ms(sent_ms):
        if not start_ms <= sent_ms < ends_ms[-1]:
            return on_time(sent_ms)
        return on_time(ends_ms[min((sent_ms - start_ms) // 500, len(ends_ms) - 1)])

    return arrival_ms


def records(pairs):
    return np.array([(one * MS, other * MS) for one, other in pairs], [("time_ns", "i8"), ("received_ns", "i8")])


def lost(quote_arrival, book_arrival, *, step_ms=20_000, is_dated=False, quotes_sent_ms=SENT_MS):
    quotes = records((sent if is_dated else quote_arrival(sent), quote_arrival(sent)) for sent in quotes_sent_ms)
    updates = records((sent, book_arrival(sent)) for sent in SENT_MS)
    finder = HeldQuoteFinder()
    found = []
    for step in range(70_000 // step_ms + 1):
        found += finder.add(*(rows[rows["time_ns"] // (step_ms * MS) == step] for rows in (quotes, updates)))
    return found


@pytest.mark.parametrize("step_ms", [5_000, 20_000])
@pytest.mark.parametrize("releases_ms", [(3_100,), (4_600,), (12_000,), (2_000, 4_400)])
@pytest.mark.parametrize("start_ms", [10_000, 17_500, 19_900])
def test_the_wait_and_the_late_quotes_are_missing(start_ms, releases_ms, step_ms):
    arrival = held(start_ms, *(start_ms + one for one in releases_ms))
    found = lost(arrival, arrival, step_ms=step_ms)
    end_ms = start_ms + releases_ms[-1]
    assert not subtract_all([Range((start_ms + 600) * MS, (end_ms + 100) * MS)], found)
    assert not subtract_all(found, [Range(start_ms * MS, (end_ms + 600) * MS)])


@pytest.mark.parametrize("step_ms", [5_000, 20_000])
def test_bursts_of_late_quotes_are_missing_although_only_the_book_has_a_last_burst(step_ms):
    def arrival(sent_ms):
        """Every six seconds, the messages arrive that are over three seconds old."""
        if not 21_000 <= sent_ms < 39_000:
            return on_time(sent_ms)
        return 30_000 + (sent_ms - 21_000) // 6_000 * 6_000

    sent_ms = [one for one in SENT_MS if not 33_000 <= one < 45_000]
    found = lost(arrival, arrival, step_ms=step_ms, quotes_sent_ms=sent_ms)
    assert not subtract_all([Range(21_100 * MS, 36_100 * MS)], found)
    assert not subtract_all(found, [Range(21_000 * MS, 36_600 * MS)])


def test_quotes_that_flow_while_only_the_book_is_late_stay_complete():
    assert lost(on_time, held(10_000, 15_000)) == []


def test_quotes_that_are_quiet_while_the_book_is_late_stay_complete():
    assert lost(on_time, held(10_000, 15_000), quotes_sent_ms=[1_000, 30_000]) == []


def test_a_shorter_wait_and_quotes_with_an_exchange_time_stay_complete():
    assert lost(held(10_000, 12_500), held(10_000, 12_500)) == []
    assert lost(held(10_000, 15_000), held(10_000, 15_000), is_dated=True) == []


def test_a_clock_that_is_wrong_by_a_constant_makes_nothing_late():
    def arrival(sent_ms):
        return sent_ms + 8_000

    assert lost(arrival, arrival, quotes_sent_ms=SENT_MS[::20]) == []


def overtaken(quote_arrival, *, quotes_sent_ms=SENT_MS, numbers=None, step_ms=5_000):
    """Each message's sequence is the millisecond of its change."""
    form = [(name, "i8") for name in ("number", "sequence", "time_ns", "received_ns")]
    numbered = zip(numbers or range(1, len(SENT_MS) + 1), quotes_sent_ms, strict=False)
    quotes = np.array([(number, sent + 1, *[quote_arrival(sent) * MS] * 2) for number, sent in numbered], form)
    updates = np.array([(0, sent + 1, sent * MS, on_time(sent) * MS) for sent in SENT_MS], form)
    finder = OvertakenQuoteFinder()
    found = []
    for step in range(70_000 // step_ms + 1):
        found += finder.add(*(rows[rows["time_ns"] // (step_ms * MS) == step] for rows in (quotes, updates)))
    return found


@pytest.mark.parametrize("wait_ms", [3_000, 4_400, 30_000])
@pytest.mark.parametrize("start_ms", [10_000, 19_900])
def test_quotes_that_their_book_has_overtaken_are_missing(start_ms, wait_ms):
    [found] = overtaken(held(start_ms, start_ms + wait_ms))
    assert start_ms - 300 < found.start_ns // MS < start_ms
    assert start_ms + wait_ms < found.end_ns // MS < start_ms + wait_ms + 600


def test_a_shorter_wait_and_the_old_first_state_of_a_run_are_not_overtaken():
    assert overtaken(held(10_000, 12_500)) == []
    assert overtaken(held(10_000, 30_000), quotes_sent_ms=[1_000, 10_000, 40_000], numbers=[1, 500, 501]) == []
