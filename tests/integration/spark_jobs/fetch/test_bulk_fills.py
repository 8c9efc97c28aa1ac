"""Short fetches of many markets share their reads, their file and their commits."""

import random
import threading
from collections import Counter
from dataclasses import replace

import numpy as np
import pytest

from relay.eventlog import PAST_TOPIC
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.ranges import Range
from relay.protocol.envelope import encode_record
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.catalog import existing_table, open_catalog, ticker_bucket
from relay.tables.iceberg.row_groups import RowGroup
from relay.tables.store.bulk import BULK_WRITE_PROPERTY
from relay.tables.upkeep.compaction import CompactionRules, compact
from relay.tables.writer import open_writable_tables
from spark_jobs.run import STREAMING_JOBS
from tests.support.feeds.sharded_feeds import FeedLog
from tests.support.stored.batches import BASE_NS
from tests.support.stored.feed_rows import some_tickers
from tests.support.stored.stream_jobs import DrivenJob

TICKERS = some_tickers(25)


class Fetches:
    def __init__(self, folder, *, shares_files=True):
        self.world = FeedLog(folder, random.Random(1))
        if shares_files:
            open_writable_tables(self.world.settings.tables()).enable_shared_bucket_files("ticks")
        self.driven = DrivenJob(lambda: STREAMING_JOBS["past"](self.world.context()))

    def append(self, tickers, first, *, count=2, step_ns=SECOND_NS, page=0, is_last=True):
        """Append an attempt with some trades for each ticker."""
        ones = np.ones(count, np.int64).tobytes()
        sides = bytes(count)
        for ticker in tickers:
            rows = PastRows(ticker=ticker, kind="tick", job_id=f"{ticker}{first}", fetched_at=BASE_NS + 50 * DAY_NS)
            rows.MergeFrom(PastRows(first_number=first, prices=ones, amounts=ones, taker_buys=sides, is_last=is_last))
            rows.batch_index = page
            rows.times = (BASE_NS + np.arange(first, first + count) * step_ns).tobytes()
            rows.covered.start = BASE_NS
            rows.covered.end = BASE_NS + (count + 8) * step_ns
            self.world.log.append(PAST_TOPIC, key=ticker.encode(), value=encode_record(rows))

    def store(self, tickers, first, **options):
        self.append(tickers, first, **options)
        self.driven.turn()

    def table(self, name="ticks"):
        return existing_table(open_catalog(self.world.settings.tables()), name)

    def numbers(self):
        return Counter(self.table().scan().to_arrow()["trade_number"].to_pylist())


@pytest.fixture
def fetches(tmp_path):
    return Fetches(tmp_path)


def test_a_micro_batch_decodes_a_shared_file_once_and_writes_one_file(fetches, monkeypatch):
    def counted(group, *arguments, read=RowGroup.read):
        reads.append(group.path)
        return read(group, *arguments)

    reads = []
    fetches.store(TICKERS, 2)
    monkeypatch.setattr(RowGroup, "read", counted)
    fetches.store(TICKERS, 1)
    assert len(reads) == 1
    assert [one.summary["added-data-files"] for one in fetches.table().snapshots()] == ["1", "1"]
    assert fetches.numbers() == dict.fromkeys((1, 2, 3), len(TICKERS))
    assert len(fetches.table("spans").scan().to_arrow()) == 2 * len(TICKERS)


def test_overlapping_attempts_of_one_micro_batch_store_each_trade_once(fetches):
    fetches.append(TICKERS, 2)
    fetches.store(TICKERS, 1)
    assert fetches.numbers() == dict.fromkeys((1, 2, 3), len(TICKERS))


def test_a_shared_file_that_an_import_has_overtaken_is_matched_again_for_every_ticker(fetches, monkeypatch):
    def overtaken(*arguments, publish=fetches.driven.job.publish):
        fetches.table().transaction().set_properties({BULK_WRITE_PROPERTY: "other"}).commit_transaction()
        publish(*arguments)

    monkeypatch.setattr(fetches.driven.job, "publish", overtaken)
    fetches.store(TICKERS, 1)
    assert fetches.numbers() == dict.fromkeys((1, 2), len(TICKERS))


def test_records_collect_only_while_many_markets_are_filled_together(fetches):
    job = fetches.driven.job
    fetches.store(TICKERS[:5], 1)
    assert not job.linger_ms
    fetches.store(TICKERS, 2)
    assert job.linger_ms
    fetches.store(TICKERS[:1], 3)
    assert not job.linger_ms
    fetches.store(TICKERS, 4, count=1_000, step_ns=1_000)
    assert not job.linger_ms


def test_a_sparse_past_of_many_markets_gets_one_file_a_day_once_a_commit_has_written_many(tmp_path):
    fetches = Fetches(tmp_path, shares_files=False)
    month = {"count": 3_000, "step_ns": DAY_NS // 100}
    fetches.store(TICKERS[:12], 0, **month)
    fetches.store(TICKERS[12:], 0, **month)
    by_bucket, by_day = (int(one.summary["added-data-files"]) for one in fetches.table().snapshots())
    assert by_day <= 31 < by_bucket <= 8 * 31
    assert fetches.numbers() == dict.fromkeys(range(3_000), len(TICKERS))
    assert fetches.driven.job.linger_ms


def test_a_read_opens_only_the_shared_files_that_hold_its_market(fetches):
    for first in range(3):
        fetches.store(TICKERS[first::3], 1)
    snapshot = open_writable_tables(fetches.world.settings.tables()).version("ticks").snapshot()
    within = Range(BASE_NS, BASE_NS + DAY_NS)
    assert len(snapshot.files(within)) == 3
    for ticker in TICKERS:
        assert len(snapshot.locations(ticker, within)) == 1
        assert snapshot.read(ticker, within)["trade_number"].to_pylist() == [1, 2]


def test_each_compaction_of_a_back_fill_leaves_one_file_for_a_closed_day_and_bucket(fetches):
    catalog = open_catalog(fetches.world.settings.tables())
    for first in (1, 3):
        fetches.store(TICKERS, first)
        compact(catalog, "ticks", CompactionRules(), closed_before_ns=BASE_NS + 2 * DAY_NS, stopping=threading.Event())
        assert len(list(fetches.table().scan().plan_files())) == len(set(map(ticker_bucket, TICKERS)))
    assert fetches.numbers() == dict.fromkeys(range(1, 5), len(TICKERS))


def test_pages_collect_in_the_driver_only_while_every_fetch_is_long_and_unfinished(fetches):
    job = fetches.driven.job
    job.spec = replace(job.spec, is_on_tasks=False)
    fetches.store(TICKERS[:1], 1, page=1, is_last=False)
    assert not job.linger_ms
    fetches.store(TICKERS[:1], 3, page=50, is_last=False)
    assert job.linger_ms
    fetches.append(TICKERS[1:2], 1, is_last=False)
    fetches.store(TICKERS[:1], 5, page=51, is_last=False)
    assert not job.linger_ms
    fetches.store(TICKERS[:1], 7, page=52)
    assert not job.linger_ms
