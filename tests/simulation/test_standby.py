"""A standby takes over from an ingestor that dies or loses its connections: nothing is missing or doubled."""

from contextlib import contextmanager

import pytest

from ingestors.feeds.engine.roles import Active, Shadow
from relay.model.ranges import Range, subtract
from relay_client import BookUnavailable, BookUpdate, Gap
from tests.simulation import checks
from tests.simulation.scheduler import MINUTE, MS, SECOND
from tests.simulation.steps import assert_nothing_lost, delay, run_until, subscribed
from tests.simulation.world import World
from tests.support.seeds import new_seeds


def _without_standby(world):
    recorder = world.manager.service._recorder
    entries = recorder.recordings.entries.values()
    return sum(recorder.health.state(entry, world.scheduler.now).feeds_without_standby for entry in entries)


def _wait_for_standbys(world):
    run_until(world, lambda: not _without_standby(world), 3 * MINUTE)
    world.scheduler.run(10 * SECOND)


@contextmanager
def _with_standbys(seed=1):
    """The first ingestor has every feed, the second its standby, and each market has traded."""
    world = World(seed, standby=True)
    second = world.ingestors.pop()
    with world.running():
        world.ingestors.append(second)
        assert _without_standby(world) == len(world.recorded_feeds())
        second.start()
        run_until(world, lambda: all(world.tables.rows[ticker] for ticker in world.markets), 5 * MINUTE)
        _wait_for_standbys(world)
        yield world


def _sockets_of(world, ingestor):
    return [one for exchange in world.exchanges.values() for one in exchange.sockets if one.process is ingestor.process]


def _kill(world):
    world.ingestors[0].kill()


def _cut_silently(world):
    for socket in _sockets_of(world, world.ingestors[0]):
        socket.down.is_cut = True


def _disconnect(world):
    for socket in _sockets_of(world, world.ingestors[0]):
        socket.drop()


def _stop(world):
    world.ingestors[0].stop()


@pytest.mark.parametrize(
    ("event", "delays"),
    [(_kill, (20, 600)), (_kill, (600, 20)), (_cut_silently, (20, 20)), (_disconnect, (20, 600)), (_stop, (20, 20))],
)
def test_the_standby_takes_over_and_no_stored_time_is_lost(event, delays):
    with _with_standbys(seed=sum(delays)) as world:
        processes = [one.process for one in world.ingestors]
        world.scheduler.every(10 * MS, lambda: delay(world, dict(zip(processes, delays, strict=True))))
        subscriber = subscribed(world)
        event(world)
        world.scheduler.run(4 * SECOND)
        books = {one.ticker: one for one in subscriber.events if isinstance(one, BookUpdate | BookUnavailable)}
        assert {ticker: type(one) for ticker, one in books.items()} == dict.fromkeys(world.markets, BookUpdate)
        world.scheduler.run(SECOND)
        assert all(isinstance(one.role, Active) for one in world.ingestors[1].live.attempts.values())
        world.scheduler.run(30 * SECOND)
        assert_nothing_lost(world, subscriber)
        assert [one for one in subscriber.events if isinstance(one, Gap)] == []


@pytest.mark.parametrize("pause_s", [6, 20])
def test_an_ingestor_that_only_seemed_dead_doubles_nothing_and_becomes_the_standby(pause_s):
    with _with_standbys() as world:
        subscriber = subscribed(world)
        first, second = world.ingestors
        first.process.pause()
        world.scheduler.run(pause_s * SECOND)
        first.process.resume()
        _wait_for_standbys(world)
        assert all(isinstance(one.role, Active) for one in second.live.attempts.values())
        assert_nothing_lost(world, subscriber)
        assert [one for one in subscriber.events if isinstance(one, Gap)] == []


def test_a_standby_stores_nothing_while_it_is_not_needed():
    with _with_standbys() as world:
        world.scheduler.run(MINUTE)
        assert world.ingestors[1].live._shared.forwarder.appended == 0


def test_a_pause_of_the_manager_moves_no_feed():
    with _with_standbys() as world:
        world.manager.process.pause()
        world.scheduler.run(5 * SECOND)
        world.manager.process.resume()
        world.scheduler.run(10 * SECOND)
        assert all(isinstance(one.role, Shadow) for one in world.ingestors[1].live.attempts.values())


def test_the_recording_says_so_when_its_standby_is_gone():
    with _with_standbys() as world:
        subscriber = subscribed(world)
        world.ingestors[1].kill()
        world.scheduler.run(3 * SECOND)
        assert _without_standby(world) == len(world.recorded_feeds())
        world.ingestors[1].start()
        _wait_for_standbys(world)
        assert_nothing_lost(world, subscriber)


def test_local_numbers_go_on_when_both_connections_end_at_once():
    with _with_standbys() as world:
        for ingestor in world.ingestors:
            for socket in _sockets_of(world, ingestor):
                socket.drop()
        world.calm(20 * SECOND)
        assert len(world.tables.runs("BUSY/USDT.BYBIT")) == 1


def _drop_all(world):
    for exchange in world.exchanges.values():
        for socket in list(exchange.sockets):
            socket.drop()


def _kill_the_manager_and_disconnect(world):
    world.manager.kill()
    _disconnect(world)


def _disconnect_without_a_manager(world):
    world.manager.kill()
    world.scheduler.run(5 * SECOND)
    _disconnect(world)


@pytest.mark.parametrize("event", [_drop_all, _kill_the_manager_and_disconnect, _disconnect_without_a_manager])
def test_feeds_are_back_at_once_where_the_standby_cannot_help(event):
    with _with_standbys() as world:
        # Under load, the standby reports its own interruption before the cut arrives.
        world.ingestors[0].link.up.latency = 900 * MS
        event(world)
        back_ns = world.scheduler.now + 4 * SECOND
        world.scheduler.run(30 * SECOND)
        failures = [
            *world.scheduler.errors,
            *checks.safety(world),
            *checks.all_stored(world, back_ns, back_ns + 10 * SECOND),
        ]
        assert failures == []


def test_a_standby_whose_connection_has_ended_too_takes_the_feed_on_its_own_new_one():
    with _with_standbys() as world:
        attempts = {job.feed: job.next_attempt - 1 for job in world.manager.service._realtime.jobs.values()}
        world.ingestors[0].link.up.latency = 1_200 * MS
        _drop_all(world)
        world.scheduler.run(5 * SECOND)
        assert {job.feed: job.attempt for job in world.manager.service._realtime.jobs.values()} == attempts


def test_when_all_connections_close_a_standby_that_takes_over_before_it_is_back_costs_quiet_quotes_no_time():
    with _with_standbys() as world:
        for exchange in world.exchanges.values():
            exchange.handshake = SECOND
        _drop_all(world)
        later = Range(world.scheduler.now + 2 * SECOND, world.scheduler.now + 20 * SECOND)
        world.scheduler.run(90 * SECOND)
        assert all(isinstance(one.role, Active) for one in world.ingestors[1].live.attempts.values())
        feeds = [feed for feed in world.recorded_feeds() if feed.endswith("|quote") or feed.startswith("BUSY")]
        assert [feed for feed in feeds if subtract(later, world.tables.complete_time(feed))] == []
        assert [*world.scheduler.errors, *checks.safety(world)] == []


def test_a_standby_without_a_mark_stores_the_quotes_and_books_that_it_holds():
    with _with_standbys() as world:
        world.log.is_away = True
        world.manager.kill()
        world.manager.start()
        world.scheduler.run(20 * SECOND)
        assert _without_standby(world) == len(world.recorded_feeds())
        killed_ns = world.scheduler.now
        _kill(world)
        world.log.is_away = False
        world.scheduler.run(MINUTE)
        assert [*world.scheduler.errors, *checks.safety(world)] == []
        assert [one for one in checks.all_stored(world, killed_ns, killed_ns + 30 * SECOND) if "|" in one] == []


def test_a_standby_has_the_quotes_of_a_mute_channel():
    with _with_standbys() as world:
        subscriber = subscribed(world)
        for socket in _sockets_of(world, world.ingestors[0]):
            if socket.kind == "quote":
                socket.tickers.clear()
        world.scheduler.run(MINUTE)
        assert_nothing_lost(world, subscriber)


def _storm(seed):
    with World(seed, standby=True).running() as world:
        _wait_for_standbys(world)
        world.storm(3 * MINUTE)
        world.calm(20 * SECOND)


def test_a_storm_of_faults_leaves_a_true_archive_and_standbys():
    _storm(1)


@pytest.mark.soak
@pytest.mark.parametrize("seed", new_seeds(60))
def test_many_storms(seed):
    _storm(seed)
