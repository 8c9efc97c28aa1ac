"""The bars of many tickers cost little while nobody subscribes to them."""

from contextlib import closing

import pytest

from relay.eventlog import CONTROL_TOPIC, TICK_TOPIC
from relay.protocol.envelope import encode_record
from relay.protocol.topics import ANY_TICKER
from relay.protocol.v1 import market_pb2, work_pb2
from spark_jobs.bars.step import THROTTLE_NS, UNTHROTTLED_TICKERS_MAX
from tests.support.stored.feed_rows import some_tickers
from tests.unit.spark_jobs.bars.test_bars_job import START, S, World

TICKERS = some_tickers(UNTHROTTLED_TICKERS_MAX + 1)


def append(world, message, topic=TICK_TOPIC):
    world.log.append(topic, key=message.ticker.encode(), value=encode_record(message))


def reach(world, time_ns):
    for ticker in TICKERS:
        append(world, market_pb2.Heartbeat(source="INGESTOR", ticker=ticker, exchange_time_reached=time_ns))


def lease(world, ticker, *periods):
    request = work_pb2.DataRequest(ticker=ticker, lease_ms=600_000, realtime={"ohlc_period_seconds": periods})
    append(world, request, CONTROL_TOPIC)
    world.now_ns += THROTTLE_NS
    world.turn()


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path).begin()
    with closing(world.job):
        reach(world, START - 1)
        for ticker in TICKERS:
            append(world, market_pb2.Tick(ticker=ticker, trade_id="1", timestamp=START + S, price=1, amount=1))
        yield world.turn()


def test_without_a_subscriber_records_collect_and_only_final_bars_are_published(world):
    assert world.job.job.linger_ms
    reach(world, START + 60 * S)
    world.turn()
    assert [bar.is_final for bar in world.shown] == [True] * len(TICKERS)


@pytest.mark.parametrize(("subscribed", "shown"), [(TICKERS[0], TICKERS[:1]), (ANY_TICKER, TICKERS)])
def test_a_subscriber_gets_running_bars_and_the_short_interval_until_it_leaves(world, subscribed, shown):
    lease(world, subscribed, 60)
    assert [bar.ticker for bar in world.shown] == sorted(shown)
    assert not world.job.job.linger_ms
    lease(world, subscribed)
    assert world.job.job.linger_ms
