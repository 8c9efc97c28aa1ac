"""One platform on the embedded log, with Bybit's archive and the toy plugins, for all tests of this folder."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.platform import Platform
from tests.support.processes import wait_until

REGISTRY_LINES = """
[relay.exchanges]
TOY = tests.toy.exchange
[relay.kinds]
bid = tests.toy.bid
"""


@pytest.fixture(scope="package")
def plugin_path(tmp_path_factory):
    """A PYTHONPATH on which the registry lines look like those of an installed package."""
    site = tmp_path_factory.mktemp("site")
    (package := site / "toy-1.dist-info").mkdir()
    (package / "METADATA").write_text("Metadata-Version: 2.1\nName: toy\nVersion: 1\n")
    (package / "entry_points.txt").write_text(REGISTRY_LINES)
    return f"{site}{os.pathsep}{Path(__file__).parents[3]}"


@pytest.fixture(scope="package")
def platform(tmp_path_factory, plugin_path):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", plugin_path, prepend=os.pathsep)
        patch.setenv("RELAY_UP_EXCHANGES", "BINANCE,KRAKEN,COINBASE,BYBIT,OKX,TOY")
        patch.setenv("RELAY_INGESTOR_PUBLIC_DATA", "bybit-archive")
        patch.setenv("RELAY_GATEWAY_UDP_UNICAST_CLIENTS", "4")
        running = Platform(tmp_path_factory.mktemp("data"), "--event-log", "embedded")
    with closing(running):
        yield running
        assert not (running.folder / "kafka").exists()
        down = running.command("down")
        assert down.returncode == 0, down.stderr
        wait_until(lambda: running.process.returncode is not None, what="the supervisor to end")
        assert running.process.returncode == 0


@pytest.fixture(scope="module", autouse=True)
def _left_quiet(platform):
    """Recordings and faults would cost the later modules CPU, and could disturb them."""
    platform.wait_ready()
    yield
    platform.wait_ready()
    platform.simulation("/control/socket-faults", method="DELETE")
    with platform.client() as client:
        for recording in client.recordings.list():
            client.recordings.remove(recording.name)
