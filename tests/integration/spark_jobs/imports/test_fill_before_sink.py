"""A fill stores another site's quotes while the recording's own quotes of that time still wait for the sink."""

import time
from itertools import accumulate, pairwise
from random import Random

import pyarrow as pa
import pytest

from relay.errors import RetryableError
from relay.model.books.stored import missing_of
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.ranges import Range, intersect
from relay.model.sources import raw_name
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from tests.integration.spark_jobs.imports.test_fill import (
    BYBIT,
    MS,
    Installation,
    at,
    book_rows,
    local_trades,
    received_quotes,
    stored_amounts,
)
from tests.support.feeds.books import pager
from tests.support.seeds import seeds


@pytest.fixture
def ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Installation(tmp_path / "ours")


@pytest.fixture
def theirs(tmp_path):
    return Installation(tmp_path / "theirs")


def write(installation, rows, late):
    """Write a micro-batch as the sink does, and add the amounts of its late quotes to ``late``."""
    version = installation.writer.version("quotes")
    batch = FeedBatch(version, rows, time.time_ns(), lambda some: late.extend(map(int, some["bid_amount"].to_pylist())))
    return [store(batch, Policy.APPEND)]


def sink(installation, *batches):
    """Commit micro-batches, and return the amounts of their late quotes."""
    late = []
    for rows in batches:
        installation.writer.commit_series("quotes", write(installation, rows, late))
    return late


def test_dated_quotes_that_the_fill_has_lacked_are_stored(ours, theirs):
    recorded = received_quotes([range(600)], 20 * MS, is_dated=True)
    sink(ours, recorded[:100])
    theirs.store(QUOTE, received_quotes([[*range(50, 200), *range(205, 400)]], 22 * MS, is_dated=True))
    ours.fill(theirs.data)
    assert sink(ours, recorded[100:199], recorded[199:205], recorded[205:]) == []
    assert stored_amounts(ours) == list(range(1, 601))


def test_trades_that_the_fill_has_lacked_are_stored(ours, theirs):
    recorded = local_trades([range(300)])
    ours.store(TICK, recorded[:100])
    copies = pa.concat_tables([recorded[50:200], recorded[204:400]])
    numbers = pa.array(range(at(25) // 1_000, at(25) // 1_000 + len(copies)))
    place = copies.schema.get_field_index("trade_number")
    theirs.store(TICK, copies.set_column(place, copies.schema.field(place), numbers))
    ours.fill(theirs.data)
    batch = FeedBatch(ours.writer.version("ticks"), recorded[100:], time.time_ns())
    ours.writer.commit_series("ticks", [store(batch, Policy.APPEND)])
    assert [row["exchange_trade_id"] for row in ours.rows(TICK, BYBIT)] == recorded["exchange_trade_id"].to_pylist()


def test_a_read_follows_the_waiting_run_of_a_book_that_began_in_the_filled_time(ours, theirs):
    ours.store(BOOK, book_rows([range(100)]))
    theirs.store(BOOK, book_rows([range(50, 400)]))
    ours.fill(theirs.data)
    ours.store(BOOK, book_rows([range(110, 1_000)]))
    rows = pa.Table.from_pylist(ours.rows(BOOK, BYBIT), BOOK.storage.columns)
    assert missing_of(pager(rows), Range(at(60), at(999))) == []


def test_the_quotes_after_an_import_of_own_raw_messages_are_not_late(ours, tmp_path):
    recorded = received_quotes([range(600)], 20 * MS)
    sink(ours, recorded[:100])
    raw = Installation(tmp_path / raw_name(at(0)))
    raw.store(QUOTE, recorded[:200])
    ours.fill(raw.data)
    assert sink(ours, recorded[100:]) == []
    assert stored_amounts(ours) == list(range(1, 601))


def test_the_filled_quotes_take_no_numbers_of_a_waiting_run_that_began_with_them(ours, theirs):
    theirs.store(QUOTE, received_quotes([range(2_000)], 20 * MS, is_dated=True))
    ours.fill(theirs.data)
    assert sink(ours, received_quotes([range(4_000)], MS, is_dated=True)) == []
    assert stored_amounts(ours) == list(range(1, 4_001))


def test_the_filled_quotes_take_no_numbers_with_which_the_stored_run_goes_on(ours, theirs):
    # The fill begins just over 5 s after the stored run, which is as far as its numbers lie before its time.
    sink(ours, received_quotes([range(503)], 20 * MS, is_dated=True))
    theirs.store(QUOTE, received_quotes([range(1_000)], 20 * MS, is_dated=True))
    ours.fill(theirs.data)
    numbers = [row["number"] for row in ours.rows(QUOTE, BYBIT)]
    assert not set(numbers[503:]).intersection(range(numbers[0], numbers[0] + 100_000))


def runs_with_outages(random, end):
    cuts = sorted(random.sample(range(1, end), 2 * random.randrange(3)))
    edges = [0, *cuts, end]
    return [range(start, stop) for start, stop in zip(edges[::2], edges[1::2], strict=True)]


@pytest.mark.parametrize("has_sequences", [True, False])
@pytest.mark.parametrize("seed", seeds(*range(5), 1_198_995_948, new=20))
def test_undated_quotes_are_stored_once_and_in_order_or_as_late_quotes(ours, theirs, seed, has_sequences):
    random = Random(seed)
    # A serial is a step of 10 ms. The market is sometimes quiet for longer than two sites can differ.
    serials = list(accumulate(random.choices([1, 10, 40, 1_200], [20, 20, 20, 1], k=600)))
    our_ms, their_ms = random.choice([(20, 45), (45, 20), (10, 1_910), (1_910, 10)])
    our_runs = [serials[one.start : one.stop] for one in runs_with_outages(random, 600)]
    their_runs = [serials[one.start : one.stop] for one in runs_with_outages(random, random.randrange(300, 500))]
    recorded = received_quotes(our_runs, our_ms * MS, has_sequences=has_sequences)
    theirs.store(QUOTE, received_quotes(their_runs, their_ms * MS, has_sequences=has_sequences))
    half = len(recorded) // 2
    cuts = sorted([*random.sample(range(1, half), 2), *random.sample(range(half, len(recorded)), 4)])
    first, *waiting = (recorded[start:stop] for start, stop in pairwise([0, *cuts, len(recorded)]))

    sink(ours, first)
    ours.fill(theirs.data)
    late = sink(ours, *waiting)

    rows = ours.rows(QUOTE, BYBIT)
    amounts = stored_amounts(ours)
    assert amounts == sorted(set(amounts))
    assert {*amounts, *late} >= set(map(int, recorded["bid_amount"].to_pylist()))
    places = {serial + 1: index for index, serial in enumerate(serials)}
    missing = ours.missing().get((BYBIT, "quote"), [])
    for before, after in pairwise(rows):
        if places[after["bid_amount"]] != places[before["bid_amount"]] + 1:
            assert intersect(Range(before["time_ns"], after["time_ns"] + 1), missing)


@pytest.mark.parametrize("is_dated", [True, False])
def test_a_run_that_begins_in_a_quiet_part_of_the_filled_time_repeats_no_quote(ours, theirs, is_dated):
    options = {"has_sequences": False, "is_dated": is_dated}
    theirs.store(QUOTE, received_quotes([[*range(100), *range(3_000, 3_100)]], 45 * MS, **options))
    ours.fill(theirs.data)
    recorded = received_quotes([[1_500, *range(3_000, 3_100)]], 20 * MS, **options)
    sink(ours, recorded[:1], recorded[1:50], recorded[50:])
    assert stored_amounts(ours) == [*range(1, 101), 1_501, *range(3_001, 3_101)]


def test_a_feed_that_is_stored_beyond_the_filled_time_has_no_late_quotes(ours, theirs):
    recorded = received_quotes([range(100), range(200, 400)], 20 * MS, has_sequences=False)
    sink(ours, recorded[:110])
    theirs.store(QUOTE, received_quotes([range(400)], 20 * MS, has_sequences=False)[:205])
    ours.fill(theirs.data)
    assert sink(ours, recorded[110:]) == []
    assert stored_amounts(ours) == list(range(1, 401))


def test_a_micro_batch_that_a_fill_overtakes_is_repeated_with_its_late_quotes(ours, theirs):
    recorded = received_quotes([range(1_000)], 20 * MS, has_sequences=False)
    sink(ours, recorded[:100])
    written = write(ours, recorded[100:], [])
    theirs.store(QUOTE, received_quotes([range(300)], 45 * MS, has_sequences=False))
    ours.fill(theirs.data)

    with pytest.raises(RetryableError, match="which is repeated"):
        ours.writer.commit_series("quotes", written)

    assert sink(ours, recorded[100:]) == list(range(101, 803))
    assert stored_amounts(ours) == [*range(1, 301), *range(803, 1_001)]
