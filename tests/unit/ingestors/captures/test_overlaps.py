"""Messages of two connections, joined into one series."""

import json
from itertools import pairwise, product

import pytest

from ingestors.captures.overlaps import BookMerger, MessageMerger
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.stored import missing_of
from relay.model.kinds.registry import LIQUIDATION
from relay.model.ranges import Range
from tests.support.feeds.books import pager, stored_books, table_of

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


def merged_books(*connections):
    """Each connection is its steps and the reason of its end. A step adds a bid, and steps 2 to 4 share a timestamp."""
    rows = []
    merger = BookMerger(Range(0, 10**12), rows.append)
    for steps, reason in connections:
        merger.begin()
        journal = BookJournal("BTC/USDT.BYBIT", store=merger.add)
        levels = PriceLevels(0, 0)
        for step in steps:
            time_ns = (102 if 2 <= step <= 4 else 100 + step) * SECOND
            journal.advance(time_ns)
            levels.apply_json(json.dumps([[str(1 + one), "1"] for one in range(step + 1)]).encode(), b"[]", 0)
            write = journal.snapshot if step == steps.start else journal.delta
            write(levels, time_ns, time_ns, step)
        journal.invalidate(reason, time_ns)
    return pager(table_of(rows))


@pytest.mark.parametrize("reason", ["the recorded connection ends", "unreadable book message"])
@pytest.mark.parametrize("end", [3, 4, 5])
def test_the_next_connection_gives_the_book_of_the_timestamp_within_which_one_ended(end, reason):
    read = merged_books((range(end), reason), (range(1, 8), "the recorded connection ends"))
    books = stored_books(read, [101 * SECOND, 102 * SECOND, 103 * SECOND, 105 * SECOND])
    assert [len(book.bids) for book in books] == [2, 5, 5, 6]
    assert missing_of(read, Range(100 * SECOND, 107 * SECOND)) == []


def test_the_timestamp_before_an_unreadable_message_is_unknown():
    read = merged_books((range(3), "unreadable book message"))
    assert missing_of(read, Range(100 * SECOND, 103 * SECOND)) == [Range(102 * SECOND, 103 * SECOND)]
