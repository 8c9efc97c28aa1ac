"""Rows without an id can be alike. The table gets as many as the exchange has sent, whoever delivers them."""

import time
from collections import Counter
from dataclasses import replace
from decimal import Decimal
from itertools import accumulate, pairwise
from random import Random

import pyarrow as pa
import pytest

from ingestors.feeds.engine.first_numbers import first_number_without_id
from relay.errors import RetryableError
from relay.model.kinds.registry import LIQUIDATION, TICK
from relay.model.ranges import Range, intersect
from relay.tables.reader import open_tables
from relay.tables.store.batches import FeedBatch
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.pending import DROPPED_COPIES_PREFIX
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


def stored_contents(lake, kind):
    return contents(open_tables(lake).read_records(kind, [TICKER], within=EVERYTHING))


def store_file(lake, kind, rows, *, first_number=FIRST_DAY_NS // 1_000 - 10**7):
    rows = with_column(rows, "imported_from", ["day.csv"] * len(rows))
    rows = with_column(rows, kind.storage.number, range(first_number, first_number + len(rows)))
    writer = BulkWriter(lake)
    view = writer.view(kind.storage.table, rows["ticker"][0].as_py())
    writer.commit(view, view.write(with_column(rows, "log_offset", [-1] * len(rows))))


def dropped_copies(lake, kind):
    properties = open_writable_tables(lake).version(kind.storage.table).metadata.properties
    return [name for name in properties if name.startswith(DROPPED_COPIES_PREFIX)]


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
    lake = lake_in(tmp_path)
    store_file(lake, kind, truth.take([0, 1, 3]))
    sink(lake, kind, [[delivered(kind, truth, attempt) for attempt in attempts]])
    assert stored_contents(lake, kind) == contents(truth)


@KINDS
def test_a_dropped_copy_is_counted_by_the_next_micro_batch_also_after_a_restart(tmp_path, kind):
    truth = messages(kind, TICKER, [FIRST_DAY_NS + step * MS for step in (4, 5, 5, 5, 2_000)], [1, 9, 9, 9, 2])
    waiting = delivered(kind, truth, 1)
    lake = lake_in(tmp_path)
    store_file(lake, kind, truth.take([0, 1]))
    for part in waiting[:2], waiting[1:3], waiting[3:4], waiting[4:]:
        sink(lake, kind, [[part]])
    assert stored_contents(lake, kind) == contents(truth)
    assert not dropped_copies(lake, kind)


@KINDS
def test_the_copies_of_an_ended_attempt_are_forgotten_after_a_day(tmp_path, kind):
    truth = messages(kind, TICKER, [FIRST_DAY_NS + step * 9_000 * MS for step in range(3)], [1, 2, 3])
    newer = delivered(kind, truth, 2)
    lake = lake_in(tmp_path)
    sink(lake, kind, [[newer[:1]], [delivered(kind, truth[:1], 1)], [newer[1:2]]])
    assert dropped_copies(lake, kind)

    writer = open_writable_tables(lake)
    table = writer.version(kind.storage.table)
    later = table.metadata.model_copy(update={"last_updated_ms": table.metadata.last_updated_ms + 25 * 3_600_000})
    written = store(FeedBatch(replace(table, metadata=later), newer[2:], time.time_ns()), Policy.APPEND)
    writer.commit_series(table.name, [written])
    assert not dropped_copies(lake, kind)
    assert stored_contents(lake, kind) == contents(truth)


@KINDS
def test_an_import_before_the_sinks_commit_does_not_make_it_forget_a_copy(tmp_path, kind):
    truth = messages(kind, TICKER, [FIRST_DAY_NS + step * MS for step in (5, 5, 9)], [9, 9, 2])
    lake = lake_in(tmp_path)
    store_file(lake, kind, truth[:1])
    writer = open_writable_tables(lake)
    name = kind.storage.table
    written = store(FeedBatch(writer.version(name), delivered(kind, truth, 1), time.time_ns()), Policy.APPEND)
    store_file(lake, kind, truth[2:], first_number=FIRST_DAY_NS // 1_000 - 10**6)
    with pytest.raises(RetryableError, match="micro-batch, which is repeated"):
        writer.commit_series(name, [written])
    sink(lake, kind, [[delivered(kind, truth, 1)]])
    assert stored_contents(lake, kind) == contents(truth)


@pytest.mark.parametrize(
    ("kind", "step_ns", "has_ids"),
    [
        (LIQUIDATION, MS, False),
        *((TICK, step * MS, has_ids) for step in (1, 1_000, 60_000) for has_ids in (False, True)),
    ],
    ids=lambda value: getattr(value, "name", value),
)
@pytest.mark.parametrize("seed", seeds(0, new=5))
def test_waiting_attempts_add_what_a_file_lacks_wherever_micro_batches_end(tmp_path, seed, kind, step_ns, has_ids):
    """The file has no ids, and its times are rounded down to ``step_ns``. So are those of the first market's feed."""
    random = Random(seed)
    count = 24
    lake = lake_in(tmp_path)
    truths = {}
    parts = []
    for index in range(6):
        ticker = f"C{index}/USDT:USDT.BYBIT"
        offsets_ms = accumulate(random.choices([0, 0, 0, 1, step_ns // MS // 3], k=count))
        times = [FIRST_DAY_NS + (1_001 + offset) * MS for offset in offsets_ms]
        amounts = random.choices([1, 1, 2], k=count)
        rounded = truths[ticker] = messages(kind, ticker, [one // step_ns * step_ns for one in times], amounts)
        # A liquidation whose time is its time of receipt is matched by other rules.
        of_file = with_column(rounded, "received_ns", [time_ns + MS for time_ns in times]) if index % 2 else rounded
        store_file(lake, kind, of_file.take(sorted(random.sample(range(count), count * 2 // 3))))
        truth = messages(kind, ticker, times, amounts) if index else rounded
        if has_ids:
            truth = with_column(truth, "exchange_trade_id", map(str, range(count)))
        attempts = range(1, random.choice([2, 3]))
        parts += [in_batches(delivered(kind, truth, one, lag_ns=one * 10 * MS), random) for one in attempts]
    sink(lake, kind, zip(*parts, strict=True))

    for ticker, truth in truths.items():
        stored = open_tables(lake).read_records(kind, [ticker], within=EVERYTHING)
        rounded = with_column(stored, "time_ns", stored["time_ns"].to_numpy() // step_ns * step_ns)
        assert contents(rounded) == contents(truth), ticker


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
