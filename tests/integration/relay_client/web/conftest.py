"""One gateway and one web server for each module."""

import pytest

from tests.support.client_world import ready_world
from tests.support.feeds.live_world import LiveWorld
from tests.support.web import web_server


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("world")) as running:
        yield running


@pytest.fixture(scope="module")
def live(world):
    running = LiveWorld(world)
    yield running
    running.close()


@pytest.fixture(scope="module")
def http(world, live, tmp_path_factory):
    with web_server(world.ports, tmp_path_factory.mktemp("web"), hosts='["relay.test"]') as client:
        yield client
