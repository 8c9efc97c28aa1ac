"""A book's best levels differ from the quotes only if lag cannot explain it."""

import numpy as np
import pyarrow as pa
import pytest

from relay.model.kinds.storage import STORED_NUMBER
from relay.model.ranges import Range
from relay.tables.verify.best_levels import BestLevelsCheck, first_time_per_interval
from relay.tables.verify.book_tops import quotes_at_sequences
from relay.tables.verify.late_quotes import has_matching_late_quote

MS = 10**6
SPAN = Range(0, 60_000 * MS)


def compared(book, quote, *, every_ms=100, came_late=lambda *_: False):
    """Both give the best bid and its amount at a millisecond."""

    def rows(level, times):
        prices, amounts = zip(*(level(at // MS) for at in times.tolist()), strict=True)
        columns = {"bid_price": prices, "bid_amount": amounts, "ask_price": [10**6] * len(times)}
        columns["ask_amount"] = columns["ask_price"]
        return pa.table({name: pa.array(values, STORED_NUMBER) for name, values in columns.items()})

    times = first_time_per_interval(np.arange(100, 9_000, every_ms) * MS)
    levels = BestLevelsCheck(came_late)
    levels.add(times, rows(book, times), lambda at: rows(quote, at))
    return levels.result(SPAN)


def rising(ms):
    return 1_000 + ms, 1 + ms % 7


@pytest.mark.parametrize("lag_ms", [-40, 0, 40])
def test_a_fast_market_whose_channels_are_not_in_step_agrees(lag_ms):
    result = compared(rising, lambda ms: rising(ms - lag_ms))
    assert (result.differences, result.checked) == ((), (SPAN,))


@pytest.mark.parametrize("start_ms", range(2_000, 2_200, 30))
@pytest.mark.parametrize(("wrong", "what"), [((99, 5), "bid_price"), ((101, 5), "bid_price"), ((100, 6), "bid_amount")])
def test_a_level_that_is_wrong_for_a_second_is_found_once(start_ms, wrong, what):
    result = compared(lambda ms: wrong if start_ms <= ms < start_ms + 1_000 else (100, 5), lambda _: (100, 5))
    [found] = result.differences
    assert (found.what, found.time_ns // (1_000 * MS)) == (what, 2)
    assert (found.stored, found.witnessed) == ((str(wrong[0]), "100") if what == "bid_price" else ("6", "5"))


def test_too_few_updates_check_nothing():
    result = compared(lambda _: (99, 5), lambda _: (100, 5), every_ms=5_000)
    assert (result.differences, result.checked) == ((), ())


def test_quotes_that_stall_differ_only_if_the_books_levels_never_arrive():
    def stalling(ms):
        return rising(2_000 if 2_000 <= ms < 4_000 else ms)

    def is_known_later(time_ns, best):
        return (best["bid_price"], best["bid_amount"]) == rising(time_ns // MS)

    assert compared(rising, stalling).differences
    assert not compared(rising, stalling, came_late=is_known_later).differences


@pytest.mark.parametrize(
    ("change", "is_late"),
    [
        ({}, True),
        ({"sequence": None}, True),
        ({"sequence": 8}, False),
        ({"received_ns": 2}, False),
        ({"bid_amount": 6}, False),
    ],
)
def test_only_the_same_levels_of_the_same_moment_without_an_exchange_time_are_late(change, is_late):
    best = {"bid_price": 100, "bid_amount": 5}
    quote = best | {"time_ns": 1, "received_ns": 1, "sequence": 7} | change
    assert has_matching_late_quote(best, 7, [pa.Table.from_pylist([quote])]) is is_late


def test_a_level_that_stays_wrong_disputes_every_minute():
    def rows(bid, times):
        columns = {"bid_price": bid, "bid_amount": 5, "ask_price": 200, "ask_amount": 5}
        return pa.table({name: pa.array([value] * len(times), STORED_NUMBER) for name, value in columns.items()})

    times = np.arange(1_000, 170_000, 200) * MS
    levels = BestLevelsCheck()
    levels.add(times, rows(99, times), lambda at: rows(100, at))
    assert levels.result(Range(0, 300_000 * MS)).disputed == (Range(1_000 * MS, 180_000 * MS),)


def test_a_sample_that_only_the_skew_explains_does_not_hide_a_wrong_second():
    def quote(ms):
        return 99 if 2_520 <= ms < 2_560 else 100, 5

    def book(ms):
        return 99 if 2_000 <= ms < 3_000 else 100, 5

    result = compared(book, lambda ms: quote(ms + 100), every_ms=100)
    assert [one.what for one in result.differences] == ["bid_price"]


def by_sequence(*, is_complete=True, number_step=1, bid=0, amount=0):
    """Each level changes with every update. The quotes' are off by ``bid`` and ``amount``."""
    steps = np.arange(1, 11)

    def rows(bids, amounts, **more):
        levels = {"bid_price": bids, "bid_amount": amounts, "ask_price": steps + 100, "ask_amount": steps}
        numbers = {name: pa.array(values.tolist(), STORED_NUMBER) for name, values in levels.items()}
        return pa.table(numbers | more | {"time_ns": steps * 200 * MS})

    quotes = rows(steps + 9 + bid, steps + amount, number=steps * number_step, sequence=steps * 10)
    levels = BestLevelsCheck()
    levels.compare_simultaneous(
        rows(steps + 9, steps, is_complete=[is_complete] * 10), quotes_at_sequences(steps * 10 + 5, [quotes], [SPAN])
    )
    return [one.what for one in levels.result(SPAN).differences]


def test_sequence_numbers_show_a_changing_amount_unless_quotes_are_missing():
    assert by_sequence(amount=1) == ["bid_amount"]
    assert by_sequence() == by_sequence(amount=1, number_step=2) == []


def test_an_incomplete_book_refutes_a_worse_quote_but_no_better_one():
    assert by_sequence(bid=1) == by_sequence(bid=-1, is_complete=False) == ["bid_price"]
    assert by_sequence(bid=1, is_complete=False) == []
