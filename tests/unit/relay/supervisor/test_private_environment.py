"""The file ``environment`` is private before a user puts a secret into it, and no line of it is ignored in silence."""

import pytest

from relay.errors import SettingsError
from relay.supervisor.folder.environment_file import edited_environment
from relay.supervisor.settings import UpSettings
from relay.supervisor.supervise import Supervisor


def test_a_start_creates_the_file_for_its_owner_alone_and_the_next_keeps_its_lines(tmp_path):
    path = tmp_path / "environment"
    Supervisor(UpSettings(data_folder=tmp_path), print).stop()
    path.write_text("RELAY_UP_NOTIFY_URLS=secret\n")
    Supervisor(UpSettings(data_folder=tmp_path), print).stop()
    assert (path.stat().st_mode & 0o777, path.read_text()) == (0o600, "RELAY_UP_NOTIFY_URLS=secret\n")


def test_a_start_by_hand_names_the_lines_that_it_lacks_but_not_their_values(tmp_path, monkeypatch):
    (tmp_path / "environment").write_text("RELAY_UP_NOTIFY_URLS=secret\nRELAY_UP_WEB=false\n")
    monkeypatch.setenv("RELAY_UP_WEB", "false")
    said = []
    supervisor = Supervisor(UpSettings(data_folder=tmp_path, memory_mebibytes=1_000), said.append)
    with pytest.raises(SettingsError, match="of memory"):
        supervisor.prepare()
    supervisor.stop()
    assert said[0].startswith("warning: this start lacks RELAY_UP_NOTIFY_URLS of ")
    assert "secret" not in said[0]


def test_a_restart_adds_the_lines_that_the_start_lacked_and_keeps_the_values_of_its_shell():
    lines = {"RELAY_INGESTOR_RAW_DAYS": "30", "RELAY_UP_WEB": "false"}
    found = edited_environment({"RELAY_UP_WEB": "true"}, lines, lines)
    assert found == {"RELAY_INGESTOR_RAW_DAYS": "30", "RELAY_UP_WEB": "true"}
