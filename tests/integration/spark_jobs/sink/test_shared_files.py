"""The sink writes one file for many tickers, and maintenance divides such files with few rows in memory."""

import random
import threading
from contextlib import closing
from datetime import UTC, datetime

import pytest

from relay.model.kinds.registry import KINDS
from relay.observability import Counters
from relay.protocol.v1.book_pb2 import Quote
from relay.supervisor.sizing import Sizing
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.commits.scan_cache import files_in
from relay.tables.iceberg.data_files import has_compact_name
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.upkeep import compaction
from relay.tables.writer import open_writable_tables
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.upkeep.runner import MaintenanceRunner, MaintenanceWork
from tests.support.feeds.sharded_feeds import FeedLog
from tests.support.stored.batches import BASE_NS, record
from tests.support.stored.feed_rows import feed_rows, some_tickers
from tests.support.stored.stream_jobs import DrivenJob

TICKERS = some_tickers(20)
LEVELS = {"bid_price": 1, "bid_amount": 1, "ask_price": 2, "ask_amount": 1}


@pytest.fixture
def world(tmp_path):
    return FeedLog(tmp_path, random.Random(1))


def quotes_of(world):
    return existing_table(open_catalog(world.settings.tables()), "quotes")


def test_the_sink_shares_files_after_its_first_commit_of_many_tickers_also_across_a_restart(world):
    def specs_of_new_files(tickers, number):
        before = {task.file.file_path for task in files_in(quotes_of(world))}
        for ticker in tickers:
            quote = Quote(ticker=ticker, number=number, timestamp=BASE_NS + number, received_at=BASE_NS, **LEVELS)
            world.log.append(KINDS["quote"].log_topic, key=ticker.encode(), value=record(quote))
        sink.turn()
        return [task.file.spec_id for task in files_in(quotes_of(world)) if task.file.file_path not in before]

    sink = DrivenJob(lambda: STREAMING_JOBS["quotes"](world.context()))
    assert specs_of_new_files(TICKERS[:1], 1) == [0]
    assert list(quotes_of(world).specs()) == [0]
    assert set(specs_of_new_files(TICKERS, 2)) == {0}
    assert specs_of_new_files(TICKERS, 3) == [1]
    sink.restart(is_killed=True)
    assert specs_of_new_files(TICKERS, 3) == []
    assert specs_of_new_files(TICKERS, 4) == [1]
    assert len(quotes_of(world).scan().to_arrow()) == 1 + 3 * len(TICKERS)


def test_a_small_machine_divides_the_running_hour_a_quarter_of_a_million_rows_at_a_time(world, monkeypatch):
    def scanned(*arguments, read=compaction.read_verified_files):
        rows = read(*arguments)
        held.append(len(rows))
        return rows

    tables = open_writable_tables(world.settings.tables())
    tables.enable_shared_bucket_files("quotes")
    for first in range(0, 15_000, 1_500):
        rows = feed_rows("quote", TICKERS, range(BASE_NS + first, BASE_NS + first + 1_500), first)
        tables.commit_series("quotes", [store(FeedBatch(tables.version("quotes"), rows), Policy.APPEND)])
    held = []
    monkeypatch.setattr(compaction, "read_verified_files", scanned)
    chosen = {"maintenance_tables": ("quotes",), "maintenance_small_files_min": 10}
    settings = world.settings.model_copy(update=Sizing(2 * 2**30).part_settings()["job"] | chosen)
    now = datetime.fromtimestamp(BASE_NS // 10**9 + 1, UTC)
    with closing(MaintenanceRunner(settings, Counters(), now=lambda: now)) as runner:
        assert runner.run(MaintenanceWork(is_removing_orphans=False), stopping=threading.Event())
    files = [task.file for task in files_in(quotes_of(world))]
    assert held == [240_000, 60_000]
    assert {file.spec_id for file in files} == {0}
    assert sum(file.record_count for file in files) == 300_000
    assert not any(has_compact_name(file.file_path) for file in files), "the pieces are merged again later"


@pytest.mark.parametrize(
    ("tickers", "rows", "chosen", "linger_ms"),
    [(10, 1, {}, 0), (11, 1, {}, 10_000), (11, 3, {}, 0), (11, 1, {"ticks_trigger_seconds": 5}, 0)],
)
def test_many_quiet_tickers_are_committed_less_often_by_default(world, monkeypatch, tickers, rows, chosen, linger_ms):
    monkeypatch.setattr("spark_jobs.sink.job._MANY_TICKERS", 10)
    monkeypatch.setattr("spark_jobs.sink.job._BUSY_ROWS", 30)
    world.settings = world.settings.model_copy(update=chosen)
    sink = DrivenJob(lambda: STREAMING_JOBS["quotes"](world.context()))
    for ticker in TICKERS[:tickers]:
        for number in range(1, rows + 1):
            quote = Quote(ticker=ticker, number=number, timestamp=BASE_NS + number, received_at=BASE_NS, **LEVELS)
            world.log.append(KINDS["quote"].log_topic, key=ticker.encode(), value=record(quote))
    sink.turn()
    assert sink.job.linger_ms == linger_ms
