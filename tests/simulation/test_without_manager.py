"""A feed depends only on its exchange. Where two ingestors had it meanwhile, each row is stored once."""

from collections import Counter
from contextlib import contextmanager

import pytest

from relay.model.ranges import Range, subtract
from relay_client import Quote, Tick
from tests.simulation import checks
from tests.simulation.scheduler import MINUTE, SECOND
from tests.simulation.steps import assert_nothing_lost, run_until, subscribed
from tests.simulation.world import World


@contextmanager
def _working(*, ingestors):
    world = World(3)
    del world.ingestors[ingestors:]
    with world.running():
        run_until(world, lambda: all(world.tables.rows[ticker] for ticker in world.markets), 5 * MINUTE)
        yield world


def _attempts(world):
    return {job.feed: job.attempt for job in world.manager.service._realtime.jobs.values()}


def _killed(world):
    world.manager.kill()
    yield
    world.manager.start()


def _paused(world):
    world.manager.process.pause()
    yield
    world.manager.process.resume()


def _cut_off(world):
    world.ingestors[0].link.loss = 1
    yield
    world.ingestors[0].link.loss = 0


def _stalled(world):
    link = world.ingestors[0].link
    link.up.stalled_until = link.down.stalled_until = world.scheduler.now + MINUTE
    yield


@pytest.mark.parametrize(("fault", "ingestors"), [(_killed, 2), (_paused, 2), (_cut_off, 1), (_stalled, 1)])
def test_the_manager_adopts_the_feeds_that_went_on_without_it(fault, ingestors):
    with _working(ingestors=ingestors) as world:
        subscriber = subscribed(world)
        before = _attempts(world)
        away = fault(world)
        next(away)
        world.scheduler.run(MINUTE)
        assert world.tables.has_row("BUSY/USDT.BYBIT|quote", world.scheduler.now - 15 * SECOND, 2**63)
        next(away, None)
        world.scheduler.run(20 * SECOND)
        assert _attempts(world) == before
        assert_nothing_lost(world, subscriber)


@pytest.mark.parametrize("is_log_away", [False, True])
def test_two_ingestors_with_the_same_feeds_store_each_row_once(is_log_away):
    with _working(ingestors=2) as world:
        subscriber = subscribed(world)
        since_ns = world.scheduler.now
        world.ingestors[0].link.loss = 1
        world.log.is_away = is_log_away
        world.scheduler.run(MINUTE)
        assert len(world.ingestors[1].live._attempts) == len(world.recorded_feeds())
        assert world.ingestors[0].live._attempts
        world.ingestors[0].link.loss = 0
        world.log.is_away = False
        until_ns = world.scheduler.now
        world.scheduler.run(MINUTE)
        assert not world.ingestors[0].live._attempts
        assert [*world.scheduler.errors, *checks.safety(world), *checks.progress(world, since_ns, until_ns)] == []
        for feed in world.recorded_feeds():
            # The moment at which one run follows the other is not proved.
            missing = subtract(Range(since_ns, until_ns), world.tables.complete_time(feed))
            assert "QUIET" in feed or sum(one.end_ns - one.start_ns for one in missing) < 10 * SECOND, feed
        trades = Counter((one.ticker, one.amount) for one in subscriber.events if isinstance(one, Tick))
        quotes = Counter((one.ticker, one.sequence) for one in subscriber.events if isinstance(one, Quote))
        assert set(trades.values()) == {1}
        assert quotes.total() - len(quotes) < len(quotes) // 10
