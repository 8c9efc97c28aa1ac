"""A successor's book continues its predecessor's run only if both are equal at the cut."""

import json

import pytest

from ingestors.feeds.engine.books.joiner import BookJoiner, book_state_id
from relay.model.books.journal import BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.stored import missing_of
from relay.model.books.updates import update_pages
from relay.model.evidence import find_consecutive_runs
from relay.model.ranges import Range
from relay.protocol.v1.work_pb2 import FeedCut
from tests.support.feeds.books import pager, stored_books, table_of

S = 10**9
T0 = 1_750_000_000 * S
SECONDS = (0, 1, 2, 2, 2, 10, 30)
"""The time of each step. A step adds a bid."""
WHOLE = Range(T0, T0 + 30 * S)


def play(journal, steps, *, has_sequence, is_best, decimals=0):
    levels = PriceLevels(decimals, 0)
    for step in steps:
        time_ns = T0 + SECONDS[step] * S
        if step > steps[0]:
            journal.advance(time_ns)
        bids = [[str(100 + one if is_best else 100 - one), "1"] for one in range(step + 1)]
        levels.apply_json(json.dumps(bids).encode(), b'[["200", "1"]]', 0)
        write = journal.snapshot if step == steps[0] else journal.delta
        write(levels, time_ns, time_ns, step if has_sequence else None)


def handed_over(old_steps, new_steps, *, quiet_s=0, decimals=0, **form):
    """Return the stored rows. The predecessor stores a quiet row at ``quiet_s``."""
    bodies = []
    old = BookJournal("BTC/USDT.BYBIT", store=bodies.append)
    play(old, old_steps, decimals=decimals, **form)
    old.quiet(T0 + quiet_s * S)
    number, time_ns = old.last_row
    last = book_state_id(old.sequence, old.levels)
    joiner = BookJoiner(bodies.append)
    joiner.hold(attempt=2, amount_unit="")
    new = BookJournal("BTC/USDT.BYBIT", store=joiner.add)
    play(new, new_steps, **form)
    joiner.take_over(FeedCut(is_whole=True, number=number, time=time_ns, until=old.time_ns, last=last), new, T0)
    return table_of(bodies)


def bid_counts(rows, *seconds):
    books = stored_books(pager(rows), [T0 + second * S for second in seconds])
    return [book and len(book.bids) for book in books]


@pytest.mark.parametrize("has_sequence", [True, False])
def test_equal_books_are_one_run(has_sequence):
    rows = handed_over(range(6), range(1, 7), quiet_s=20, has_sequence=has_sequence, is_best=True)
    assert len(find_consecutive_runs(rows, "number")) == 1
    assert bid_counts(rows, 2, 15, 25, 30) == [5, 6, 6, 7]


@pytest.mark.parametrize("end", [3, 4, 5])
def test_a_cut_between_updates_of_one_timestamp_loses_none(end):
    rows = handed_over(range(end), range(1, 7), has_sequence=True, is_best=False)
    assert len(find_consecutive_runs(rows, "number")) == 1
    deltas = [row["sequence"] for row in rows.to_pylist() if row["kind"] == "DELTA"]
    assert deltas == [1, 2, 3, 4, 5, 6]


def test_without_sequences_such_a_cut_ends_the_run_and_leaves_no_time_missing():
    rows = handed_over(range(3), range(1, 7), has_sequence=False, is_best=True)
    assert len(find_consecutive_runs(rows, "number")) == 2
    assert missing_of(pager(rows), WHOLE) == []
    assert bid_counts(rows, 1, 2, 10) == [2, 5, 6]
    times = [one for updates, _, _ in update_pages(pager(rows), WHOLE) for one in updates["time_ns"].to_pylist()]
    assert times.count(T0 + 2 * S) == 2


@pytest.mark.parametrize("has_sequence", [True, False])
@pytest.mark.parametrize(("first_step", "is_best"), [(1, False), (1, True), (5, True)])
def test_quiet_time_in_which_the_successor_saw_a_change_is_missing(has_sequence, first_step, is_best):
    rows = handed_over(range(5), range(first_step, 7), quiet_s=20, has_sequence=has_sequence, is_best=is_best)
    assert missing_of(pager(rows), WHOLE) == [Range(T0 + 2 * S, T0 + 20 * S)]
    assert bid_counts(rows, 1, 15, 20, 30) == [2, None, 6, 7]


def test_another_sequence_alone_ends_the_run_without_missing_time():
    rows = handed_over(range(5), range(5, 7), quiet_s=20, has_sequence=True, is_best=False)
    assert len(find_consecutive_runs(rows, "number")) == 2
    assert missing_of(pager(rows), WHOLE) == []


def test_other_decimals_are_no_loss():
    rows = handed_over(range(6), range(1, 7), quiet_s=20, decimals=2, has_sequence=True, is_best=True)
    assert missing_of(pager(rows), WHOLE) == []
