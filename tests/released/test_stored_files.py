"""The tables and the job table of every released data folder are read whole, without a platform."""

from contextlib import closing

import pytest

from relay.manager.store_sqlite import SqliteJobStore
from relay.model.grades import Grade
from relay.tables.backup.relocation import relocate_tables
from relay.tables.catalog import open_catalog
from relay.tables.iceberg.checked_scans import check_all_listed, checked_manifests
from relay.tables.reader import open_tables
from tests.released.folders import FOLDERS, TABLE_CHECKS, unpack
from tests.support.client_world import ready_world
from tests.support.stored.lake import lake_in


@pytest.mark.parametrize("name", FOLDERS)
def test_the_tables_hold_what_the_release_read(name, tmp_path):
    folder, expected = unpack(name, tmp_path)
    relocate_tables(lake_in(folder / "lake"))
    with open_catalog(lake_in(folder / "lake")) as catalog:
        # Otherwise maintenance would call the table damaged.
        for table in map(catalog.load_table, catalog.list_tables("market")):
            for snapshot in table.snapshots():
                check_all_listed(snapshot, checked_manifests(snapshot, table.io))
    with ready_world(folder / "lake") as world, world.client() as client:
        for check in TABLE_CHECKS:
            check(client, expected)
        assert world.manager.submits == []


@pytest.mark.parametrize("name", FOLDERS)
def test_each_series_gets_the_grade_that_its_stored_evidence_supports(name, tmp_path):
    folder, _ = unpack(name, tmp_path)
    relocate_tables(lake_in(folder / "lake"))
    with closing(open_tables(lake_in(folder / "lake"))) as tables:
        stored = tables.inventory("*", with_grades=True)
    assert any(series.kind == "tick" for series in stored)
    for series in stored:
        grades = series.grades
        stored_share = 1 - grades.share(Grade.MISSING)
        # No release has stored a check, and a book's time after its last update is only received.
        assert not grades.checked
        assert grades.share(supported_grade(series)) >= 0.99 * stored_share, (series.ticker, series.kind, grades)
        assert supported_grade(series) is Grade.PROVED or not grades.proved
        assert list(grades.missing) == series.missing


def supported_grade(series):
    if series.kind == "tick" and not series.ticker.endswith(("BYBIT", "GATE", "KUCOIN")):
        return Grade.PROVED
    is_live_book = series.kind == "book" and [source.name for source in series.sources] == ["feed"]
    return Grade.PROVED if is_live_book else Grade.RECEIVED


# A cluster's job table is in its Raft log, which only a platform opens.
@pytest.mark.parametrize("name", [name for name in FOLDERS if name != "v3-embedded"])
def test_the_job_table_holds_the_triggers_and_recordings(name, tmp_path):
    folder, expected = unpack(name, tmp_path)
    with closing(SqliteJobStore(folder / "manager" / "jobs.sqlite")) as store:
        state = store.load()
    assert {trigger.trigger_id for trigger in state.triggers} == set(expected.triggers)
    assert sorted(one.name for one in state.recordings) == sorted(expected.recordings + expected.standby)
