"""The platform on the embedded event log. ``RELAY_UP_EVENT_LOG=embedded`` runs all other end-to-end tests on it."""

from contextlib import closing

import pytest

from tests.e2e import test_kill_matrix, test_live, test_triggers
from tests.support.accelerator import accelerator
from tests.support.platform import Platform

accelerator()
pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def test_history_ticks_and_triggers_go_on_when_the_log_is_killed(tmp_path):
    with closing(Platform(tmp_path / "data", "--event-log", "embedded")) as platform:
        test_kill_matrix.test_a_request_ends_once_whatever_dies(platform, "kafka", "logged")
        test_live.test_every_trade_comes_once_whatever_part_dies_while_ticks_flow(platform, "kafka")
        test_triggers.test_a_trigger_makes_its_ticker_live_and_fires_once_a_bar(platform, "")
    assert not (platform.folder / "kafka").exists()


@pytest.mark.soak
def test_a_folder_changes_its_log_in_the_way_that_the_refusal_describes(tmp_path):
    for name, folder, other in (("kafka", "kafka", "embedded"), ("embedded", "eventlog", "kafka")):
        with closing(Platform(tmp_path / "data", "--event-log", name)) as platform:
            test_kill_matrix.test_a_request_ends_once_whatever_dies(platform, "gateway", "logged")
            test_triggers.test_a_trigger_makes_its_ticker_live_and_fires_once_a_bar(platform, "")
        assert f"move {platform.folder / folder} away" in platform.command("up", "--event-log", other).stderr
        (platform.folder / folder).rename(tmp_path / folder)
