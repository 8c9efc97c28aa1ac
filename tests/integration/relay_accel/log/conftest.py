"""A log in the test's own process, and its server."""

import pytest

from tests.support.accelerator import accelerator


@pytest.fixture
def log(tmp_path):
    accelerator()
    from relay_accel.log import Log

    with Log(tmp_path / "log") as opened:
        opened.create_topic("t")
        yield opened


@pytest.fixture
def server(log):
    from relay_accel.log import ServerOptions

    return log.serve(ServerOptions(port=0, shards="2"))
