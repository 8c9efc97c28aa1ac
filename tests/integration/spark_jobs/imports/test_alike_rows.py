"""Rows without an id can be alike. The table gets as many as the exchange has sent, whoever delivers them."""

import time
from collections import Counter
from decimal import Decimal
from itertools import accumulate, pairwise
from random import Random

import pyarrow as pa
import pytest

from ingestors.feeds.engine.first_numbers import first_number_without_id
from relay.model.kinds.registry import LIQUIDATION, TICK
from relay.model.ranges import Range, intersect
from relay.tables.reader import open_tables
from relay.tables.store.batches import FeedBatch
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.write import Policy, store
from relay.tables.writer import open_writable_tables
from tests.integration.spark_jobs.imports.test_overlapping_attempts import MS, with_column
from tests.support.seeds import seeds
from tests.support.stored.feed_rows import feed_rows
from tests.support.stored.lake import FIRST_DAY_NS, lake_in

BATCHES = 8
EVERYTHING = Range(0, 2 * FIRST_DAY_NS)
TICKER = "BTC/USDT:USDT.BYBIT"
KINDS = pytest.mark.parametrize("kind", [LIQUIDATION, TICK], ids=lambda kind: kind.name)


def messages(kind, ticker, times, amounts):
    return with_column(feed_rows(kind.name, [ticker], times, 0), "amount", map(Decimal, amounts))


def delivered(kind, rows, attempt, *, lag_ns=20 * MS):
    """Return messages as one attempt numbers and receives them."""
    received_ns = [time_ns + lag_ns + index for index, time_ns in enumerate(rows["time_ns"].to_pylist())]
    began_ns = rows["time_ns"][0].as_py() if kind is TICK else received_ns[0]
    first = first_number_without_id(began_ns // 1_000, attempt)
    numbered = with_column(rows, kind.storage.number, range(first, first + len(rows)))
    return with_column(numbered, "received_ns", received_ns)


def sink(lake, kind, batches, *, is_late=True):
    """Store micro-batches, with a restart after the fifth."""
    name = kind.storage.table
    offset = 0
    for index, parts in enumerate(batches):
        if index in (0, 5):
            writer = open_writable_tables(lake)
        rows = pa.concat_tables([kind.storage.columns.empty_table(), *parts])
        rows = with_column(rows, "log_offset", range(offset, offset + len(rows)))
        offset += len(rows)
        batch = FeedBatch(writer.version(name), rows, time.time_ns() if is_late else 1)
        writer.commit_series(name, [store(batch, Policy.APPEND)])


def contents(rows):
    return Counter(zip(rows["time_ns"].to_pylist(), rows["amount"].to_pylist(), strict=True))


def in_batches(rows, random):
    """Return what each micro-batch has of one attempt. Some repeat a few rows, as after a crash."""
    cuts = [0, *sorted(random.choices(range(len(rows) + 1), k=3)), len(rows)]
    batches = [rows[:0]] * BATCHES
    for index, (start, stop) in zip(sorted(random.sample(range(BATCHES), 4)), pairwise(cuts), strict=True):
        batches[index] = rows[max(0, start - random.choice([0, 0, 0, 3])) : stop]
    return batches


@KINDS
@pytest.mark.parametrize(("count", "markets"), [(30, 40), (5_000, 2)], ids=["apart", "numbers meet"])
@pytest.mark.parametrize("seed", seeds(0, new=5))
def test_two_attempts_store_each_message_once(tmp_path, seed, kind, count, markets):
    random = Random(seed)
    truths = {}
    parts = []
    edges_ns = {}
    for ticker in (f"C{index}/USDT:USDT.BYBIT" for index in range(markets)):
        times = [FIRST_DAY_NS + step * MS for step in accumulate(random.choices([0, 0, 0, 1, 30], k=count))]
        truth = truths[ticker] = messages(kind, ticker, times, random.choices([1, 1, 2, 3], k=count))
        end = random.choice([count, random.randint(count // 2, count)])
        start = random.choice([0, 1, 2, random.randint(0, end - 1)])
        attempt = random.randint(1, 200)
        older = delivered(kind, truth[:end], attempt)
        newer = delivered(kind, truth[start:], attempt + random.randint(1, 2), lag_ns=random.randint(17, 23) * MS)
        parts += [in_batches(older, random), in_batches(newer, random)]
        edges_ns[ticker] = {times[start], times[end - 1]}
    lake = lake_in(tmp_path)
    sink(lake, kind, zip(*parts, strict=True), is_late=random.random() < 0.5)

    reader = open_tables(lake)
    for ticker, truth in truths.items():
        stored = contents(reader.read_records(kind, [ticker], within=EVERYTHING))
        assert stored - contents(truth) == {}, ticker
        missing = reader.missing(kind, ticker, within=EVERYTHING)
        for time_ns, _ in contents(truth) - stored:
            # Where an attempt has only a part of a timestamp, nothing shows which of the alike rows it has.
            assert time_ns in edges_ns[ticker], ticker
            assert intersect(Range(time_ns, time_ns + 1), missing), ticker


@KINDS
def test_an_attempt_that_begins_at_the_second_of_two_alike_rows_loses_neither(tmp_path, kind):
    truth = messages(kind, TICKER, [FIRST_DAY_NS + step * MS for step in (5, 5, 6, 7)], [9, 9, 1, 2])
    older = delivered(kind, truth, 1)
    lake = lake_in(tmp_path)
    sink(lake, kind, [[older[:1]], [delivered(kind, truth[1:], 2)], [older[1:]]])
    assert contents(open_tables(lake).read_records(kind, [TICKER], within=EVERYTHING)) == contents(truth)


@KINDS
@pytest.mark.parametrize("attempts", [(1,), (1, 2)])
def test_a_waiting_feed_adds_the_alike_row_that_a_file_lacks(tmp_path, kind, attempts):
    truth = messages(kind, TICKER, [FIRST_DAY_NS + step * MS for step in (4, 5, 5, 6)], [1, 9, 9, 2])
    of_file = with_column(truth.take([0, 1, 3]), "imported_from", ["day.csv"] * 3)
    of_file = with_column(of_file, kind.storage.number, [FIRST_DAY_NS // 1_000 - 10**7 + index for index in range(3)])
    lake = lake_in(tmp_path)
    writer = BulkWriter(lake)
    view = writer.view(kind.storage.table, TICKER)
    writer.commit(view, view.write(with_column(of_file, "log_offset", [-1] * 3)))
    sink(lake, kind, [[delivered(kind, truth, attempt) for attempt in attempts]])
    assert contents(open_tables(lake).read_records(kind, [TICKER], within=EVERYTHING)) == contents(truth)


@KINDS
def test_one_attempts_alike_rows_are_kept_however_many_their_timestamp_has(tmp_path, kind):
    truth = messages(kind, TICKER, [FIRST_DAY_NS] * 3_002, [1, *range(2, 3_002), 1])
    lake = lake_in(tmp_path)
    sink(lake, kind, [[delivered(kind, truth, 1)]])
    assert contents(open_tables(lake).read_records(kind, [TICKER], within=EVERYTHING)) == contents(truth)


@pytest.mark.parametrize("shift", [-1, 0, 1, 1_000])
def test_a_waiting_feed_is_not_doubled_if_its_numbers_meet_those_of_a_fetch(tmp_path, shift):
    truth = messages(TICK, TICKER, [FIRST_DAY_NS + step * 10 * MS for step in range(2_000)], range(1, 2_001))
    waiting = delivered(TICK, truth, 1)
    fetched = with_column(waiting, "trade_number", waiting["trade_number"].to_numpy() + shift)
    lake = lake_in(tmp_path)
    writer = BulkWriter(lake)
    view = writer.view(TICK.storage.table, TICKER)
    writer.commit(view, view.write(with_column(fetched, "fetched_from", ["api"] * len(truth))))
    sink(lake, TICK, [[waiting]])
    assert contents(open_tables(lake).read_records(TICK, [TICKER], within=EVERYTHING)) == contents(truth)


def test_a_live_trade_is_kept_after_an_alike_one_of_the_feeds_own_page(tmp_path):
    truth = messages(TICK, TICKER, [FIRST_DAY_NS] * 2, [9, 9])
    own = with_column(delivered(TICK, truth, 1), "fetched_from", ["api", None])
    lake = lake_in(tmp_path)
    sink(lake, TICK, [[own[:1]], [own[1:]]])
    assert contents(open_tables(lake).read_records(TICK, [TICKER], within=EVERYTHING)) == contents(truth)
