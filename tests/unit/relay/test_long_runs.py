"""What only shows after weeks: a filling disk, growing logs, a torn audit line, a retention that was changed."""

from types import SimpleNamespace

import pytest

from relay.access.audit import AuditLog
from relay.config import load_settings
from relay.disk.budget import Budget
from relay.disk.usage import DiskState, disk_state, folder_sizes, save_free_space_sample, write_budget
from relay.errors import StorageError
from relay.supervisor.children import Child
from relay.supervisor.part import ProcessSpec
from spark_jobs.runtime.settings import JobSettings

DAY_S, GB = 86_400, 10**9


@pytest.mark.parametrize(
    ("free_gb", "before_gb", "days_left", "is_warned"),
    [(500, 510, 100, False), (500, 600, 10, True), (500, 400, None, False), (50, 50, None, True)],
)
def test_days_left_and_the_warning(free_gb, before_gb, days_left, is_warned):
    state = DiskState.of(free_gb * GB, 1_000 * GB, [(0, before_gb * GB)], 2 * DAY_S)
    assert (state.days_left, bool(state.warning)) == (days_left, is_warned)


@pytest.mark.parametrize(
    ("before_gb", "own_gb", "advice"),
    [(15, 1, "9.0 GB a day of that is outside"), (15, 9, "record less"), (5, 0, "takes only 1.0 GB")],
)
def test_the_warning_says_who_fills_the_disk(tmp_path, monkeypatch, before_gb, own_gb, advice):
    usage = SimpleNamespace(free=before_gb * GB, total=100 * GB)
    monkeypatch.setattr("shutil.disk_usage", lambda _: usage)
    (tmp_path / "run").mkdir()
    save_free_space_sample(tmp_path, 0, {"lake": GB})
    usage.free = 5 * GB
    used = (1 + own_gb) * GB
    write_budget(tmp_path, Budget(50 * GB, False, used, used, 0, 0, 0))
    assert advice in disk_state(tmp_path, DAY_S).warning


def test_growth_is_unknown_without_a_recent_sample(tmp_path):
    (tmp_path / "run").mkdir()
    (tmp_path / "run" / "disk.json").write_text("[[1, ")
    save_free_space_sample(tmp_path, 0, {"run": 0})
    is_known = [disk_state(tmp_path, now_s).growth_bytes_per_day is not None for now_s in (60, DAY_S, 8 * DAY_S)]
    assert is_known == [False, True, False]
    assert folder_sizes(tmp_path).keys() == {"run"}


def test_a_log_is_rotated_while_its_process_writes(tmp_path):
    child = Child(ProcessSpec("part", ("true",)), tmp_path / "part.log")
    with child.log.open("ab", buffering=0) as output:
        output.truncate(size := 65 * 2**20)
        child.rotate_log()
        output.write(b"next\n")
    assert (child.log.read_bytes(), (tmp_path / "part.log.1").stat().st_size) == (b"next\n", size)


def test_a_torn_audit_line_is_reported_and_later_entries_are_still_verified(tmp_path):
    audit = AuditLog(tmp_path)
    audit.record("first")
    audit.record("second")
    [path] = tmp_path.iterdir()
    path.write_bytes(path.read_bytes()[:-30])
    audit.record("third")
    assert [entry["action"] for entry in audit.entries()] == ["first", "torn", "third"]
    path.write_bytes(path.read_bytes().replace(b"second", b"other"))
    with pytest.raises(StorageError, match="altered"):
        list(audit.entries())


@pytest.mark.parametrize("hours", [None, "168"])
def test_only_a_retention_that_is_set_is_enforced(hours, monkeypatch):
    if hours:
        monkeypatch.setenv("RELAY_JOB_TOPIC_RETENTION_HOURS", hours)
    settings = load_settings(JobSettings, overrides={"catalog_uri": "sqlite:///x", "warehouse": "file:///x"})
    assert {topic.updates_retention for topic in settings.topics()} == {bool(hours)}


@pytest.mark.parametrize(
    ("given", "hours"),
    [
        ({}, [168, 24, 24]),
        ({"topic_retention_hours": 2}, [2, 2, 2]),
        ({"book_topic_retention_hours": 200}, [168, 200, 200]),
    ],
)
def test_books_and_quotes_have_a_retention_of_their_own(given, hours):
    topics = {one.name: one for one in JobSettings(topic_prefix="p.", **given).topics()}
    assert [topics[f"p.market-{kind}"].retention_ms / 3_600_000 for kind in ("tick", "book", "quote")] == hours
    assert topics["p.market-book"].updates_retention == bool(given)
