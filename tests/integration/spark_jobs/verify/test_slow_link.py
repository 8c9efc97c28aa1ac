"""Quotes without an exchange time fall behind their book just before a slow link makes their time missing."""

import pytest

from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.ranges import Range
from relay.protocol.envelope import encode_record
from relay.protocol.v1.book_pb2 import BookUpdate, Quote
from relay.tables.check_results import CheckResult
from relay.tables.verify.market_check import verify_market
from relay.tables.verify.plan import MarketDay
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.sink.job import SINKS
from tests.support.exchanges.archives import MIDNIGHT, ArchiveLake, S
from tests.support.stored.stream_jobs import DrivenJob

TICKER = "ABC/USD.KRAKEN"
STEPS = 600


def at(step):
    return MIDNIGHT + step * S // 10


def record_book(lake):
    """The bid rises at every step."""
    for step in range(STEPS):
        update = BookUpdate(ticker=TICKER, number=at(0) // 1_000 + step, timestamp=at(step), received_at=at(step) + 9)
        update.kind = BookUpdate.DELTA if step else BookUpdate.SNAPSHOT
        update.bid_prices.append(100 + step)
        update.bid_amounts.append(1)
        update.ask_prices.append(1_000)
        update.ask_amounts.append(1)
        lake.log.append(BOOK.log_topic, key=TICKER.encode(), value=encode_record(update))


def record_quotes(lake, *, is_dated, missing):
    """The quote of step 299 comes two seconds late, and those up to step 320 never come."""
    steps = [*range(300), *range(321, missing.start), *range(missing.stop, STEPS)]
    for index, step in enumerate(steps):
        time_ns = at(320 if step == 299 else step)
        number = at(0 if step < missing.stop else missing.stop) // 1_000 + index
        quote = Quote(ticker=TICKER, number=number, timestamp=time_ns, received_at=time_ns + is_dated)
        quote.MergeFrom(Quote(bid_price=100 + step, bid_amount=1, ask_price=1_000, ask_amount=1))
        lake.log.append(QUOTE.log_topic, key=TICKER.encode(), value=encode_record(quote))


@pytest.mark.parametrize(
    ("is_dated", "missing", "differs"),
    [(False, range(321, 345), False), (True, range(321, 345), True), (False, range(400, 445), True)],
)
def test_the_book_differs_unless_its_quotes_may_be_in_the_missing_time(tmp_path, is_dated, missing, differs):
    lake = ArchiveLake(tmp_path)
    record_book(lake)
    record_quotes(lake, is_dated=is_dated, missing=missing)
    for name in SINKS:
        DrivenJob(lambda name=name: STREAMING_JOBS[name](lake.context())).turn()
    day = MarketDay(TICKER, Range(at(0), at(STEPS)), frozenset({"book", "quote"}))

    [verified] = verify_market(lake.tables, day, {"book": CheckResult.skipped("files", "not needed")})

    [result] = [one for one in verified.results if one.witness == "quotes"]
    assert result.checked
    assert [one.what for one in result.differences] == ["bid_price"] * differs
