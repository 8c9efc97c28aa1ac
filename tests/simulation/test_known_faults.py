"""Faults that the product once had are put back, and the simulator must notice each of them."""

from collections import deque

import pytest

from ingestors.engine.outcomes import CallOutcome, OutcomeKind
from ingestors.feeds.engine.connections.reconnect import ConnectGate
from ingestors.feeds.engine.freshness import ConnectionFreshness
from ingestors.feeds.engine.trades import TradeEngine
from ingestors.feeds.service import LiveService
from relay.eventlog import TICK_TOPIC
from relay.manager.feeds.engine.feed_watchdog import FeedWatchdog
from relay.manager.recordings.engine.reconciler import Reconciler
from relay.manager.recordings.engine.sink_watch import SinkWatch
from relay.manager.service import ManagerService
from relay.model.id_series import SERIES_STEP
from relay.protocol.v1.recording_pb2 import RecordingHole
from tests.simulation.checks import progress
from tests.simulation.parts import store_markets
from tests.simulation.scheduler import HOUR, MINUTE, SECOND
from tests.simulation.world import World

BUSY = "BUSY/USDT.BINANCE"


def _feeds_end_during_a_refused_handshake(world):
    # The feeds have to return to the same ingestor: another one would hide that it no longer connects.
    min(world.ingestors, key=lambda ingestor: len(ingestor.live.tickers())).kill()
    exchange = world.exchanges["BINANCE"]
    maintenance = CallOutcome(OutcomeKind.MAINTENANCE, "HTTP 503")
    world.faults.begin("refused_handshakes", 2 * SECOND, exchange=exchange, refusal=maintenance)
    world.scheduler.run(2 * SECOND)
    usual = exchange.handshake
    exchange.handshake = MINUTE
    world.scheduler.run(6 * SECOND)
    exchange.handshake = usual
    for ingestor in world.ingestors:
        for task in list(ingestor.live._tasks.values()):
            task.cancel()


def _gate_keeps_its_own_flag(monkeypatch):
    admits = ConnectGate.admits

    def flagged_admits(self, *arguments, room, endpoint):
        is_held = self.failure and getattr(self, "is_trying", False)
        is_admitted = admits(self, *arguments, room=0 if is_held else room, endpoint=endpoint)
        self.is_trying = getattr(self, "is_trying", False) or is_admitted
        return is_admitted

    def clearing(method):
        def cleared(self, *arguments, **options):
            self.is_trying = False
            return method(self, *arguments, **options)

        return cleared

    monkeypatch.setattr(ConnectGate, "admits", flagged_admits)
    monkeypatch.setattr(ConnectGate, "failed", clearing(ConnectGate.failed))
    monkeypatch.setattr(ConnectGate, "succeeded", clearing(ConnectGate.succeeded))


def _ids_start_again(world):
    world.faults.begin("relisting", SECOND, market=world.markets[BUSY])
    world.scheduler.run(MINUTE)


def _ids_start_again_during_a_downtime(world):
    for ingestor in world.ingestors:
        ingestor.kill()
    world.faults.begin("relisting", SECOND, market=world.markets[BUSY])
    world.scheduler.run(2 * MINUTE)
    for ingestor in world.ingestors:
        ingestor.start()


def _every_lower_id_is_a_repeat(monkeypatch):
    monkeypatch.setattr(TradeEngine, "_is_restart", lambda *_: False)


def _the_archive_lags(world):
    world.faults.begin("lagging_archive", 4 * MINUTE)
    world.scheduler.run(4 * MINUTE)


def _health_ignores_the_tables(monkeypatch):
    monkeypatch.setattr(SinkWatch, "unstored", lambda *_: None)


def _an_ingestor_dies_after_the_clock_is_set_back(world):
    world.manager.host.offset = -5 * HOUR
    max(world.ingestors, key=lambda ingestor: len(ingestor.live.tickers())).kill()


def _the_manager_ignores_clock_steps(monkeypatch):
    monkeypatch.setattr(ManagerService, "on_clock", lambda *_, **__: None)


def _attempts_hang_for_an_unknown_reason(world):
    async def hanging(*_):
        await world.ingestors[0].process.create_future()

    with pytest.MonkeyPatch.context() as fault:
        fault.setattr(LiveService, "run", hanging)
        world.record("NEW/USDT.BYBIT", ["tick"])
        world.exchanges["BYBIT"].list_market("NEW", SECOND)
        world.scheduler.run(MINUTE)


def _no_watchdog(monkeypatch):
    monkeypatch.setattr(FeedWatchdog, "overdue", lambda *_: [])


def _a_gap_is_refused_once(world):
    world.scheduler.run(3 * MINUTE)
    world.faults.begin("rest_refusal", 20 * SECOND, exchange=world.exchanges["BINANCE"])
    world.scheduler.run(20 * SECOND)


def _a_market_is_noticed_late(world):
    exchange = world.exchanges["BINANCE"]
    world.scheduler.run(30 * SECOND)
    exchange.list_market("NEW", 3 * SECOND)
    world.scheduler.run(MINUTE)
    store_markets(world.tables, exchange)


def _the_log_is_lost(world):
    """As when a backup is restored: the feeds resume after trades that never reach the tables."""
    world.scheduler.run(30 * SECOND)
    world.faults.without_room.append((world.scheduler.now, world.scheduler.now + MINUTE))
    world.tables.is_lagging = True
    world.scheduler.run(MINUTE)
    world.log.records = deque(one for one in world.log.records if one[0] != TICK_TOPIC)
    world.tables.is_lagging = False


def _recordings_do_not_come_back(monkeypatch):
    monkeypatch.setattr(Reconciler, "start", lambda *_: [])


def _sockets_are_half_open(world):
    for socket in world.exchanges["BINANCE"].sockets:
        socket.down.is_cut = True


def _a_silent_connection_keeps_its_books(monkeypatch):
    monkeypatch.setattr(ConnectionFreshness, "check", lambda *_: "")


CASES = [
    (_sockets_are_half_open, _a_silent_connection_keeps_its_books, "the current book of BUSY/USDT.BINANCE"),
    (_feeds_end_during_a_refused_handshake, _gate_keeps_its_own_flag, "progress: BUSY/USDT.BINANCE"),
    (_ids_start_again, _every_lower_id_is_a_repeat, "BUSY/USDT.BINANCE"),
    (_ids_start_again_during_a_downtime, _every_lower_id_is_a_repeat, "progress: BUSY/USDT.BINANCE"),
    (_the_archive_lags, _health_ignores_the_tables, "health: "),
    (_an_ingestor_dies_after_the_clock_is_set_back, _the_manager_ignores_clock_steps, "progress: "),
    (_attempts_hang_for_an_unknown_reason, _no_watchdog, "progress: NEW/USDT.BYBIT"),
    (_a_gap_is_refused_once, _recordings_do_not_come_back, "repair: BUSY/USDT.BINANCE lacks"),
]
_IDS = [scenario.__name__.strip("_") for scenario, _, _ in CASES]


def _run(scenario):
    with World(1, slack=500_000_000).running() as world:
        scenario(world)
        world.calm()
    return world


@pytest.mark.parametrize("scenario", [case[0] for case in CASES], ids=_IDS)
def test_the_product_recovers(scenario):
    _run(scenario)


@pytest.mark.release
@pytest.mark.parametrize(("scenario", "put_back", "violation"), CASES, ids=_IDS)
def test_the_fault_is_caught(scenario, put_back, violation, monkeypatch):
    put_back(monkeypatch)
    with pytest.raises(AssertionError, match=violation):
        _run(scenario)


def test_a_new_listing_is_stored_from_its_first_trade():
    world = _run(_a_market_is_noticed_late)
    market = world.markets["NEW/USDT.BINANCE"]
    assert min(world.tables.rows[market.ticker]) == market.trades[0].trade_id


def test_trades_that_were_only_in_a_lost_log_are_fetched_or_listed_as_lost():
    recorder = _run(_the_log_is_lost).manager.service._recorder
    holes = [one for entry in recorder.recordings.find("", "") for one in recorder._reconciler.holes_of(entry).newest]
    assert {(one.ticker.rpartition(".")[2], one.kind, one.state) for one in holes} == {
        ("BYBIT", "tick", RecordingHole.LOST)
    }


def test_the_old_and_the_new_trades_of_a_relisted_market_are_all_stored():
    world = _run(_ids_start_again)
    stored = sorted(row.amount for row in world.tables.rows[BUSY].values())
    assert stored == list(range(stored[0], stored[-1] + 1))
    assert len(world.tables.complete_time(BUSY)) == 2


def test_new_ids_that_pass_the_old_ones_during_a_downtime_are_all_stored():
    def scenario(world):
        world.faults.begin("relisting", SECOND, market=world.markets[BUSY])
        world.scheduler.run(20 * SECOND)
        for ingestor in world.ingestors:
            ingestor.stop()
        world.scheduler.run(10 * SECOND)
        world.exchanges["BINANCE"].relist(world.markets[BUSY])
        world.scheduler.run(2 * MINUTE)
        for ingestor in world.ingestors:
            ingestor.start()

    world = _run(scenario)
    newest = [number - 2 * SERIES_STEP for number in sorted(world.tables.rows[BUSY]) if number > 2 * SERIES_STEP]
    assert newest == list(range(1, len(newest) + 1)) != []


def test_a_sleep_costs_no_feed_its_attempt():
    with World(1).running() as world:
        world.faults.begin("sleep", 90 * SECOND)
        world.scheduler.run(2 * MINUTE)
        assert {job.attempt for job in world.manager.service._realtime.jobs.values()} == {1}


def test_a_book_whose_snapshot_the_log_has_refused_is_stored_whole_again():
    def scenario(world):
        world.faults.without_room.append((world.scheduler.now, world.scheduler.now + 40 * SECOND))
        world.log.refused.add("market-book")
        world.faults.begin("refused_handshakes", SECOND, exchange=world.exchanges["BYBIT"])
        world.scheduler.run(40 * SECOND)
        world.log.refused.clear()
        since_ns = world.scheduler.now + 15 * SECOND
        world.scheduler.run(MINUTE)
        assert not [one for one in progress(world, since_ns, since_ns + 30 * SECOND) if "does not work" in one]

    _run(scenario)
