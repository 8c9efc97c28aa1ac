"""A data folder keeps its event log."""

import sys

import pytest

from relay.errors import SettingsError
from relay.supervisor.folder.event_log import choose_event_log
from relay.supervisor.settings import UpSettings
from tests.support.accelerator import accelerator


@pytest.mark.parametrize(
    ("folder", "own", "other"), [("kafka", "kafka", "embedded"), ("eventlog", "embedded", "kafka")]
)
def test_a_folder_remembers_its_log_and_refuses_the_other(tmp_path, folder, own, other):
    accelerator()
    assert choose_event_log(UpSettings(data_folder=tmp_path)) == "kafka"
    (tmp_path / folder).mkdir()
    assert choose_event_log(UpSettings(data_folder=tmp_path)) == own
    with pytest.raises(SettingsError, match=f"{folder} away, and start with --event-log {other}"):
        choose_event_log(UpSettings(data_folder=tmp_path, event_log=other))


def test_without_the_accelerator_the_refusal_says_how_to_install_it(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "relay_accel.log", None)
    with pytest.raises(SettingsError, match="make accelerator"):
        choose_event_log(UpSettings(data_folder=tmp_path, event_log="embedded"))
