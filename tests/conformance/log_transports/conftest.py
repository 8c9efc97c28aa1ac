"""Two servers for all tests of this folder."""

import uuid
from contextlib import closing

import pytest


@pytest.fixture(scope="package")
def secure(tmp_path_factory):
    from tests.support.servers.log_transports import TransportServer, path_with_tunnel

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", path_with_tunnel())
        with closing(TransportServer(tmp_path_factory.mktemp("secure"), secure=True)) as server:
            yield server
    assert server.process.returncode == 0
    assert "Traceback" not in (server.data.parent / "eventlog.log").read_text()


@pytest.fixture(scope="package")
def plain(tmp_path_factory):
    from tests.support.servers.log_transports import TransportServer

    with closing(TransportServer(tmp_path_factory.mktemp("plain"), secure=False)) as server:
        yield server
    assert server.process.returncode == 0
    assert "Traceback" not in (server.data.parent / "eventlog.log").read_text()


@pytest.fixture
def topic():
    """An unused name, which also serves for a group or a user."""
    return f"s{uuid.uuid4().hex[:10]}.t"
