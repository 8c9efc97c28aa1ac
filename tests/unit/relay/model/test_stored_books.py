"""A journal's rows give the book at any moment, samples, updates and bars, however they are paged or damaged."""

import json
import random
from decimal import Decimal

import pyarrow as pa
import pytest

from ingestors.simulation.books.recorded import RecordedBook
from relay.model.books.bars import bar_table
from relay.model.books.journal import CHECKPOINT_NS, BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.samples import grid_of, sample_table
from relay.model.books.stored import last_update_ns, missing_of, read_stretches, sampled
from relay.model.books.updates import level_table, update_pages
from relay.model.evidence import find_consecutive_runs, proved
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.ranges import Range, subtract, union
from relay.protocol.envelope import EnvelopeError
from relay.protocol.record_batch import batch_messages, encode_record_batch
from relay.protocol.v1.book_pb2 import BookUpdate, Quote
from relay_client import BookUpdates
from spark_jobs.sink.decode import decode_records
from tests.support.feeds.books import levels_of, pager, played, stored_books, table_of

T0, S, BTC = 1_750_000_020 * 10**9, 10**9, "BTC/USD.KRAKEN"


class Recorder:
    def __init__(self):
        self.bodies = []
        self.journal = BookJournal(BTC, store=self.bodies.append)

    def snapshot(self, seconds, bids, asks=(), bounds=(None, None), *, is_dated=True, depth=0):
        (levels := PriceLevels(0, 0)).apply_json(json.dumps(bids).encode(), json.dumps(asks).encode(), 0)
        self.journal.snapshot(
            levels, (T0 + int(seconds * S)) * is_dated, T0 + int(seconds * S), None, bounds, depth=depth
        )
        return self

    def delta(self, seconds, bids, asks=()):
        time_ns, levels = T0 + int(seconds * S), self.journal.levels
        self.journal.advance(time_ns)
        levels.apply_json(json.dumps(bids).encode(), json.dumps(asks).encode(), 0)
        self.journal.delta(levels, time_ns, time_ns, None)
        return self

    def read(self, page_rows=10**9):
        return pager(table_of(self.bodies), page_rows)

    def best_bids(self, *seconds):
        books = stored_books(self.read(), [T0 + int(one * S) for one in seconds])
        assert books == [stored_books(self.read(1), [T0 + int(one * S)])[0] for one in seconds]
        return [book and book.bids[0].price for book in books]


def updates_of(read, span):
    pages = list(update_pages(read, span))
    missing = subtract(span, union(one for _, proved, _ in pages for one in proved))
    return BookUpdates(BTC, span, tuple(missing), False, pa.concat_tables([table_of([]), *(one[0] for one in pages)]))


def test_a_book_is_known_from_a_snapshot_to_the_last_row_of_its_run():
    one = Recorder().snapshot(1, [[1, 1]]).delta(2, [[2, 1]]).delta(4, [[3, 1]])
    one.journal.invalidate("checksum", T0 + 5 * S)
    one.snapshot(7, [[4, 1]]).delta(8, [[5, 1]])
    assert one.best_bids(0.9, 1, 2, 3, 4, 4.1, 7, 8, 8.1) == [None, 1, 2, 2, 3, None, 4, 5, None]


def test_a_snapshot_without_a_time_takes_that_of_the_next_row_whatever_the_local_clock_says():
    for received in (0, 9):
        one = Recorder().snapshot(received, [[1, 1]], is_dated=False).delta(5, [[2, 1]]).delta(6, [[3, 1]])
        assert one.best_bids(4, 5, 6) == [None, 2, 3]


def test_a_quiet_book_is_proved_by_empty_rows_and_a_long_silence_by_checkpoints():
    one = Recorder().snapshot(0, [[1, 1]])
    one.journal.quiet(T0 + 6 * S)
    assert one.best_bids(6, 7) == [1, None]
    one.delta(3_000, [[2, 1]]).delta(10**6, [[3, 1]])
    assert one.best_bids(1_700, 3_000, 5_000, 10**6) == [1, 2, None, 3]
    assert len(one.bodies) < 20
    assert [len(update.bids) for update in updates_of(one.read(), Range(T0, T0 + 3_001 * S))] == [1, 1]


@pytest.mark.parametrize("second", [24, 30, 34, 38, 100])
def test_a_newer_run_that_ends_at_once_does_not_hide_the_run_that_goes_on(second):
    steady = Recorder().snapshot(0, [[1, 1]])
    for at in range(10, 120, 10):
        steady.delta(at, [[at, 1]])
    steady.bodies += Recorder().snapshot(21, [[20, 1]]).bodies
    [book] = stored_books(steady.read(), [T0 + second * S])
    assert book.bids[0].price == second // 10 * 10


@pytest.mark.parametrize("newer_until", [30, 45])
def test_an_older_run_that_resumes_after_dropped_rows_goes_on_when_the_newer_has_ended(newer_until):
    steady = Recorder().snapshot(0, [[1, 1]])
    ended = Recorder().snapshot(2, [[1, 1]])
    for at in range(5, 120, 5):
        steady.delta(at, [[at, 1]])
        if at == 30:
            steady.bodies.pop()
            steady.journal.checkpoint()
        if at <= newer_until:
            ended.delta(at, [[at, 1]])
    steady.bodies += ended.bodies
    read = steady.read()
    assert missing_of(read, Range(T0, T0 + 115 * S)) == []
    for at in (10, 30, 40, 50, 110):
        assert stored_books(read, [T0 + at * S])[0].bids[0].price == at


def test_of_two_overlapping_runs_the_newer_counts_and_no_time_is_lost():
    old, new = Recorder().snapshot(0, [[1, 1]]), Recorder().snapshot(2.5, [[20, 1]])
    for second in range(1, 5):
        old.delta(second, [[second + 1, 1]])
        new.delta(second + 2, [[second + 20, 1]])
    old.bodies += new.bodies
    books = stored_books(old.read(), [T0 + tenths * S // 10 for tenths in (20, 24, 25, 40, 60)])
    assert [book.bids[0].price for book in books] == [3, 3, 20, 22, 24]


@pytest.mark.parametrize("page_rows", [1, 3, 10**9])
def test_a_standbys_run_goes_on_from_a_dead_ingestors_although_that_has_the_later_whole_book(page_rows):
    old = Recorder().snapshot(0, [[1, 1]])
    new = Recorder().snapshot(4, [[5, 1]])
    for second in range(1, 9):
        old.delta(second, [[second + 1, 1]])
        if second == 6:
            old.journal.checkpoint()
    for second in range(5, 31):
        new.delta(second, [[second + 1, 1]])
    old.bodies += new.bodies
    read = old.read(page_rows)
    for second in (3, 5, 7, 9, 20):
        assert stored_books(read, [T0 + second * S])[0].bids[0].price == second + 1
    updates = updates_of(read, Range(T0 + S, T0 + 30 * S))
    assert not updates.missing
    assert [one.bids[0].price for one in updates][-28:] == list(range(3, 31))
    runs = find_consecutive_runs(table_of(old.bodies), "number")
    assert BOOK.rule.proved(runs, []) == [Range(T0, T0 + 30 * S + 1)]
    assert len(proved(runs, [])) == 2
    meeting = [runs[0]._replace(last_ns=runs[1].first_ns), runs[1]]
    assert BOOK.rule.proved(meeting, []) == [Range(T0, T0 + 30 * S + 1)]


@pytest.mark.parametrize("seed", range(6))
def test_no_lost_row_gives_a_wrong_book(seed):
    rng, one, model, truth = random.Random(seed), Recorder(), {}, {}
    for step in range(150):
        # Some books need several messages, and some deltas a finer scale.
        count = 3_100 if seed == 0 and step % 70 == 0 else 40
        changes = [
            [rng.randrange(10**5 if count > 40 else 200) / (4 if step > 100 else 1), rng.randrange(3) + (count > 40)]
            for _ in range(count)
        ]
        is_snapshot = step % 50 == 0
        model = ({} if is_snapshot else model) | {Decimal(price): amount for price, amount in changes}
        (one.snapshot if is_snapshot else one.delta)(step * 20, changes)
        truth[T0 + step * 20 * S] = sorted((level for level in model.items() if level[1]), reverse=True), []
    starts = [row.timestamp for row in map(BookUpdate.FromString, one.bodies) if row.kind and not row.part]
    assert max(map(int.__sub__, starts[1:], starts, strict=False)) <= CHECKPOINT_NS
    if seed:
        one.bodies = [body for body in one.bodies if rng.random() > 0.03]
    times, read = [time_ns + S for time_ns in truth], one.read(rng.choice([1, 5, 1_000]))
    books = dict(zip(truth, stored_books(read, times), strict=True))
    assert all(levels_of(book) == truth[time_ns] for time_ns, book in books.items() if book)
    assert sum(book is not None for book in books.values()) > (50 if seed else 148)

    span = Range(times[9], times[-9])
    updates = updates_of(read, span)
    assert updates[0].is_snapshot
    assert played(updates) == truth[T0 + (updates[-1].time_ns - T0) // (20 * S) * 20 * S]
    for time_ns in times[9:-9]:
        assert any(gap.start_ns <= time_ns < gap.end_ns for gap in updates.missing) == (books[time_ns - S] is None)


def quiet_for(recorder, start, end):
    for second in range(start + 5, end + 1, 5):
        recorder.journal.quiet(T0 + second * S)
    return recorder


@pytest.mark.parametrize(
    ("reason", "later"),
    [("updates are missing between sequence 1 and 3", None), ("the connection to the exchange ended", 2)],
)
def test_a_loss_withdraws_the_quiet_time_before_it_however_long(reason, later):
    one = quiet_for(Recorder().snapshot(0, [[1, 1]]).delta(1, [[2, 1]]), 1, 700)
    one.journal.invalidate(reason, T0 + 710 * S)
    times = [T0 + seconds * S for seconds in (1, 2, 400, 690)]
    for read in (one.read(), one.read(40)):
        alone = [stored_books(read, [time_ns])[0] for time_ns in times]
        assert alone == stored_books(read, times)
        assert [book and book.bids[0].price for book in alone] == [later] * 4


@pytest.mark.parametrize("page_rows", [1, 2, 10**9])
@pytest.mark.parametrize("quiet_until", [2, 400])
def test_missing_time_begins_at_the_last_update_because_lost_ones_may_share_its_timestamp(quiet_until, page_rows):
    one = quiet_for(Recorder().snapshot(0, [[1, 1]]).delta(1, [[2, 1]]).delta(2, [[3, 1]]), 2, quiet_until)
    one.journal.invalidate("updates are missing between sequence 1 and 3", T0 + 410 * S)
    read = one.snapshot(420, [[5, 1]]).delta(421, [[6, 1]]).read(page_rows)
    hole = Range(T0 + 2 * S, T0 + 420 * S)
    assert missing_of(read, Range(T0, T0 + 421 * S)) == [hole]
    assert missing_of(read, Range(T0, hole.start_ns + 1)) == [Range(hole.start_ns, hole.start_ns + 1)]
    books = stored_books(read, [hole.start_ns - 1, hole.start_ns])
    assert [book and book.bids[0].price for book in books] == [2, None]
    for start_ns, seconds in ((T0, [0, 1, 2, 420]), (hole.start_ns, [2, 2, 420])):
        updates = updates_of(read, Range(start_ns, T0 + 421 * S))
        assert updates.missing == (hole,)
        assert [update.time_ns for update in updates] == [T0 + second * S for second in seconds]
        assert updates[0].is_snapshot


@pytest.mark.parametrize("reason", ["unreadable message: a level is no number", "the file has a bad line"])
@pytest.mark.parametrize("last", [2, 12])
def test_an_update_that_was_left_out_takes_only_the_timestamp_of_the_last_row(reason, last):
    one = quiet_for(Recorder().snapshot(0, [[1, 1]]).delta(2, [[3, 1]]), 2, last)
    one.journal.invalidate(reason, T0 + 15 * S)
    assert missing_of(one.read(1), Range(T0, T0 + 20 * S)) == [Range(T0 + last * S, T0 + 20 * S)]


def test_the_last_updates_of_a_run_are_read_although_the_next_run_begins_at_their_time():
    one = Recorder().snapshot(0, [[1, 1]]).delta(2, [[2, 1]])
    one.journal.invalidate("the file ends", T0 + 2 * S)
    one.snapshot(2, [[1, 1], [2, 1]]).delta(3, [[4, 1]])
    updates = updates_of(one.read(), Range(T0, T0 + 3 * S + 1))
    assert ([update.is_snapshot for update in updates], updates.missing) == ([True, False, True, False], ())


def test_a_snapshot_with_the_timestamp_of_a_loss_gives_the_book_of_that_moment_and_every_update_is_kept():
    one = Recorder().snapshot(0, [[1, 1]]).delta(2, [[2, 1]])
    one.journal.invalidate("updates are missing between sequence 1 and 3", T0 + 2 * S)
    one.snapshot(2, [[3, 1]]).delta(3, [[4, 1]])
    assert one.best_bids(1, 2, 3) == [1, 3, 4]
    updates = updates_of(one.read(), Range(T0, T0 + 3 * S))
    assert [(update.time_ns, update.is_snapshot) for update in updates] == [
        (T0, True),
        (T0 + 2 * S, False),
        (T0 + 2 * S, True),
    ]


def test_a_stored_book_has_the_time_of_its_last_update_and_not_that_of_a_quiet_row():
    one = quiet_for(Recorder().snapshot(0, [[1, 1]]).delta(1, [[2, 1]]), 1, 1_500)
    for seconds in (1, 20, 1_400):
        at_ns = T0 + seconds * S
        [cursor] = sampled(read_stretches(one.read(), Range(at_ns, at_ns + 1)), [at_ns])
        assert last_update_ns(one.read(), cursor) == T0 + S


def released(*rows):
    """Return a reader of rows as release 0.3.0 stored them: kind, seconds, seconds of receipt, and a bid or None."""
    updates = [
        BookUpdate(
            ticker=BTC,
            number=number,
            kind=kind,
            timestamp=T0 + seconds * S,
            received_at=T0 + received * S,
            bid_prices=[] if bid is None else [bid[0]],
            bid_amounts=[] if bid is None else [bid[1]],
            ask_prices=[] if kind == "DELTA" else [100],
            ask_amounts=[] if kind == "DELTA" else [1],
        )
        for number, (kind, seconds, received, bid) in enumerate(rows, 1)
    ]
    return pager(table_of([update.SerializeToString() for update in updates]), 2)


def missing_seconds(read, end):
    return [
        (round((one.start_ns - T0) / S), round((one.end_ns - T0) / S))
        for one in missing_of(read, Range(T0, T0 + end * S))
    ]


def test_released_deltas_that_were_raised_to_a_wrong_timestamp_prove_nothing():
    raised = [("DELTA", 22, received, (received, 1)) for received in (2, 3, 4, 5)]
    later = [("CHECKPOINT", 30, 30, (5, 1)), ("DELTA", 40, 40, (6, 1))]
    read = released(("SNAPSHOT", 0, 0, (1, 1)), ("DELTA", 1, 1, (1, 2)), *raised, *later)
    assert missing_seconds(read, 40) == [(1, 30)]
    assert stored_books(read, [T0 + 10 * S]) == [None]


@pytest.mark.parametrize("lead", [0, -30])
def test_a_pause_between_two_updates_of_one_timestamp_withdraws_nothing(lead):
    paused = [("DELTA", 22, received - lead, (received, 1)) for received in (22, 26)]
    later = ("DELTA", 40, 40 - lead, (6, 1))
    read = released(("SNAPSHOT", 0, -lead, (1, 1)), ("DELTA", 1, 1 - lead, (1, 2)), *paused, later)
    assert missing_seconds(read, 40) == []
    assert len(stored_books(read, [T0 + 22 * S])[0].bids) == 3


def test_released_quiet_rows_by_a_fast_host_clock_are_withdrawn_by_the_delta_that_was_raised_to_them():
    quiet = [("DELTA", seconds, 0, None) for seconds in (5, 10)]
    read = released(("SNAPSHOT", 0, 0, (1, 1)), *quiet, ("DELTA", 10, 16, (2, 1)))
    assert missing_seconds(read, 10) == [(0, 10)]


def test_a_released_book_that_stays_crossed_is_unknown_until_a_whole_book_that_is_not():
    rows = [("SNAPSHOT", 0, 0, (90, 1)), ("DELTA", 2, 2, (101, 1)), ("DELTA", 3, 3, (101, 0))]
    rows += [("DELTA", seconds, seconds, (105, seconds)) for seconds in range(10, 30)]
    rows += [("CHECKPOINT", 30, 30, (105, 1)), ("DELTA", 40, 40, (105, 0)), ("CHECKPOINT", 50, 40, (90, 1))]
    read = released(*rows, ("DELTA", 60, 60, (91, 1)))
    assert missing_seconds(read, 60) == [(14, 50)]
    assert [bool(stored_books(read, [T0 + seconds * S])[0]) for seconds in (2, 20, 30, 55)] == [
        True,
        False,
        False,
        True,
    ]


def test_a_book_that_begins_at_a_crossed_checkpoint_may_have_been_crossed_for_long():
    crossed = (("DELTA", seconds, seconds, (105, seconds)) for seconds in range(31, 40))
    rows = ("CHECKPOINT", 30, 30, (105, 1)), *crossed, ("DELTA", 40, 40, (105, 0)), ("CHECKPOINT", 50, 40, (90, 1))
    assert missing_seconds(released(*rows, ("DELTA", 60, 60, (91, 1))), 60) == [(0, 50)]


@pytest.mark.parametrize("is_released", [False, True])
def test_the_known_range_of_a_book_of_fixed_depth_moves_with_its_worst_level(is_released):
    bids, asks = ([[10_000 + sign * step, 1] for step in range(1, 6)] for sign in (-1, 1))
    one = Recorder().snapshot(0, bids, asks, depth=5).delta(30, [[9_999, 0], [9_980, 1]]).delta(60, [], [[10_001, 2]])
    rows = table_of(one.bodies)
    if is_released:
        rows = rows.set_column(rows.column_names.index("depth"), "depth", pa.nulls(len(rows), pa.int32()))
    books = stored_books(pager(rows), [T0, T0 + 30 * S])
    assert [book.complete_range for book in books] == [(9_995, 10_005), (9_980, 10_005)]
    [bar] = bar_table(pager(rows), BTC, Range(T0, T0 + 60 * S), 60).to_pylist()
    assert [bar[f"{side}_depth_{n}bp"] for n in (10, 50) for side in ("bid", "ask")] == [4, None, None, None]
    assert {update.depth for update in updates_of(pager(rows), Range(T0 + S, T0 + 60 * S))} == {5}


def test_samples_are_null_in_gaps_and_outside_the_range_of_a_snapshot():
    one = Recorder().snapshot(1, [[10.5, 1], [9, 2]], [[11, 3]], (90, None)).delta(3, [[10.5, 0], [9, 0], [8, 1]])
    one.delta(4, [[9.5, 4]])
    rows = sample_table(one.read(), BTC, grid_of(Range(T0 - 1, T0 + 6 * S), S), 2).to_pydict()
    assert rows["is_valid"] == [False, True, True, False, True, False]
    assert rows["bids[0].price"] == [None, Decimal("10.5"), Decimal("10.5"), None, Decimal("9.5"), None]
    assert (rows["asks[0].amount"][1], rows["asks[1].price"][1], rows["bids[1].amount"][4]) == (3, None, None)
    assert rows["complete_from"] == [None, 9, 9, None, 9, None]


def test_updates_as_a_table_have_a_row_for_each_level():
    one = Recorder().snapshot(0, []).delta(1, [[2, 1]], [[3, 5]]).delta(2, [[2, 0]])
    rows = updates_of(one.read(), Range(T0, T0 + 3 * S)).to_arrow().select(["is_snapshot", "side", "price", "amount"])
    assert [tuple(row.values()) for row in rows.to_pylist()] == [
        (True, None, None, None),
        (False, "bid", 2, 1),
        (False, "ask", 3, 5),
        (False, "bid", 2, 0),
    ]
    assert len(level_table(table_of([]))) == 0


def test_bars_are_weighted_by_time_and_leave_gaps_out():
    one = Recorder().snapshot(-5, [[9_999, 2], [9_960, 10]], [[10_001, 4]], (None, 10_020)).delta(15, [], [[10_000, 1]])
    one.delta(75, [[9_999, 3]]).journal.invalidate("", T0 + 80 * S)
    one.snapshot(100, [[1, 1]], [[3, 1]]).delta(130, [[2, 1]])
    first, second = bar_table(one.read(2), BTC, Range(T0, T0 + 120 * S), 60).to_pylist()
    assert [first[name] for name in ("open", "high", "low", "close")] == [10_000, 10_000, 9_999.5, 9_999.5]
    assert (first["spread_mean"], first["spread_max"], first["valid_seconds"]) == (1.25, 2, 60)
    assert [first[f"{side}_depth_{n}bp"] for n in (10, 50) for side in ("bid", "ask")] == [2, 4.75, 12, None]
    assert (second["open"], second["close"], second["valid_seconds"]) == (9_999.5, 2, 35)


@pytest.mark.parametrize(
    ("kind", "good", "wrong"),
    [
        (
            BOOK,
            {"bid_prices": [5, -1], "bid_amounts": [1, 2]},
            [{"bid_prices": [5, -6]}, {"bid_amounts": [1]}, {"kind": 9}, {"bid_amounts": [1, 2**63]}],
        ),
        (
            QUOTE,
            {"bid_price": 15, "bid_amount": 2, "price_decimals": 1},
            [{"price_decimals": 19}, {"ask_price": -1}, {"sequence": 2**63}],
        ),
    ],
)
def test_the_archive_quarantines_only_invalid_records(kind, good, wrong):
    messages = [
        kind.message(ticker=BTC, timestamp=T0, number=at, **good | change) for at, change in enumerate([{}, *wrong, {}])
    ]
    values = [encode_record_batch(kind.type_id, [one.SerializeToString()]) for one in messages]
    records = [
        {"topic": "t", "partition": 0, "offset": at, "key": BTC.encode(), "value": one} for at, one in enumerate(values)
    ]
    decoded = decode_records(pa.Table.from_pylist(records), [kind], seen_at_us=0)
    assert decoded.quarantine["offset"].to_pylist() == list(range(1, len(wrong) + 1))
    rows = decoded.rows[kind.storage.table].to_pylist()
    assert [kind.message(**kind.storage.series_fields(row)) for row in rows] == [messages[0], messages[-1]]


def test_a_damaged_batch_raises_only_its_own_error():
    rng, messages = random.Random(1), [Quote(ticker=BTC, number=number) for number in range(3)]
    value = encode_record_batch(QUOTE.type_id, [one.SerializeToString() for one in messages])
    assert list(batch_messages(value)) == messages
    refused = 0
    for _ in range(2_000):
        at = rng.randrange(1, len(value))
        try:
            list(batch_messages(value[:at] + rng.randbytes(rng.randrange(3)) + value[at + rng.randrange(40) :]))
        except EnvelopeError:
            refused += 1
    assert refused > 1_000


def test_a_delta_that_needs_more_decimals_is_replayed_as_a_delta():
    one = Recorder().snapshot(1, [[2, 1], [1, 1]]).delta(2, [[3, 0.5], [1, 0]])
    book = RecordedBook(map(BookUpdate.FromString, one.bodies))
    assert (book.step(1).is_snapshot, book.step(1).bids) == (False, {3: 5, 1: 0})
    assert book.state(1).bids == {3: 5, 2: 10}


@pytest.mark.parametrize(("connection_lead_s", "bid"), [(4, 2), (0, None)])
def test_other_markets_of_its_connection_confirm_the_last_timestamp_of_a_quiet_book(connection_lead_s, bid):
    one = Recorder().snapshot(0, [[1, 1]])
    journal = one.journal
    journal.advance(T0 + 5 * S, T0 + S)
    journal.levels.apply_json(b"[[2, 1]]", b"[]", 0)
    journal.delta(journal.levels, T0 + 5 * S, T0 + S, None)
    assert not journal.is_settled
    journal.set_clock_lead(connection_lead_s * S)
    journal.quiet(T0 + 11 * S)
    assert one.best_bids(5, 11) == [bid, 2]
