"""Imports with the variables of the container ``commands``, whose tables lie in no data folder."""

import pytest

from relay.errors import SettingsError
from relay.supervisor.folder.backup import Server as Platform
from relay.supervisor.folder.backup import back_up
from relay.supervisor.folder.restore import restore_server
from spark_jobs.imports.cli import command as importing
from tests.integration.spark_jobs.imports.test_fill import Installation
from tests.integration.spark_jobs.imports.test_import import BTC, bar_file
from tests.integration.spark_jobs.upkeep.test_deletion import Server
from tests.unit.containers.test_compose_files import compose


@pytest.fixture
def project(tmp_path, monkeypatch):
    """Return a project in which the simulation has run, and which has the bars of the minutes 5 to 8."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("RELAY_UP_DATA_FOLDER", str(tmp_path / "volumes"))
    use_variables(monkeypatch)
    (tmp_path / "volumes/ingestor/spill").mkdir(parents=True)
    (tmp_path / "volumes/ingestor/market-model").write_text("3\n")
    (tmp_path / "bars.csv").write_text(bar_file([0, 1]))
    lake = Server(tmp_path)
    lake.fetch(range(5, 9))
    return lake


def use_variables(monkeypatch, **variables):
    environment = compose(**variables)["services"]["commands"]["environment"]
    monkeypatch.setenv("RELAY_GATEWAY_SIMULATED", str(environment["RELAY_GATEWAY_SIMULATED"]))


def load(project, *options):
    return project.run(importing, str(project.folder / "bars.csv"), "--ticker", BTC, *options)


def assert_keeps_its_rows(project):
    load(project)
    assert (len(project.bars("close")), project.reader.imported_tickers()) == (6, set())


def test_an_import_removes_the_simulated_rows_and_later_ones_are_not_stored(project):
    assert "removed 4 simulated bars" in load(project)
    project.fetch(range(9, 12))
    assert (project.bars("close"), project.reader.imported_tickers()) == ([2, 2], {BTC})


def test_a_simulated_market_is_not_filled_from_a_file(project):
    with pytest.raises(SettingsError, match="simulates"):
        load(project, "--fill")


@pytest.mark.parametrize("value", ["true", "false"])
def test_the_manager_knows_whether_to_keep_the_simulation_from_imported_tickers(value):
    assert compose(SIMULATED=value)["services"]["manager"]["environment"]["RELAY_MANAGER_SIMULATED"] is (
        value == "true"
    )


def test_a_project_of_real_prices_keeps_its_rows(project, monkeypatch):
    use_variables(monkeypatch, SIMULATED="false")
    assert_keeps_its_rows(project)


def test_a_project_whose_simulation_never_ran_keeps_its_rows(project):
    (project.folder / "volumes/ingestor/market-model").unlink()
    assert_keeps_its_rows(project)


@pytest.mark.parametrize("service", ["ingestor-live", "ingestor-live-spare"])
def test_a_project_that_has_also_recorded_real_prices_keeps_its_rows(project, service):
    spill = compose()["services"][service]["environment"]["RELAY_INGESTOR_SPILL_PATH"]
    (project.folder / spill.replace("/var/lib/relay", "volumes")).mkdir()
    assert_keeps_its_rows(project)


def test_a_project_that_was_restored_from_a_mixed_backup_keeps_its_rows(project):
    mixed = Installation(project.folder / "mixed")
    mixed.fetch(range(5, 9))
    (mixed.data / "source").write_text("simulated\n")
    (mixed.data / "source-mixed").touch()
    backup = project.folder / "backup"
    back_up(mixed.data, backup)
    server = Platform(project.settings, None, is_simulated=True)
    restore_server(backup, project.folder / "volumes", server, replace_tables=True, report=lambda _: None)
    assert "simulated" not in load(project)
