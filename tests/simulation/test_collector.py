"""Seeded storms of faults: nothing false is called complete, and every wanted feed works again afterwards."""

import os
import subprocess
import sys

import pytest

from tests.simulation.parts import RECORDED_KINDS
from tests.simulation.scheduler import DAY, MINUTE, MS, SECOND
from tests.simulation.subscriber import Subscriber
from tests.simulation.world import RECOVERY, World
from tests.support.seeds import new_seeds

SEEDS = (1, 2, 3, 4, *(pytest.param(seed, marks=pytest.mark.ci) for seed in (5, 6, 39, 40)))
"""The first four have each combination of lanes and of quotes with a time."""
FAILED_ONCE = (
    *(295211918, 295211922, 295211940, 295211985, 719904784, 828012033),
    *(11345051, 11345108, 52000015, 52000022, 52000033, 52000076, 52000101, 52000159),
    *(52000231, 52000234, 52000374, 52000415, 52000454, 647300412, 1612444671),
    *(700000015, 949682830, 949682848, 949682894),
    *(1340073585, 1610735115, 1643994345, 1896020766, 1937048172, 1952186786, 2877393475, 3780778076),
)


def _storm_and_calm(seed, minutes=5):
    with World(seed, has_quote_times=seed % 4 < 2).running() as world:
        world.storm(minutes * MINUTE)
        world.calm()
    return world


@pytest.mark.parametrize("seed", SEEDS)
def test_a_storm_of_faults_leaves_a_true_archive_and_working_feeds(seed):
    world = _storm_and_calm(seed)
    assert len(world.faults.history) > 5
    assert world.live_books.right > 500
    assert world.deliveries.checked > 500
    assert world.tables.complete_time("BUSY/USDT.BINANCE")


@pytest.mark.release
@pytest.mark.parametrize("seed", FAILED_ONCE)
def test_seeds_that_have_found_a_fault(seed):
    _storm_and_calm(seed, minutes=10)


def test_a_markets_first_trade_is_fetched_if_it_falls_into_a_reconnect():
    ticker = "QUIET/USDT.BINANCE"
    with World(1, slack=SECOND, pace=DAY // SECOND).running({ticker: ["tick"]}) as world:
        exchange = world.exchanges["BINANCE"]
        world.scheduler.run(5 * MINUTE)
        exchange.sockets[0].drop()
        exchange._trade(world.markets[ticker])
        traded_ns = world.scheduler.now
        world.scheduler.run(3 * MINUTE)
        assert not any(one.start_ns <= traded_ns < one.end_ns for one in world.tables.complete_time(ticker))
        world.scheduler.run(15 * MINUTE)
        assert len(world.tables.rows[ticker]) == 1
        assert world.health.violations == []


@pytest.mark.parametrize("exchange", ["BINANCE", "BYBIT"])
def test_lanes_take_most_messages_of_each_kind(exchange):
    pytest.importorskip("relay_accel")
    with World(1).running({f"BUSY/USDT.{exchange}": RECORDED_KINDS}) as world:
        world.scheduler.run(MINUTE)
    for kind in ("ticks", "quote", "book"):
        assert sum(one.counters.snapshot().get(f"live.{kind}.native", 0) for one in world.ingestors) > 40, kind


def test_only_feeds_without_a_subscriber_wait_for_a_batch():
    pytest.importorskip("relay_accel")
    ticker = "BUSY/USDT.BINANCE"

    def longest_wait_ns():
        subscriber.published.clear()
        world.scheduler.run(20 * SECOND)
        return max(one.stamp.published_at - one.received_at for one in subscriber.published[f"{ticker}|quote"])

    with World(3, slack=10 * MS).running({ticker: ["quote"]}) as world:
        subscriber = Subscriber(world)
        assert 0 < longest_wait_ns() <= 260 * MS
        world.subscribe(ticker, "quote", is_on=True)
        world.scheduler.run(SECOND)
        assert longest_wait_ns() == 0


def digest_of_a_takeover_and_a_storm():
    with World(7, standby=True).running() as world:
        world.faults.begin("killed_ingestor", 10 * SECOND)
        world.storm(MINUTE)
    return world.digest


def test_a_seed_repeats_its_run_in_a_process_that_orders_sets_differently():
    program = f"from {__name__} import *; print(digest_of_a_takeover_and_a_storm())"
    printed = subprocess.check_output([sys.executable, "-c", program], env=os.environ | {"PYTHONHASHSEED": "1"})
    assert int(printed) == digest_of_a_takeover_and_a_storm()


@pytest.mark.soak
@pytest.mark.parametrize("seed", new_seeds(200))
def test_new_seeds(seed):
    _storm_and_calm(seed, minutes=10)


@pytest.mark.soak
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("seed", new_seeds(3))
def test_thirty_storms_in_a_row(seed):
    """What one storm leaves behind meets the next. The month shows that too, but takes hours."""
    with World(seed, slack=SECOND, pace=20).running() as world:
        for _ in range(30):
            world.storm(10 * MINUTE)
            world.calm(10 * MINUTE)


@pytest.mark.soak
@pytest.mark.timeout(12 * 3_600)
@pytest.mark.parametrize("seed", new_seeds(1))
def test_a_month_with_a_storm_every_day(seed):
    with World(seed, slack=SECOND, pace=20).running() as world:
        for day in range(1, 31):
            print("day", day, flush=True)  # noqa: T201
            world.storm(10 * MINUTE)
            world.calm(DAY - RECOVERY - 10 * MINUTE)
