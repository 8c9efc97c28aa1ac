"""What the owner of a recording is told about faults of real feeds, and when."""

import json

import pytest

from relay.manager.notifier import TriggerNotifier
from relay.manager.reports import recording_failures
from relay.supervisor.feed_tables import count_failing_feeds
from tests.simulation.scheduler import MINUTE, SECOND
from tests.simulation.steps import run_until
from tests.simulation.world import PATTERN, World

BUSY = "BUSY/USDT.BINANCE"


@pytest.fixture
def notices(monkeypatch):
    found = []
    store = TriggerNotifier.on_events

    def on_events(notifier, events):
        payloads = [json.loads(one.payload) for one in events]
        found.extend(one for one in payloads if not one.get("is_repeat"))
        store(notifier, events)

    monkeypatch.setattr(TriggerNotifier, "on_events", on_events)
    return found


@pytest.fixture
def world():
    with World(1).running({PATTERN: ["book"], BUSY: ["book"]}) as running:
        running.scheduler.run(MINUTE)
        yield running


def test_a_killed_ingestor_is_one_notice_with_its_cause(world, notices):
    ingestor = next(one for one in world.ingestors if one.live.tickers())
    world.faults.begin("killed_ingestor", 20 * SECOND, ingestor=ingestor)
    world.scheduler.run(5 * MINUTE)
    [notice] = notices
    assert "ingestor" in notice["cause"]


def test_an_outage_between_two_heartbeats_is_told_with_its_cause(world, notices):
    exchange = world.exchanges["BINANCE"]
    world.faults.begin("refused_handshakes", 2 * SECOND, exchange=exchange)
    refusal = exchange.refusal.message
    run_until(world, lambda: notices, 5 * MINUTE)
    [notice] = notices
    assert refusal in notice["cause"]


def test_a_delisting_is_no_failure(world, notices):
    recorder = world.manager.service._recorder
    world.exchanges["BINANCE"].delist(world.markets[BUSY])
    for _ in range(15):
        world.scheduler.run(30 * SECOND)
        assert not any(count_failing_feeds({"tickers": one.live.tickers()}) for one in world.ingestors)
        assert not recording_failures(recorder, world.scheduler.now)
    assert not [one for one in notices if "stalled_recording" in one]
    assert all(BUSY in entry.ended for entry in recorder.recordings.entries.values())
