"""With keys, being on the same machine grants nothing."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest
import zmq

from relay.errors import AccessError, SettingsError
from relay.supervisor.planning.keys import open_keys
from relay.supervisor.settings import UpSettings
from relay.transport.handshake import refusal_of
from tests.support.keys import Keys


def test_a_local_client_without_the_right_key_is_told_why(relay, tmp_path):
    with pytest.raises(AccessError, match="expects a key"):
        relay.client("off").triggers.list()
    elsewhere = Keys(tmp_path / "keys")
    elsewhere.add("alice")
    with pytest.raises(AccessError, match="made for another relay"):
        relay.client(elsewhere.file("alice")).triggers.list()


def test_a_key_for_a_server_without_keys_is_explained(relay):
    with relay.context.socket(zmq.ROUTER) as plain:
        endpoint = f"tcp://127.0.0.1:{plain.bind_to_random_port('tcp://127.0.0.1')}"
        assert "has no keys" in str(refusal_of(endpoint, relay.keys.part("web"), "gateway"))
        assert refusal_of(endpoint, None, "gateway") is None


def test_a_key_file_that_others_can_read_is_refused(relay):
    key = relay.user()
    relay.keys.file(key.user).chmod(0o644)
    with pytest.raises(SettingsError, match="chmod 600"):
        relay.client(key)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs a second Unix user")
def test_a_second_unix_user_reads_the_data_only_without_keys():
    def can_read(path):
        return (
            subprocess.run(
                ["cat", path], user=65_534, group=65_534, extra_groups=[], capture_output=True, check=False
            ).returncode
            == 0
        )

    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        data = Path(name)
        (data / "table").touch()
        for path in (data, data / "table"):
            path.chmod(0o755)
        assert can_read(data / "table")
        keys = Keys(data / "keys")
        assert not any(can_read(path) for path in keys.path.rglob("*"))
        open_keys(UpSettings(data_folder=data))
        assert not can_read(data / "table")
