"""A book's standby takes over promptly from the moment at which it has the book."""

import pytest

from ingestors.feeds.engine.roles import Active
from relay.model.ranges import Range, subtract
from tests.simulation import checks
from tests.simulation.scheduler import SECOND
from tests.simulation.steps import run_until
from tests.simulation.world import World


def _books(ingestor):
    return [one for one in ingestor.live.attempts.values() if one.feed.best is not None]


def _missing_after_kill(tickers, age_s, seed, *, has_marks=True):
    """Return what is missing, relative to the kill. Every book is live again within 4 s."""
    world = World(seed, standby=True)
    second = world.ingestors.pop()
    with world.running({ticker: ["book"] for ticker in tickers}):
        run_until(world, lambda: all(world.tables.rows[feed] for feed in world.recorded_feeds()), 200 * SECOND)
        world.scheduler.run(15 * SECOND)
        world.ingestors.append(second)
        second.start()
        world.scheduler.run(SECOND // 10)
        run_until(world, lambda: len(_books(second)) == len(tickers))
        if has_marks:
            run_until(world, lambda: len(world.manager.service._realtime.with_standby) == len(tickers), 5 * SECOND)
        world.scheduler.run(age_s * SECOND)
        killed_ns = world.scheduler.now
        world.ingestors[0].kill()
        world.scheduler.run(4 * SECOND)
        assert [type(one.role) for one in _books(second)] == [Active] * len(tickers)
        world.scheduler.run(90 * SECOND)
        assert [*world.scheduler.errors, *checks.safety(world), *world.live_books.violations] == []
        around = Range(killed_ns - 15 * SECOND, killed_ns + 15 * SECOND)
        holes = [one for feed in world.recorded_feeds() for one in subtract(around, world.tables.complete_time(feed))]
        return [(one.start_ns - killed_ns, one.end_ns - killed_ns) for one in holes]


@pytest.fixture(autouse=True)
def _feeds_rest_as_if_there_were_hundreds(monkeypatch):
    monkeypatch.setattr("ingestors.feeds.heartbeats._IDLE_HEARTBEATS_A_SECOND", 0)


@pytest.mark.parametrize("age_s", [0, 5, 61])
def test_nothing_is_missing_at_any_age_after_the_first_mark(age_s):
    assert _missing_after_kill(["QUIET/USDT.BINANCE", "QUIET/USDT.BYBIT", "BUSY/USDT.BYBIT"], age_s, seed=age_s) == []


def test_a_standby_whose_only_book_has_no_exchange_time_yet_takes_over():
    assert _missing_after_kill(["QUIET/USDT.BINANCE"], 0, seed=4) == []


def test_before_the_first_mark_only_time_before_the_standby_is_missing():
    assert all(end_ns <= 0 for _, end_ns in _missing_after_kill(["QUIET/USDT.BYBIT"], 0, seed=0, has_marks=False))
