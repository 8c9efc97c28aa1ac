"""A log that lost its newest records assigns their offsets again; the jobs must not take the new ones for repeats."""

from __future__ import annotations

import random
import time

import pytest

from relay.eventlog import HISTORY_TOPIC, TICK_TOPIC, partition_of
from relay.model.ranges import Range
from relay.protocol.v1 import market_pb2
from relay.tables.reader import open_tables
from spark_jobs.run import STREAMING_JOBS
from tests.support.feeds.sharded_feeds import FeedLog
from tests.support.memory_log import MemoryEventLog
from tests.support.processes import wait_until
from tests.support.stored.batches import BASE_NS, BTC, MINUTE_NS, batch, record
from tests.support.stored.stream_jobs import DrivenJob

EVERYTHING = Range(0, 4 * 10**18)
pytestmark = [
    pytest.mark.parametrize("is_running", [False, True]),
    pytest.mark.parametrize("end", [12, 13, 15], ids=["shorter", "as long", "longer"]),
]


def run_over_a_lost_tail(folder, names, topic, messages, *, end, is_running):
    """Process messages 0 to 9, lose the last three, and append those from 10 to ``end`` in their place."""
    world, ahead_ns = FeedLog(folder, random.Random(0)), 5 * 10**9
    world.log = MemoryEventLog(clock=lambda: time.time_ns() + ahead_ns)
    jobs = [DrivenJob(lambda name=name: STREAMING_JOBS[name](world.context())) for name in names]
    for number in range(end):
        if number == 10:
            for driven in jobs:
                driven.turn()
            world.log.truncate(topic, {partition_of(BTC.encode(), 2): 7})
            ahead_ns += 60 * 10**9
        world.log.append(topic, key=BTC.encode(), value=record(messages(number)))
    for driven in jobs:
        if not is_running:
            driven.restart()
        driven.turn()
        driven.restart()
        driven.turn()
    return world, jobs


def test_new_trades_are_archived_and_are_in_their_bar(tmp_path, end, is_running):
    def heartbeat(reached_ns):
        return market_pb2.Heartbeat(source="INGESTOR", ticker=BTC, exchange_time_reached=reached_ns)

    def message(number):
        trade = market_pb2.Tick(ticker=BTC, trade_id=str(number), timestamp=BASE_NS + number, price=1, amount=1)
        return trade if number else heartbeat(BASE_NS - 1)

    world, (_, bars) = run_over_a_lost_tail(
        tmp_path, ["ticks", "bars"], TICK_TOPIC, message, end=end, is_running=is_running
    )
    assert open_tables(world.settings.tables()).read_ticks(BTC, within=EVERYTHING)["trade_number"].to_pylist() == [
        *range(1, end)
    ]
    world.log.append(TICK_TOPIC, key=BTC.encode(), value=record(heartbeat(BASE_NS + MINUTE_NS)))
    bars.turn()
    [bar] = wait_until(lambda: list(world.published(HISTORY_TOPIC)), what="the bar")
    bars.close()
    assert bar.trades == end - 1


def test_new_history_is_stored_and_covered_once(tmp_path, end, is_running):
    batches = [batch(range(minute, minute + 1)) for minute in range(end)]
    world, _ = run_over_a_lost_tail(
        tmp_path, ["history"], HISTORY_TOPIC, batches.__getitem__, end=end, is_running=is_running
    )
    lake = open_tables(world.settings.tables())
    assert lake.count_bars(BTC, 60, within=EVERYTHING) == len(lake.job_coverage([one.job_id for one in batches])) == end
