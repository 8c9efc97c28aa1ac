"""The embedded log is killed and damaged. ``RELAY_UP_EVENT_LOG=embedded`` runs all other end-to-end tests on it."""

import pytest

from tests.e2e import test_embedded_log, test_kill_matrix, test_live, test_triggers
from tests.support.servers.kafka import flip_batches

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def test_history_ticks_and_triggers_go_on_when_the_log_is_killed(platform):
    test_kill_matrix.test_a_request_ends_once_whatever_dies(platform, "kafka", "logged")
    test_live.test_every_trade_comes_once_whatever_part_dies_while_ticks_flow(platform, "kafka")
    test_triggers.test_a_trigger_makes_its_ticker_live_and_fires_once_a_bar(platform, "")
    test_embedded_log.damage_a_batch(platform, "eventlog", flip_batches)
    assert "the event log has skipped damaged records" in platform.command("status").stdout
