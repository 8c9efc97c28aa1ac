"""One gateway and one manager with keys serve all threat tests; each test makes its own users."""

from contextlib import closing

import pytest

from tests.support.processes import free_port
from tests.support.servers.keyed_relay import KeyedRelay


@pytest.fixture(scope="package")
def keyed_processes(tmp_path_factory):
    udp = {"udp_group": f"239.255.77.1:{free_port()}", "udp_unicast_clients": 1}
    with closing(KeyedRelay(tmp_path_factory.mktemp("keyed"), **udp)) as running:
        running.wait_ready()
        yield running


@pytest.fixture
def relay(keyed_processes):
    with keyed_processes.opened:
        yield keyed_processes
