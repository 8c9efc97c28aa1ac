"""One budget for the data folder: who gives way, what is warned of, and what `relay status` shows."""

import json
import shutil
from types import SimpleNamespace

import pytest

from relay.disk.budget import Segment, Usage, allocate_budget, segments_to_delete
from relay.disk.room import floor_bytes
from relay.disk.usage import DiskState, disk_state, folder_growth, read_budget, save_free_space_sample
from relay.supervisor.folder.budget_keeper import DiskBudgetMonitor
from relay.supervisor.folder.data_folder import DataFolder
from relay.supervisor.folder.event_log import segment_bytes
from relay.supervisor.settings import UpSettings
from relay.supervisor.status_page import disk_lines

MB = 10**6
GB = 10**9
DAY_S = 86_400
MINUTE_NS = 60 * 10**9


def shared(tables, log, raw, *, wanted=100, free=1_000, holds_raw=False, holds_log=False):
    return allocate_budget(
        Usage(tables * GB, log * GB, raw * GB, 0),
        wanted_bytes=wanted and wanted * GB,
        free_bytes=free * GB,
        floor_bytes=10 * GB,
        holds_raw=holds_raw,
        holds_log=holds_log,
    )


@pytest.mark.parametrize(("tables", "raw_max", "log_max"), [(10, 60, 80), (65, 5, 25), (80, 0, 10), (95, 0, 0)])
def test_raw_messages_give_way_before_the_log(tables, raw_max, log_max):
    budget = shared(tables, log=20, raw=12)
    assert (budget.raw_bytes_max, budget.log_bytes_max) == (raw_max * GB, log_max * GB)


def test_raw_messages_whose_retention_is_set_stay_and_the_log_gives_way_instead():
    budget = shared(65, log=20, raw=12, holds_raw=True)
    assert (budget.raw_bytes_max, budget.log_bytes_max, budget.yielding_bytes) == (None, 13 * GB, 20 * GB)


@pytest.mark.parametrize("wanted", [None, 500])
def test_the_free_space_bounds_the_budget(wanted):
    budget = shared(30, log=20, raw=12, wanted=wanted, free=7)
    assert (budget.limit_bytes, budget.is_set, budget.raw_bytes_max, budget.warning) == (64 * GB, False, 9 * GB, "")


def test_what_cannot_give_way_is_warned_of():
    assert shared(90, log=10, raw=0).warning == ""
    assert "the tables alone take 101.0 GB" in shared(101, log=0, raw=0).warning
    assert "recording goes on" in shared(101, log=0, raw=0).warning
    assert "lower a retention that you have set" in shared(90, log=20, raw=0, holds_log=True).warning
    assert "make room on the disk" in shared(90, log=20, raw=0, wanted=None, free=4).warning


def test_a_folder_that_obeys_stays_within_its_budget_and_knows_its_days():
    """The tables gain 1 GB a day. From the 30th day on the free space stands still, and the days left must not."""
    log = raw = 0
    samples = []
    for day in range(45):
        free = 70 - day - log - raw
        budget = shared(day, log, raw, wanted=None, free=free)
        assert budget.used_bytes <= budget.limit_bytes
        state = DiskState.of(free * GB, 70 * GB, samples, day * DAY_S, budget)
        samples.append((day * DAY_S, state.room_bytes))
        assert (state.days_left, state.warning) == (70 - day if day else None, "")
        raw = min(raw + 4, 12, budget.raw_bytes_max // GB)
        log = min(log + 6, 18, budget.log_bytes_max // GB)
    assert (raw, log) == (0, 16)


def test_the_oldest_segments_go_that_every_job_has_read():
    segments = [
        Segment(1 * MINUTE_NS, "held", 0, 10, 100),
        Segment(2 * MINUTE_NS, "books", 1, 10, 100),
        Segment(3 * MINUTE_NS, "ticks", 0, 10, 100),
        Segment(4 * MINUTE_NS, "books", 0, 10, 100),
        Segment(5 * MINUTE_NS, "ticks", 0, 20, 100),
        Segment(58 * MINUTE_NS, "ticks", 0, 30, 100),
    ]
    stored = {"ticks": {0: 30}, "books": {0: 10, 1: 9}}

    def deleted(excess_bytes):
        return segments_to_delete(reversed(segments), stored, excess_bytes=excess_bytes, now_ns=60 * MINUTE_NS)

    assert deleted(0) == {}
    assert deleted(101) == {"ticks": {0: 10}, "books": {0: 10}}
    assert deleted(10**6) == {"ticks": {0: 20}, "books": {0: 10}}


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=1_000 * GB, free=500 * GB))
    sizes = {"lake": 80 * MB, "kafka": 30 * MB, "ingestor": 21 * MB, "raw": 20 * MB}
    for module in ("relay.disk.usage", "relay.supervisor.folder.budget_keeper"):
        monkeypatch.setattr(f"{module}.occupied_bytes", lambda path: sizes.get(path.name, 0))
    for name in ("run", "lake", "kafka", "ingestor"):
        (tmp_path / name).mkdir()
    return tmp_path


def test_the_supervisor_publishes_the_budget_by_the_current_settings_until_it_stops(folder):
    held = DataFolder(folder)
    current = [UpSettings(disk_budget_gigabytes=0.1), {}]
    keeper = DiskBudgetMonitor(folder, lambda: current)
    keeper.turn(0)
    assert (read_budget(folder).raw_bytes_max, read_budget(folder).log_bytes_max) == (0, 9 * MB)
    assert "more than the disk budget of 100.0 MB" in keeper.warning
    current[:] = UpSettings(), {"RELAY_INGESTOR_RAW_DAYS": "3"}
    keeper.turn(10)
    assert (read_budget(folder).raw_bytes_max, keeper.warning) == (None, "")
    assert read_budget(folder).log_bytes_max == 500 * GB - floor_bytes(1_000 * GB) + 30 * MB
    held.release()
    assert read_budget(folder) is None


def test_status_shows_growth_by_folder_once_it_is_measured(folder):
    # An earlier release has noted the free space alone.
    (folder / "run" / "disk.json").write_text(json.dumps([[0, 600 * GB]]))
    sizes = {"lake": 3 * GB, "kafka": GB}
    assert (disk_state(folder, DAY_S).growth_bytes_per_day, folder_growth(folder, sizes, DAY_S)) == (100 * GB, {})
    save_free_space_sample(folder, DAY_S, {"lake": GB, "kafka": 2 * GB})
    assert folder_growth(folder, sizes, DAY_S + 60) == {}
    lines = disk_lines(folder, disk_state(folder, 3 * DAY_S), sizes, folder_growth(folder, sizes, 3 * DAY_S))
    assert [" ".join(line.split()) for line in lines[1:]] == [
        "lake 3.0 GB +1.0 GB a day tables",
        "kafka 1.0 GB -500.0 MB a day event log",
    ]


@pytest.mark.parametrize(("tables", "holds_raw", "is_said"), [(65, False, False), (80, False, True), (80, True, False)])
def test_status_says_when_no_raw_messages_are_kept(folder, tables, holds_raw, is_said):
    disk = DiskState(GB, GB, None, None, shared(tables, log=20, raw=0, holds_raw=holds_raw))
    assert ("no room for raw messages" in disk_lines(folder, disk, {}, {})[-1]) == is_said


def test_a_small_budget_gets_small_segments(folder):
    assert (segment_bytes(folder, None), segment_bytes(folder, 5_120 * MB)) == (128 * 2**20, 10 * MB)


def test_the_reserve_takes_nothing_from_the_budget(folder):
    held = DataFolder(folder)
    keeper = DiskBudgetMonitor(folder, lambda: (UpSettings(), {}))
    keeper.turn(0)
    before = read_budget(folder).used_bytes
    (folder / "reserve").write_bytes(bytes(MB))
    keeper.turn(10)
    assert read_budget(folder).used_bytes == before
    held.release()
