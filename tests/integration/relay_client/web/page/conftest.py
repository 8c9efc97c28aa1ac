"""One gateway, one set of tables, one web server and one browser for all tests of the page. There is no platform."""

import time

import pytest

from relay.protocol.v1.market_pb2 import Ticker24h
from relay.protocol.v1.recording_pb2 import RecordingHole, RecordingReply, RecordingRequest, RecordingState
from tests.integration.relay_client.test_triggers import Desk
from tests.integration.relay_client.web.page.stored import hours, store_past
from tests.support.client_world import BTC, ready_world
from tests.support.feeds.live_world import LiveWorld
from tests.support.web import shared_window, watched_page, web_server


@pytest.fixture(scope="package")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("world")) as running:
        store_past(running.tables)
        running.manager.statistics = lambda _: Ticker24h(part_count=1, generated_at=time.time_ns())
        yield running


@pytest.fixture(scope="package")
def desk(world):
    live = LiveWorld(world)
    yield Desk(world)
    live.close()


@pytest.fixture(scope="package")
def http(world, desk, tmp_path_factory):
    with web_server(world.ports, tmp_path_factory.mktemp("web")) as client:
        yield client


@pytest.fixture(scope="package")
def recordings(world):
    """The manager's list. Its first recording has lost the morning of 2023-11-16."""
    lost = RecordingHole(ticker=BTC, kind="ohlc", period_seconds=60, state="LOST", reason="<b>no source</b>")
    lost.start = hours(24, 36).start_ns
    lost.end = hours(24, 36).end_ns
    states = [RecordingState(recording={"name": "*.BINANCE", "periods": [60]}, holes={"newest": [lost]})]

    def answer(request):
        if request.action == RecordingRequest.ADD:
            states.append(RecordingState(recording=request.recording, feeds_without_standby=1))
            return RecordingReply(action=request.action, states=states[-1:])
        return RecordingReply(states=states)

    world.manager.recordings = answer
    world.manager.store(hours(0, 24))
    world.manager.store(hours(48, 72))
    return states


@pytest.fixture(scope="package")
def window(http):
    with shared_window(str(http.base_url)) as opened:
        yield opened


@pytest.fixture
def page(window, recordings):
    with watched_page(window) as opened:
        opened.tolerated = ("Failed to load resource",)
        yield opened
