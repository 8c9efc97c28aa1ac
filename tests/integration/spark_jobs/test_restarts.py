"""A restarted job goes on where each table ends, and reads again only what a table lacks."""

import random
from itertools import count

import pytest

from relay.errors import RetryableError
from relay.eventlog import HISTORY_TOPIC, PAST_TOPIC, SYMBOL_TOPIC
from relay.model.kinds.registry import KINDS
from relay.protocol.v1 import book_pb2, contract_pb2, market_pb2
from relay.tables.catalog import open_catalog
from relay.tables.writer import TableWriter
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime.table_sink import TableSink
from spark_jobs.sink import job as sink_job
from tests.support.feeds.sharded_feeds import FeedLog
from tests.support.stored.batches import BASE_NS, FETCHED_NS, batch, record
from tests.support.stored.stream_jobs import DrivenJob

TICKER = "BTC/USDT:USDT.BINANCE"
QUOTE_TOPIC = KINDS["quote"].log_topic


class Job:
    def __init__(self, folder, name):
        self.world = FeedLog(folder, random.Random(1))
        self.driven = DrivenJob(lambda: STREAMING_JOBS[name](self.world.context()))
        self.catalog = open_catalog(self.world.settings.tables())
        self._numbers = count(1)

    def log(self, topic, *messages):
        for message in messages:
            self.world.log.append(topic, key=getattr(message, "ticker", TICKER).encode(), value=record(message))

    def _row(self):
        number = next(self._numbers)
        return {"ticker": TICKER, "number": number, "timestamp": BASE_NS + number, "received_at": BASE_NS + number}

    def quotes(self, amount):
        levels = {"bid_price": 1, "bid_amount": 1, "ask_price": 2, "ask_amount": 1}
        self.log(QUOTE_TOPIC, *(book_pb2.Quote(**self._row(), **levels) for _ in range(amount)))

    def liquidation(self):
        self.log(QUOTE_TOPIC, contract_pb2.Liquidation(**self._row(), price="1", amount="1"))

    def unread(self, *, is_killed=True):
        """Restart; return how many records the job has before it."""
        self.driven.restart(is_killed=is_killed)
        return sum(self.driven.runner.lag.values())

    def table(self, name):
        return self.catalog.load_table(("market", name))

    def rows(self, name):
        return len(self.table(name).scan().to_arrow())


@pytest.fixture
def sink(tmp_path):
    return Job(tmp_path, "quotes")


def test_a_killed_sink_reads_nothing_again_beside_empty_tables_which_get_no_commit(sink):
    for _ in range(2):
        sink.quotes(5)
        sink.driven.turn()
        assert sink.unread() == 0
    assert sink.table("derivative_tickers").snapshots() == []
    sink.liquidation()
    sink.driven.turn()
    assert sink.unread() == 0
    assert (sink.rows("quotes"), sink.rows("liquidations")) == (10, 1)


def test_the_sink_of_trades_reads_nothing_again_for_the_sake_of_gaps(tmp_path):
    job = Job(tmp_path, "ticks")
    trades = [market_pb2.Tick(ticker=TICKER, trade_id=str(n), timestamp=BASE_NS, price=1, amount=1) for n in (1, 2)]
    job.log(KINDS["tick"].log_topic, *trades)
    job.driven.turn()
    assert (job.unread(), job.rows("ticks")) == (0, 2)


@pytest.mark.parametrize("commits", [0, 1])
def test_a_crash_between_two_tables_repeats_only_its_micro_batch(sink, monkeypatch, commits):
    def dying(*arguments, **options):
        if next(calls) == commits:
            raise RetryableError("killed")
        return commit(*arguments, **options)

    sink.quotes(20)
    sink.driven.turn()
    sink.quotes(2)
    sink.liquidation()
    commit = TableWriter.commit_series
    calls = count()
    monkeypatch.setattr(TableWriter, "commit_series", dying)
    with pytest.raises(RetryableError, match="killed"):
        sink.driven.turn()
    assert sink.unread() == 3
    sink.driven.turn()
    assert (sink.unread(), sink.rows("quotes"), sink.rows("liquidations")) == (0, 22, 1)


def test_a_table_that_was_rolled_back_gets_its_rows_again(sink):
    for _ in range(2):
        sink.liquidation()
        sink.driven.turn()
    sink.quotes(5)
    sink.driven.turn()
    table = sink.table("liquidations")
    table.manage_snapshots().rollback_to_snapshot(table.current_snapshot().parent_snapshot_id).commit()
    assert sink.unread() == 6
    sink.driven.turn()
    assert (sink.unread(is_killed=False), sink.rows("quotes"), sink.rows("liquidations")) == (0, 5, 2)


def test_after_an_upgrade_the_progress_of_reading_again_is_saved(sink, monkeypatch):
    with monkeypatch.context() as release:
        release.setattr(TableSink, "mark_finished", lambda *_: None)
        sink.quotes(30)
        sink.driven.turn()
    monkeypatch.setattr(sink_job, "_REREAD_MAX", 5)
    assert sink.unread() == 30
    sink.driven.turn(cores=1, cut=lambda start, end: min(start + 10, end))
    assert sink.unread() == 20
    sink.quotes(1)
    sink.driven.turn()
    assert (sink.unread(), sink.rows("quotes")) == (0, 31)


def test_history_reads_no_record_again_that_changed_no_bar_or_market(tmp_path):
    job = Job(tmp_path, "history")
    listed = market_pb2.Market(market_id=TICKER, exchange_id="BINANCE", updated_at=1, listing_id="a", listing_count=1)
    job.log(HISTORY_TOPIC, batch(range(3)))
    job.log(SYMBOL_TOPIC, listed)
    job.driven.turn()
    quiet = batch(range(3, 5), total_rows=0)
    quiet.ClearField("rows")
    job.log(HISTORY_TOPIC, quiet)
    job.driven.turn()
    assert job.unread() == 0
    job.log(SYMBOL_TOPIC, listed)
    job.driven.turn()
    assert job.unread(is_killed=False) == 0
    assert [job.rows(name) for name in ("ohlc", "coverage", "symbol_metadata", "quarantine")] == [3, 2, 1, 0]


def test_a_long_fetch_goes_on_in_its_middle(tmp_path):
    job = Job(tmp_path, "past")
    job.log(PAST_TOPIC, market_pb2.PastRows(ticker=TICKER, kind="tick", job_id="a", attempt=1, fetched_at=FETCHED_NS))
    job.driven.turn()
    assert (job.unread(), job.rows("coverage"), job.rows("quarantine")) == (0, 1, 0)
