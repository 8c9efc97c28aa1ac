"""The feeds of a market run on one ingestor, and their standbys on one other."""

from collections import defaultdict

from ingestors.feeds.engine.roles import Active, Shadow
from relay.protocol.topics import split_feed
from tests.simulation.parts import Ingestor
from tests.simulation.scheduler import SECOND
from tests.simulation.world import World


def _world(*, standby):
    world = World(1, standby=standby)
    world.ingestors.append(Ingestor(world, "three"))
    return world, [world.exchanges["BYBIT"].list_market(f"M{index}", 5 * SECOND).ticker for index in range(6)]


def _markets_each(ingestors, role):
    """Return how many markets each ingestor has. None has only a part of one."""
    counts = []
    for ingestor in ingestors:
        kinds = defaultdict(set)
        for name, attempt in ingestor.live.attempts.items():
            if isinstance(attempt.role, role):
                ticker, kind = split_feed(name)
                kinds[ticker].add(kind)
        assert all(one == {"tick", "quote", "book"} for one in kinds.values()), kinds
        counts.append(len(kinds))
    return counts


def _record(world, tickers, kinds):
    for ticker in tickers:
        world.record(ticker, kinds)
    world.scheduler.run(15 * SECOND)


def test_markets_stay_whole_and_balanced_when_a_kind_is_added_and_ingestors_go():
    world, tickers = _world(standby=False)
    with world.running({}):
        first, second, third = world.ingestors
        _record(world, tickers, ["tick", "quote"])
        _record(world, reversed(tickers), ["book"])
        assert _markets_each(world.ingestors, Active) == [2, 2, 2]
        first.kill()
        world.scheduler.run(20 * SECOND)
        assert _markets_each([second, third], Active) == [3, 3]
        first.start()
        world.scheduler.run(2 * SECOND)
        second.stop()
        world.scheduler.run(30 * SECOND)
        assert _markets_each([first, third], Active) == [3, 3]


def test_the_standbys_of_a_market_are_on_one_ingestor_before_and_after_a_kill():
    world, tickers = _world(standby=True)
    with world.running({}):
        _record(world, tickers, ["tick", "quote", "book"])
        assert sum(_markets_each(world.ingestors, Shadow)) == 6
        world.ingestors[0].kill()
        world.scheduler.run(25 * SECOND)
        assert sum(_markets_each(world.ingestors[1:], Active)) == 6
        assert sum(_markets_each(world.ingestors[1:], Shadow)) == 6
