"""Late quotes without an exchange time are stored apart, each once."""

import random
from contextlib import closing

import pytest

from relay.model.kinds.registry import QUOTE
from relay.model.ranges import Range
from relay.protocol.record_batch import encode_record_batch
from relay.protocol.v1.book_pb2 import Quote
from relay.protocol.v1.market_pb2 import Heartbeat
from relay.tables.catalog import existing_table, open_catalog
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.upkeep.deletion import TableDeleter
from spark_jobs.run import STREAMING_JOBS
from tests.support.feeds.sharded_feeds import FeedLog
from tests.support.stored.batches import BASE_NS, record
from tests.support.stored.stream_jobs import DrivenJob

TICKER = "BTC/USDT.BINANCE"
SECOND = 10**9
HOUR = Range(BASE_NS, BASE_NS + 3_600 * SECOND)


class Feed:
    def __init__(self, folder):
        self._world = FeedLog(folder, random.Random(1))
        self.settings = self._world.settings.tables()
        self.sink = DrivenJob(lambda: STREAMING_JOBS["quotes"](self._world.context()))

    def store(self, value):
        self._world.log.append(QUOTE.log_topic, key=TICKER.encode(), value=value)
        self.sink.turn()

    def column(self, kind, name):
        with closing(open_tables(self.settings)) as tables:
            return tables.snapshot(kind).read(TICKER, HOUR)[name].to_pylist()

    def sequences(self, kind):
        return self.column(kind, "sequence")


@pytest.fixture
def feed(tmp_path):
    return Feed(tmp_path)


def timely(second, sequences):
    """Return a record of the run that has begun in a second."""
    start_ns = BASE_NS + second * SECOND
    quotes = []
    for one in sequences:
        times = dict.fromkeys(("timestamp", "received_at"), start_ns + one)
        quotes.append(
            Quote(ticker=TICKER, number=start_ns // 1_000 + one, sequence=one, bid_price=1, bid_amount=1, **times)
        )
    return encode_record_batch(QUOTE.type_id, [one.SerializeToString() for one in quotes])


def late(second, sequences):
    return record(Heartbeat(ticker=TICKER, feed="quote", late_batch=timely(second, sequences)))


def test_they_are_stored_once_prove_no_time_and_are_listed_only_on_request(feed):
    feed.store(timely(0, [1, 2]))
    feed.store(late(45, [3, 4]))
    feed.sink.restart(is_killed=True)
    feed.store(late(45, [4, 5]))
    assert feed.sequences(QUOTE) == [1, 2]
    assert feed.sequences(QUOTE.late) == [3, 4, 5]
    with closing(open_tables(feed.settings)) as tables:
        assert tables.missing(QUOTE.late, TICKER, within=HOUR) == [HOUR]
        assert [(one.kind, one.rows) for one in tables.inventory("*")] == [("quote", 2)]
        assert [(one.kind, one.rows) for one in tables.inventory("*", kind="latequote")] == [("latequote", 3)]


def test_those_that_another_ingestor_has_received_on_time_are_dropped(feed):
    feed.store(timely(16, range(5, 10)))
    for sequences in ([1, 2], [3, 4, 5], [6, 7]):
        feed.store(late(45, sequences))
    assert feed.sequences(QUOTE.late) == [1, 2, 3, 4]


def test_quotes_stay_whose_time_comes_again_after_the_clock_was_set_back(feed):
    quotes = []
    for sequence, second in ((1, 10), (2, 11), (4, 8), (5, 12)):
        times = dict.fromkeys(("timestamp", "received_at"), BASE_NS + second * SECOND)
        quotes.append(Quote(ticker=TICKER, number=BASE_NS // 1_000 + sequence, sequence=sequence, **times))
    feed.store(encode_record_batch(QUOTE.type_id, [one.SerializeToString() for one in quotes]))
    assert sorted(feed.sequences(QUOTE)) == [1, 2, 4, 5]


def undated(first_number, seconds_and_prices):
    """Return Kraken's quotes of one run. They have neither an exchange time nor a sequence."""
    return [
        Quote(
            ticker=TICKER,
            number=BASE_NS // 1_000 + number,
            bid_price=price,
            bid_amount=1,
            **dict.fromkeys(("timestamp", "received_at"), BASE_NS + second * SECOND),
        ).SerializeToString()
        for number, (second, price) in enumerate(seconds_and_prices, first_number)
    ]


def test_quotes_inside_the_time_of_a_newer_run_are_stored_once_as_late(feed):
    before_step = undated(0, [(10, 1), (12, 2), (14, 3)])
    after_step = undated(100, [(11, 4), (13, 5), (20, 6)])
    for _ in range(2):
        feed.store(encode_record_batch(QUOTE.type_id, [*before_step, *after_step]))
        assert feed.column(QUOTE, "bid_price") == [1, 4, 5, 6]
        assert feed.column(QUOTE.late, "bid_price") == [2, 3]
        feed.sink.restart(is_killed=True)


def test_a_quote_with_a_sequence_is_stored_as_late_only_if_the_newer_run_lacks_it(feed):
    quotes = []
    for number, sequence, second in ((100, 1, 10), (101, 2, 16), (0, 2, 11), (1, 3, 12)):
        times = dict.fromkeys(("timestamp", "received_at"), BASE_NS + second * SECOND)
        quotes.append(Quote(ticker=TICKER, number=BASE_NS // 1_000 + number, sequence=sequence, **times))
    feed.store(encode_record_batch(QUOTE.type_id, [one.SerializeToString() for one in quotes]))
    assert (feed.sequences(QUOTE), feed.sequences(QUOTE.late)) == ([1, 2], [3])


def test_a_deletion_of_quotes_takes_them_too(feed):
    feed.store(late(45, [1, 2]))
    deletion = Deletion(TICKER, "quote", 0, HOUR.start_ns, HOUR.end_ns, at_ns=HOUR.end_ns)
    TableDeleter(feed.settings).order("one", deletion)
    feed.store(late(45, [3]))
    assert feed.sequences(QUOTE.late) == []


def test_a_batch_that_is_cut_short_goes_into_quarantine(feed):
    feed.store(record(Heartbeat(ticker=TICKER, late_batch=timely(45, [1, 2])[:-3])))
    assert feed.sequences(QUOTE.late) == [1]
    assert len(existing_table(open_catalog(feed.settings), "quarantine").scan().to_arrow()) == 1
