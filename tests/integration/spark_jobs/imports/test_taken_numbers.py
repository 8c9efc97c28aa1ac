"""A feed's rows reach the sink after other rows were stored under their local numbers."""

import time
from decimal import Decimal
from itertools import pairwise
from random import Random

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from relay.model.books.stored import missing_of
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range, intersect, subtract_all
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.writer import open_writable_tables
from tests.integration.spark_jobs.imports.test_fill import (
    BYBIT,
    MS,
    START_NS,
    Installation,
    at,
    book_rows,
    local_trades,
    received_quotes,
    stored_amounts,
)
from tests.support.feeds.books import pager, stored_books
from tests.support.seeds import seeds


@pytest.fixture
def ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Installation(tmp_path / "ours")


@pytest.fixture
def theirs(tmp_path):
    return Installation(tmp_path / "theirs")


def with_column(rows, name, values):
    place = rows.schema.get_field_index(name)
    return rows.set_column(place, rows.schema.field(place), pa.array(values, rows.schema.field(place).type))


def numbered_from(kind, rows, first):
    return with_column(rows, kind.storage.number, range(first, first + len(rows)))


def numbers(installation, kind):
    return [row[kind.storage.number] for row in installation.rows(kind, BYBIT)]


def sink(installation, kind, rows, cuts=(), *, restarts=()):
    """Commit the rows in micro-batches, with a new sink before some of them. Return the late rows."""
    late = []
    for start, stop in pairwise([0, *cuts, len(rows)]):
        if start in restarts:
            installation.writer = open_writable_tables(installation.settings)
        version = installation.writer.version(kind.storage.table)
        batch = FeedBatch(version, rows[start:stop], time.time_ns(), lambda some: late.extend(some.to_pylist()))
        installation.writer.commit_series(kind.storage.table, [store(batch, Policy.APPEND)])
    return late


def assert_absent_quotes_are_missing(installation, serials, repeated=()):
    rows = installation.rows(QUOTE, BYBIT)
    amounts = stored_amounts(installation)
    assert amounts == sorted([*set(amounts), *repeated])
    places = {serial + 1: index for index, serial in enumerate(serials)}
    missing = installation.missing().get((BYBIT, "quote"), [])
    for before, after in pairwise(rows):
        if places[after["bid_amount"]] != places[before["bid_amount"]] + 1:
            assert intersect(Range(before["time_ns"], after["time_ns"] + 1), missing)


def test_quotes_that_reach_the_numbers_of_a_fill_are_stored_once(ours, theirs):
    theirs.store(QUOTE, received_quotes([range(503, 2_503)], 24 * MS, is_dated=True))
    ours.fill(theirs.data)
    recorded = received_quotes([range(12_000)], 20 * MS, is_dated=True)
    assert set(numbers(ours, QUOTE)) < set(recorded["number"].to_pylist())

    assert sink(ours, QUOTE, recorded) == []

    assert stored_amounts(ours) == list(range(1, 12_001))
    assert len(set(numbers(ours, QUOTE))) == 12_000
    assert {one.end_ns - one.start_ns for one in ours.missing()[BYBIT, "quote"]} == {10 * MS + 1}


@pytest.mark.parametrize(("is_dated", "has_sequences"), [(True, True), (False, True), (False, False)])
@pytest.mark.parametrize("seed", seeds(*range(5), new=20))
def test_no_quote_is_lost_wherever_the_numbers_meet(ours, theirs, seed, is_dated, has_sequences):
    random = Random(seed)
    serials = range(0, 600 * (step := random.choice([2, 20, 200, 7_000])), step)
    options = {"is_dated": is_dated, "has_sequences": has_sequences}
    start = random.randrange(200)
    count = random.randrange(20, 200)
    theirs.store(QUOTE, received_quotes([serials[start : start + count]], 45 * MS, **options))
    ours.fill(theirs.data)
    # The row with this index has the fill's first number. At the ends, the numbers only touch.
    meeting = random.choice([-count - 1, -count, 600, 601, *random.sample(range(-count, 600), 6)])
    recorded = numbered_from(QUOTE, received_quotes([serials], 20 * MS, **options), numbers(ours, QUOTE)[0] - meeting)
    cuts = sorted(random.sample(range(1, 600), 8))

    late = sink(ours, QUOTE, recorded, cuts, restarts=random.sample(cuts, 3))

    assert_absent_quotes_are_missing(ours, serials)
    assert {*stored_amounts(ours), *(row["bid_amount"] for row in late)} == {serial + 1 for serial in serials}
    assert {row["number"] for row in late} <= set(recorded["number"].to_pylist())


def test_records_that_the_log_repeats_are_moved_to_the_same_numbers(ours, theirs):
    options = {"is_dated": False, "has_sequences": False}
    theirs.store(QUOTE, received_quotes([range(500)], 45 * MS, **options))
    ours.fill(theirs.data)
    recorded = numbered_from(
        QUOTE, received_quotes([range(3_000)], 20 * MS, **options), numbers(ours, QUOTE)[0] - 2_000
    )
    sink(ours, QUOTE, recorded)
    stored = ours.rows(QUOTE, BYBIT)
    assert sink(ours, QUOTE, recorded[1_900:], [300], restarts=[300]) == []
    assert ours.rows(QUOTE, BYBIT) == stored


@pytest.mark.parametrize("meeting", [-50, 0, 1, 101, 301])
def test_trades_keep_their_order_where_the_numbers_meet(ours, theirs, meeting):
    theirs.store(TICK, local_trades([range(50)]))
    ours.fill(theirs.data)
    recorded = numbered_from(TICK, local_trades([range(300)]), numbers(ours, TICK)[0] - meeting)
    sink(ours, TICK, recorded, [60, 200, 350], restarts=[200])
    assert [row["exchange_trade_id"] for row in ours.rows(TICK, BYBIT)] == recorded["exchange_trade_id"].to_pylist()


@pytest.mark.parametrize("is_filled", [True, False])
@pytest.mark.parametrize("meeting", [-20, 10, 80, 500])
def test_the_updates_of_two_books_never_mix(ours, theirs, meeting, is_filled):
    other = book_rows([range(20, 100)])
    if is_filled:
        theirs.store(BOOK, other)
        ours.fill(theirs.data)
    else:
        sink(ours, BOOK, other)
    filled = len(taken := numbers(ours, BOOK))
    recorded = numbered_from(BOOK, book_rows([range(1_000)]), taken[0] - meeting)
    # One batch begins just after the other run's numbers. One sink starts when that run is long past.
    cuts = sorted({50, 400, meeting + filled, 800})

    sink(ours, BOOK, recorded, cuts, restarts=[400])
    stored = ours.rows(BOOK, BYBIT)
    sink(ours, BOOK, recorded[5:], [450], restarts=[0])

    assert ours.rows(BOOK, BYBIT) == stored
    assert not [name for name in ours.writer.version("books").metadata.properties if "taken-from" in name]
    rows = pa.Table.from_pylist(ours.rows(BOOK, BYBIT), BOOK.storage.columns)
    assert len(pc.unique(rows["number"])) == len(rows) == filled + len(recorded)
    whole = Range(at(1), at(999))
    unknown = missing_of(pager(rows), whole)
    assert sum(one.end_ns - one.start_ns for one in unknown) < 3 * MINUTE_NS
    assert subtract_all(unknown, ours.reader.missing(BOOK, BYBIT, within=whole)) == []
    steps = [step for step in range(1, 999) if not intersect(Range(at(step), at(step) + 1), unknown)]
    assert [len(book.bids) for book in stored_books(pager(rows), list(map(at, steps)))] == [step + 1 for step in steps]


@pytest.mark.parametrize("offset", [300, 1_500])
@pytest.mark.parametrize("cuts", [[], [1_000, 2_000, 3_000, 4_000, 5_000]])
@pytest.mark.parametrize(("is_dated", "has_sequences"), [(True, True), (False, True), (False, False)])
def test_an_attempt_that_outlasts_another_keeps_its_quotes(ours, is_dated, has_sequences, cuts, offset):
    options = {"is_dated": is_dated, "has_sequences": has_sequences}
    first = START_NS // 1_000
    lasting = numbered_from(QUOTE, received_quotes([range(4_000)], 20 * MS, **options), first)
    ending = numbered_from(QUOTE, received_quotes([range(100, 2_000)], 21 * MS, **options), first + offset)
    logged = with_column(pa.concat_tables([lasting, ending]).sort_by("received_ns"), "log_offset", range(5_900))

    late = sink(ours, QUOTE, logged, cuts)

    # Without a sequence, the state with which a subscription begins cannot be recognized as a copy.
    assert_absent_quotes_are_missing(ours, range(4_000), repeated=[] if has_sequences else [101])
    assert {*stored_amounts(ours), *(row["bid_amount"] for row in late)} == set(range(1, 4_001))


def test_trades_of_two_attempts_are_told_apart_by_their_ids(ours):
    trades = local_trades([range(100)])
    first = START_NS // 1_000
    sink(ours, TICK, numbered_from(TICK, trades[:100], first + 4))
    later = with_column(trades, "received_ns", trades["received_ns"].to_numpy() + MS)
    sink(ours, TICK, numbered_from(TICK, later, first))
    assert [row["exchange_trade_id"] for row in ours.rows(TICK, BYBIT)] == trades["exchange_trade_id"].to_pylist()


@pytest.mark.parametrize("cut", [10, 18, 19, 24])
@pytest.mark.parametrize("is_first_lasting", [True, False])
def test_two_attempts_that_begin_in_one_millisecond_store_each_trade_once(ours, is_first_lasting, cut):
    trades = local_trades([range(20)])
    first, second = (numbered_from(TICK, trades[start:], START_NS // 1_000) for start in (0, 2))
    second = with_column(second, "received_ns", second["received_ns"].to_numpy() + MS)
    lasting, ending = (first, second[:18]) if is_first_lasting else (second, first[:20])
    sink(ours, TICK, first[:4])
    sink(ours, TICK, ending)
    sink(ours, TICK, lasting, [cut])
    assert [row["exchange_trade_id"] for row in ours.rows(TICK, BYBIT)] == trades["exchange_trade_id"].to_pylist()


def test_a_trade_without_an_id_is_no_repeat_of_another_with_its_number(ours):
    trades = with_column(local_trades([range(10)], has_ids=False), "amount", map(Decimal, range(1, 21)))
    sink(ours, TICK, numbered_from(TICK, trades[:10], START_NS // 1_000))
    sink(ours, TICK, numbered_from(TICK, trades[10:], START_NS // 1_000))
    assert sorted(row["amount"] for row in ours.rows(TICK, BYBIT)) == list(range(1, 21))


def test_rows_that_arrive_after_the_rest_of_their_run_keep_their_numbers(ours):
    trades = local_trades([range(10)])
    # The times step back at the cut between the two attempts.
    trades = with_column(trades, "time_ns", [at(index) if index != 10 else at(9) - MS for index in range(20)])
    for part in (trades[:5], trades[10:], trades[5:10]):
        sink(ours, TICK, part)
    assert sorted(numbers(ours, TICK)) == trades["trade_number"].to_pylist()


def test_a_subscription_keeps_its_repeated_first_quote_after_a_step_of_the_clock(ours):
    before = received_quotes([range(300)], 3_000 * MS)
    after = numbered_from(QUOTE, received_quotes([range(300, 600)], 1_000 * MS), before["number"][-1].as_py() + 2)
    repeated = received_quotes([range(599, 700)], 4_000 * MS)
    sink(ours, QUOTE, pa.concat_tables([before, after, repeated]), [600], restarts=[600])
    assert stored_amounts(ours).count(600) == 2


def test_a_standby_with_another_clock_repeats_no_quote(ours):
    first = START_NS // 1_000
    sink(ours, QUOTE, numbered_from(QUOTE, received_quotes([range(200)], 20 * MS, has_sequences=False), first))
    repeated = received_quotes([range(150, 300)], 8_000 * MS, has_sequences=False)
    assert sink(ours, QUOTE, numbered_from(QUOTE, repeated, first + 150)) == []
    assert stored_amounts(ours) == list(range(1, 301))
    assert ours.missing() == {}


def test_alike_trades_without_ids_are_all_kept_where_the_numbers_meet(ours, theirs):
    theirs.store(TICK, local_trades([range(20)], has_ids=False))
    ours.fill(theirs.data)
    recorded = numbered_from(TICK, local_trades([range(100)], has_ids=False), numbers(ours, TICK)[0] - 100)
    # Two alike trades share each timestamp, and the cuts lie between such trades.
    sink(ours, TICK, recorded, [111, 121, 161])
    assert [row["time_ns"] for row in ours.rows(TICK, BYBIT)] == recorded["time_ns"].to_pylist()
