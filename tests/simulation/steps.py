"""Steps that the tests of handovers and standbys share."""

from collections import Counter

from relay.model.ranges import Range, subtract
from relay_client import Tick
from tests.simulation import checks
from tests.simulation.parts import HANDOVER
from tests.simulation.scheduler import MS, SECOND
from tests.simulation.subscriber import Subscriber


def run_until(world, condition, limit=HANDOVER, step=100 * MS):
    end = world.scheduler.now + limit
    while not condition():
        assert world.scheduler.now < end, "it did not come to pass"
        world.scheduler.run(step)


def subscribed(world):
    subscriber = Subscriber(world)
    # The model of the fast path has no snapshot topics.
    for ingestor in world.ingestors:
        for name, attempt in ingestor.live.attempts.items():
            if name.endswith("|book"):
                with attempt.feed.gate.closed():
                    attempt.feed._journal.announce()
    world.scheduler.run(2 * SECOND)
    subscriber.events.clear()
    subscriber.since = world.scheduler.now
    return subscriber


def delay(world, delays_ms):
    for exchange in world.exchanges.values():
        for socket in exchange.sockets:
            socket.down.latency = delays_ms.get(socket.process, 20) * MS


def assert_nothing_lost(world, subscriber):
    until = world.scheduler.now + SECOND
    world.scheduler.run(40 * SECOND)
    assert [*world.scheduler.errors, *checks.safety(world), *world.live_books.violations] == []
    assert list(world.deliveries.violations(until)) == []
    for feed in world.recorded_feeds():
        assert not subtract(Range(subscriber.since, until), world.tables.complete_time(feed)), feed
        if feed.endswith("|quote"):
            assert len(world.tables.runs(feed)) == 1, feed
    assert [one for one in checks.progress(world, subscriber.since, until) if "no standby" not in one] == []
    trades = Counter((one.ticker, one.amount) for one in subscriber.events if isinstance(one, Tick))
    assert set(trades.values()) == {1}
