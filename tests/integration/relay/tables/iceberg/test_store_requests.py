"""What commits, reads and maintenance ask of a real S3 server, and that they get through beside a busy archive."""

import copy
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import count, takewhile

import numpy as np
import pyarrow as pa
import pytest

from relay.model.kinds.registry import QUOTE
from relay.model.ranges import Range
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits.file_changes import FileChange
from relay.tables.commits.scan_cache import files_in
from relay.tables.commits.transaction import commit
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.upkeep.compaction import CompactionRules, compact
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.writer import open_writable_tables
from spark_jobs.runtime.settings import JobSettings
from tests.support.servers.s3_proxy import round_trips
from tests.support.stored.feed_rows import FEEDS, SECOND_NS, feed_rows, feed_spans, some_tickers
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, lake_in

TICKERS = some_tickers(20)
HOUR_NS = 3_600 * SECOND_NS
DAY = Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY_NS)


def archive(tables, batch):
    """Store ten quotes of each ticker; return the number of files."""
    times = [FIRST_DAY_NS + n * SECOND_NS for n in range(10 * batch, 10 * batch + 10)]
    written = store(FeedBatch(tables.version("quotes"), feed_rows("quote", TICKERS, times, 10 * batch)), Policy.APPEND)
    tables.commit_series("quotes", [written])
    return len(written.files)


def compacted(settings, *, now_ns):
    rules = CompactionRules(small_files_min=5)
    return compact(
        open_catalog(settings), "quotes", rules, closed_before_ns=0, stopping=threading.Event(), now_ns=now_ns
    )


def data_files(requests):
    return {one.target for one in requests if "/data/" in one.target}


def test_a_commit_is_four_puts_and_a_new_reader_asks_for_little_and_side_by_side(team_tables):
    tables = open_writable_tables(team_tables.settings)
    proxy = team_tables.proxy
    for batch in range(6):
        archive(tables, batch)
    with proxy.counting() as requests:
        assert archive(tables, 6) == 1
    # The fifth is the folder marker that pyarrow writes when it deletes the oldest metadata file.
    assert sum(one.is_billed_as_put for one in requests) == 5
    assert len(requests) == 7

    for batch in range(7, 24):
        archive(tables, batch)
    reader = open_tables(replace(team_tables.settings, properties=team_tables.reader_properties))
    with proxy.counting() as requests:
        assert [one.rows for one in reader.inventory("*", allowed=TICKERS[:1])] == [240]
    assert not data_files(requests)
    with proxy.counting() as requests:
        reader.inventory("*")
    assert not requests

    proxy.delay_s = 0.2
    with proxy.counting() as requests:
        reader.prepare(QUOTE, TICKERS[3], within=DAY)
        assert reader.read_records(QUOTE, [TICKERS[3]], within=DAY)["number"].to_pylist() == list(range(240))
    assert len(data_files(requests)) == 24
    assert round_trips(requests) < 24


def test_shared_files_are_divided_by_ticker_and_each_ended_hour_has_one_file_for_each_bucket(team_tables):
    settings = team_tables.settings
    tables = open_writable_tables(settings)
    for batch in range(4):
        archive(tables, batch)
    assert compacted(settings, now_ns=FIRST_DAY_NS + 1).commits == 0, "too few for the running hour"
    archive(tables, 4)
    buckets = compacted(settings, now_ns=FIRST_DAY_NS + 1).files_after
    archive(tables, 5)
    compacted(settings, now_ns=FIRST_DAY_NS + HOUR_NS)
    table = existing_table(open_catalog(settings), "quotes")
    partitions = [(task.file.spec_id, task.file.partition[1]) for task in files_in(table)]
    assert len(set(partitions)) == len(partitions) == buckets > 1
    assert len(table.scan().to_arrow()) == 60 * len(TICKERS)
    assert {(one.rows, one.completeness) for one in open_tables(settings).inventory("*")} == {(60, 1)}


def test_on_a_local_disk_only_commits_of_many_tickers_share_a_file_and_an_ended_hour_is_divided(tmp_path):
    settings = lake_in(tmp_path)
    tables = open_writable_tables(settings)
    buckets = archive(tables, 0)
    tables.enable_shared_bucket_files("quotes")
    assert [archive(tables, batch) for batch in range(1, 5)] == [1] * 4
    assert compacted(settings, now_ns=FIRST_DAY_NS + 1).commits == 0, "too few for the running hour"
    assert archive(tables, 5) == 1
    two = feed_rows("quote", TICKERS[:2], [FIRST_DAY_NS + 60 * SECOND_NS], 60)
    assert {file.spec_id for file in store(FeedBatch(tables.version("quotes"), two), Policy.APPEND).files} == {0}
    assert archive(open_writable_tables(settings), 3) == 0, "repeats are found in shared files"

    compacted(settings, now_ns=FIRST_DAY_NS + HOUR_NS)
    assert {task.file.spec_id for task in files_in(existing_table(open_catalog(settings), "quotes"))} == {0}
    reader = open_tables(settings)
    assert buckets > 4
    assert {(one.rows, one.completeness) for one in reader.inventory("*")} == {(60, 1)}
    assert reader.read_records(QUOTE, [TICKERS[3]], within=DAY)["number"].to_pylist() == list(range(60))


def test_a_large_file_is_read_in_ranges(team_tables):
    tables = open_writable_tables(team_tables.settings)
    rng = np.random.default_rng(1)
    times = FIRST_DAY_NS + rng.integers(1, 10**8, 100_000).cumsum()
    written = store(FeedBatch(tables.version("quotes"), feed_rows("quote", TICKERS[:1], times, 0)), Policy.APPEND)
    tables.commit_series("quotes", [written])
    assert written.files[0].file_size_in_bytes > 512 << 10
    reader = open_tables(replace(team_tables.settings, properties=team_tables.reader_properties))
    with team_tables.proxy.counting() as requests:
        assert reader.read_records(QUOTE, TICKERS[:1], within=DAY)["time_ns"].to_pylist() == times.tolist()
    assert sum(one.method == "HEAD" and "/data/" in one.target for one in requests) == 1
    table = existing_table(open_catalog(team_tables.settings), "quotes")
    assert len(table.scan().to_arrow()) == len(times)


def test_a_swap_that_lost_a_race_writes_no_manifest_again(team_tables):
    tables = open_writable_tables(team_tables.settings)
    archive(tables, 0)
    catalog = open_catalog(team_tables.settings)
    [real] = [task.file for task in files_in(existing_table(catalog, "quotes"))]
    copies = [copy.deepcopy(real) for _ in range(1_500)]
    for number, file in enumerate(copies):
        file[1] = real.file_path.replace(".parquet", f"-{number}.parquet")
    FileChange(copies).commit(existing_table(catalog, "quotes"), {})
    swap = FileChange([], copies[::2])
    tries = []

    def overtaken(table):
        if not tries:
            FileChange().commit(existing_table(catalog, "quotes"), {})
        tries.append(len(team_tables.proxy.requests))
        swap.commit(table, {})

    commit(catalog, "quotes", overtaken)
    again = team_tables.proxy.requests[tries[1] :]
    assert not [one for one in again if one.target.endswith("-m0.avro")]
    assert len(files_in(existing_table(catalog, "quotes"))) == 751


@pytest.mark.parametrize("place", ["team", "folder"])
def test_compaction_deletion_and_retention_get_through_beside_an_archive_that_never_pauses(place, request, tmp_path):
    settings = request.getfixturevalue("team_tables").settings if place == "team" else lake_in(tmp_path)
    tables = open_writable_tables(settings)
    deleter = TableDeleter(settings)
    for batch in range(5):
        archive(tables, batch)
    ended = threading.Event()

    def keep_committing():
        while not ended.is_set():
            tables.commit_series("quotes", [])

    with ThreadPoolExecutor(1) as pool:
        busy = pool.submit(keep_committing)
        try:
            done = compacted(settings, now_ns=FIRST_DAY_NS + HOUR_NS)
            deleter.order("one", Deletion(TICKERS[0], "quote", 0, DAY.start_ns, DAY.end_ns, time.time_ns()))
            deleter.delete("old", Deletion("", "quote", 0, 0, FIRST_DAY_NS + 10 * SECOND_NS, time.time_ns()))
        finally:
            ended.set()
        busy.result()
    assert done.commits
    assert not done.files_given_up
    assert [one.rows for one in open_tables(settings).inventory("*")] == [40] * 19


def test_a_deletion_gets_through_although_every_commit_of_a_sink_replaces_the_file_of_its_spans(tmp_path):
    settings = lake_in(tmp_path)
    tables = open_writable_tables(settings)
    deleter = TableDeleter(settings)
    weeks = Range(FIRST_DAY_NS - 20 * DAY_NS, DAY.end_ns)
    days = range(weeks.start_ns, weeks.end_ns, DAY_NS)
    tables.merge_spans(pa.concat_tables(feed_spans("quote", TICKERS, 0, at_ns, f"{at_ns}") for at_ns in days))
    ended = threading.Event()

    def keep_committing():
        for number in takewhile(lambda _: not ended.is_set(), count(10)):
            tables.merge_spans(feed_spans("quote", TICKERS[1:], number, FIRST_DAY_NS + number * SECOND_NS))

    with ThreadPoolExecutor(1) as pool:
        busy = pool.submit(keep_committing)
        try:
            deleter.order("one", Deletion(TICKERS[0], "quote", 0, weeks.start_ns, weeks.end_ns, time.time_ns()))
        finally:
            ended.set()
        busy.result()
    spans = open_tables(settings).read_spans_of(QUOTE, TICKERS, within=weeks)
    assert set(spans["ticker"].to_pylist()) == set(TICKERS[1:])


def test_sinks_that_store_their_spans_at_the_same_moment_write_nothing_twice(tmp_path):
    sinks = {kind: open_writable_tables(lake_in(tmp_path)) for kind in FEEDS}
    with ThreadPoolExecutor(len(sinks)) as pool:
        list(pool.map(lambda kind: sinks[kind].merge_spans(feed_spans(kind, TICKERS, 0, FIRST_DAY_NS)), sinks))
    assert len(list(tmp_path.rglob("*.parquet"))) == len(sinks)


def test_an_object_store_gets_fewer_commits_unless_the_setting_is_given():
    assert JobSettings().sink_seconds() == 5
    assert JobSettings(warehouse="s3://lake/warehouse").sink_seconds() == 25
    assert JobSettings(warehouse="s3://lake/warehouse", ticks_trigger_seconds=5).sink_seconds() == 5
