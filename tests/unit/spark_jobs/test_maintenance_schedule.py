"""When maintenance does what, and how it is asked for."""

from __future__ import annotations

import pytest
from click.testing import CliRunner
from pydantic import ValidationError

from relay.errors import SettingsError
from relay.tables.upkeep.maintenance import MAINTAINED_TABLES, resolve_table_names
from spark_jobs.cli import command
from spark_jobs.maintenance_service import WorkSchedule
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.upkeep.runner import MaintenanceWork


def test_the_first_turn_does_everything_and_later_ones_what_is_due() -> None:
    schedule = WorkSchedule(JobSettings(maintenance_compaction_seconds=100, maintenance_orphans_seconds=1_000))
    found = [schedule.due(now) for now in (0.0, 50.0, 100.0, 150.0, 1_000.0)]
    assert found == [
        MaintenanceWork(True, True),
        MaintenanceWork(False, False),
        MaintenanceWork(True, False),
        MaintenanceWork(False, False),
        MaintenanceWork(True, True),
    ]


def test_old_days_are_rewritten_with_each_compaction_from_an_hour_after_the_start() -> None:
    schedule = WorkSchedule(JobSettings(maintenance_compaction_seconds=900))
    found = [schedule.due(now).is_rewriting_old_days for now in (5_000.0, 7_700.0, 8_600.0, 8_900.0, 9_500.0)]
    assert found == [False, False, True, False, True]


def test_what_is_switched_off_is_never_due() -> None:
    schedule = WorkSchedule(JobSettings(maintenance_compaction_seconds=0, maintenance_orphans_seconds=0))
    assert {schedule.due(now) for now in (0.0, 1e9)} == {MaintenanceWork(False, False)}


def test_tables_are_looked_after_in_one_order_and_unknown_ones_are_told() -> None:
    assert resolve_table_names(()) == MAINTAINED_TABLES
    assert resolve_table_names(("ticks", "ohlc")) == ("ohlc", "ticks")
    with pytest.raises(SettingsError, match=r"out of ohlc, .*, got tick"):
        resolve_table_names(("tick",))


def test_ages_that_could_hit_a_commit_under_way_are_refused() -> None:
    with pytest.raises(ValidationError, match="maintenance_orphan_hours"):
        JobSettings(maintenance_orphan_hours=0)


@pytest.mark.parametrize("arguments", [["history", "--once"], ["history", "maintenance", "--dry-run"]])
def test_what_ends_by_itself_is_asked_for_by_itself(arguments: list[str]) -> None:
    answer = CliRunner().invoke(command, arguments)
    assert answer.exit_code == 2
    assert "with maintenance by itself" in answer.output
