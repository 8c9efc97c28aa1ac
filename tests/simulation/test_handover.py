"""An ingestor that is asked to stop hands its feeds over: nothing is missing or doubled, or else the gap is honest."""

from contextlib import contextmanager
from itertools import pairwise

import pytest

from ingestors.feeds.engine.connections import traffic
from relay.model.ranges import Range, subtract
from relay.protocol.topics import feed_name
from relay.protocol.v1.book_pb2 import BookUpdate
from relay_client import BookUnavailable, Gap, Loss, StateChanged
from tests.simulation import checks
from tests.simulation.parts import HANDOVER
from tests.simulation.scheduler import MINUTE, MS, SECOND
from tests.simulation.steps import delay, run_until, subscribed
from tests.simulation.world import World
from tests.support.seeds import new_seeds


@contextmanager
def _one_ingestor(seed=1):
    """The first ingestor has every feed, and each market has traded."""
    world = World(seed)
    spare = world.ingestors.pop()
    with world.running():
        world.ingestors.append(spare)
        spare.start()
        spare.kill()
        run_until(world, lambda: all(world.tables.rows[ticker] for ticker in world.markets), 5 * MINUTE)
        yield world


def _begin(world, **options):
    old, new = world.ingestors
    new.start()
    world.scheduler.run(SECOND)
    old.stop(**options)
    return old, new


def _assert_seamless(world, subscriber):
    until = world.scheduler.now + SECOND
    world.scheduler.run(30 * SECOND)
    assert [one for one in subscriber.events if isinstance(one, Gap | Loss | BookUnavailable | StateChanged)] == []
    assert [*world.scheduler.errors, *checks.safety(world), *world.live_books.violations] == []
    assert list(checks.progress(world, subscriber.since, until)) == []
    for ticker in world.markets:
        serials = [tick.amount for tick in subscriber.published.get(f"{ticker}|tick", [])]
        sequences = [quote.sequence for quote in subscriber.published.get(f"{ticker}|quote", [])]
        for published in (serials, sequences):
            assert all(later == earlier + 1 for earlier, later in pairwise(published)), ticker
        for kind in ("tick", "quote", "book"):
            feed = feed_name(ticker, kind)
            assert len(world.tables.runs(feed)) == 1, feed
            assert not subtract(Range(subscriber.since, until), world.tables.complete_time(feed)), feed
        deltas = [row for row in world.tables.rows[f"{ticker}|book"].values() if row.HasField("sequence")]
        sequences = [
            row.sequence for row in deltas if row.kind == BookUpdate.DELTA and (row.bid_prices or row.ask_prices)
        ]
        assert all(later == earlier + 1 for earlier, later in pairwise(sorted(sequences))), ticker


@pytest.mark.parametrize(("old_delay", "new_delay"), [(20, 20), (600, 20), (20, 600)])
def test_feeds_move_there_and_back_without_a_gap_whichever_connection_is_ahead(old_delay, new_delay):
    with _one_ingestor(seed=old_delay + 2 * new_delay) as world:
        old, new = world.ingestors
        world.scheduler.every(10 * MS, lambda: delay(world, {old.process: old_delay, new.process: new_delay}))
        subscriber = subscribed(world)
        _begin(world)
        run_until(world, lambda: old.process.is_dead)
        old.start()
        world.scheduler.run(SECOND)
        assert new.counters.get("live.handovers.whole") == len(world.recorded_feeds())
        new.stop()
        run_until(world, lambda: new.process.is_dead)
        _assert_seamless(world, subscriber)


def test_a_successor_that_loses_its_connections_is_waited_for():
    with _one_ingestor() as world:
        subscriber = subscribed(world)
        old, new = _begin(world)
        run_until(world, lambda: len(new.live.attempts) == len(world.recorded_feeds()), step=10 * MS)
        world.scheduler.run(200 * MS)
        for exchange in world.exchanges.values():
            for socket in [one for one in exchange.sockets if one.process is new.process]:
                socket.drop()
        run_until(world, lambda: old.process.is_dead)
        _assert_seamless(world, subscriber)


@pytest.mark.parametrize("mute_s", [1, 5, 9])
def test_a_book_whose_channel_is_mute_during_the_handover_is_not_continued(mute_s):
    with _one_ingestor() as world:
        ticker = "BUSY/USDT.BYBIT"
        for socket in world.exchanges["BYBIT"].sockets:
            if socket.kind == "book":
                socket.mute(ticker)
        world.scheduler.run(mute_s * SECOND)
        old, _ = _begin(world)
        run_until(world, lambda: old.process.is_dead)
        world.scheduler.run(30 * SECOND)
        assert [*world.scheduler.errors, *checks.safety(world)] == []
        assert len(world.tables.runs(f"{ticker}|book")) == 2


def test_a_feed_whose_messages_are_late_waits_for_its_successor():
    with _one_ingestor() as world:
        old = world.ingestors[0]
        for exchange in world.exchanges.values():
            exchange.handshake = 5 * SECOND
        for latency_ms in range(100, 3_500, 100):
            delay(world, {old.process: latency_ms})
            world.scheduler.run(200 * MS)
        world.scheduler.run(10 * SECOND)
        began_ns = world.scheduler.now
        _begin(world)
        run_until(world, lambda: old.process.is_dead)
        world.scheduler.run(30 * SECOND)
        assert [*world.scheduler.errors, *checks.safety(world)] == []
        stored = world.tables.complete_time("BUSY/USDT.BYBIT|book")
        assert not subtract(Range(began_ns - 10 * SECOND, began_ns + 20 * SECOND), stored)


def test_without_another_ingestor_it_stops_at_once():
    with _one_ingestor() as world:
        old = world.ingestors[0]
        old.stop()
        run_until(world, lambda: old.process.is_dead, 2 * SECOND)


def _without_working_successor(world, **options):
    for exchange in world.exchanges.values():
        exchange.handshake = 10 * MINUTE
    old, _ = _begin(world, **options)
    world.scheduler.run(HANDOVER - 10 * SECOND)
    assert old.worker.status()["handover"].startswith("12 feeds left to hand over, for at most ")
    return old


def test_the_deadline_ends_the_wait():
    with _one_ingestor() as world:
        old = _without_working_successor(world)
        run_until(world, lambda: old.process.is_dead, 12 * SECOND)


def test_a_second_signal_ends_the_wait():
    with _one_ingestor() as world:
        old = _without_working_successor(world)
        old.stop()
        run_until(world, lambda: old.process.is_dead, 2 * SECOND)


def test_in_a_restart_it_stays_if_its_successor_does_not_work():
    with _one_ingestor() as world:
        subscriber = subscribed(world)
        old = _without_working_successor(world, may_stay=True)
        world.scheduler.run(15 * SECOND)
        status = old.worker.status()
        assert (status["ready"], status["handovers_given_up"]) == (True, 1)
        assert set() < set(status["not_handed_over"]) <= set(world.recorded_feeds())
        _assert_seamless(world, subscriber)


def test_feeds_outlast_a_manager_that_is_away_for_longer_than_a_lease():
    with _one_ingestor() as world:
        subscriber = subscribed(world)
        world.manager.kill()
        world.scheduler.run(MINUTE)
        world.manager.start()
        world.scheduler.run(30 * SECOND)
        _assert_seamless(world, subscriber)


_FAULTS = ("killed_manager", "killed_ingestor", "partition", "late_work_messages", "half_open_sockets", "log_outage")
_MORE_FAULTS = ("paused_process", "disconnects", "mute_channel", "lost_messages", "clock_step", "rest_outage")


def _with_a_fault(fault, seed):
    with _one_ingestor(seed) as world:
        old, _ = _begin(world)
        process = old.process
        world.scheduler.run(world.random.randrange(4_000) * MS)
        world.faults.begin(fault, world.random.choice((2, 10, 30)) * SECOND)
        run_until(world, lambda: process.is_dead, 3 * MINUTE, SECOND)
        world.calm(20 * SECOND)


@pytest.mark.parametrize(
    "fault", [*_FAULTS[:3], *(pytest.param(one, marks=pytest.mark.ci) for one in (*_FAULTS[3:], *_MORE_FAULTS))]
)
def test_a_fault_during_the_handover_doubles_nothing_and_hides_nothing(fault):
    _with_a_fault(fault, 2)


@pytest.mark.ci
def test_quotes_that_the_successor_has_buffered_are_stored_once_if_the_old_ingestor_is_killed():
    _with_a_fault("killed_ingestor", 1305437380)


@pytest.mark.soak
@pytest.mark.parametrize("seed", new_seeds(10))
@pytest.mark.parametrize("fault", [*_FAULTS, *_MORE_FAULTS])
def test_each_fault_at_many_moments_of_the_handover(fault, seed):
    _with_a_fault(fault, seed)


def test_markets_are_parted_onto_connections_of_their_own_without_a_trace(monkeypatch):
    with _one_ingestor() as world:
        for market in world.markets.values():
            market.pause = SECOND
        world.scheduler.run(MINUTE)
        subscriber = subscribed(world)
        monkeypatch.setattr(traffic, "BUSY_MESSAGES", 0)
        monkeypatch.setattr(traffic, "_PART_SHARE", 1_000)
        sockets = [exchange.sockets for exchange in world.exchanges.values()]
        run_until(world, lambda: all(len(one.tickers) == 1 for own in sockets for one in own), 3 * MINUTE, SECOND)
        assert [len(own) for own in sockets] == [6, 6]
        _assert_seamless(world, subscriber)
