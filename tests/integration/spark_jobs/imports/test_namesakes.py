"""An undo takes the rows of one file, although other files of its name were imported."""

import re

import pytest

from relay.errors import SettingsError
from relay.model.ranges import Range
from spark_jobs.imports.cli import command as importing
from tests.integration.spark_jobs.imports.test_import import BTC, EVERYTHING, bar_file, span, trade_file
from tests.integration.spark_jobs.upkeep.test_deletion import Server, traded


@pytest.fixture
def lake(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Server(tmp_path)


def saved(lake, folder, content):
    path = lake.folder / folder / "data.csv"
    path.parent.mkdir(exist_ok=True)
    path.write_text(content)
    return str(path)


def imported(lake, folder, content, *options):
    path = saved(lake, folder, content)
    lake.run(importing, path, "--ticker", BTC, *options)
    return path


def undo(lake, path):
    return lake.run(importing, "--undo", path, "--yes")


def test_the_later_file_is_undone_alone_even_if_it_surrounds_the_first(lake):
    imported(lake, "a", bar_file([4, 5]))
    later = imported(lake, "b", bar_file([0, 1, 8, 9], price=3))
    assert "--source file:data.csv\n" in undo(lake, later)
    assert (lake.bars("imported_from"), lake.covered()) == (["data.csv"] * 2, [span(4, 6)])
    with pytest.raises(SettingsError, match="already undone"):
        undo(lake, later)
    assert lake.bars("close") == [2, 2]


def test_the_first_file_is_undone_alone(lake):
    first = imported(lake, "a", bar_file([0, 1]))
    imported(lake, "b", bar_file([2, 3], price=3))
    undo(lake, first)
    with pytest.raises(SettingsError, match="nothing was deleted"):
        undo(lake, first)
    assert (lake.bars("close"), lake.covered()) == ([3, 3], [span(2, 4)])


def test_files_of_one_name_in_one_command_are_told_apart(lake):
    first = saved(lake, "a", trade_file(range(10)))
    second = saved(lake, "b", trade_file(range(10, 20)))
    lake.run(importing, first, second, "--ticker", BTC, "--accept-doubts")
    undo(lake, first)
    between_trades = Range(traded(10, 19).start_ns + 1, traded(10, 19).end_ns - 1)
    assert (lake.ticks("trade_number"), lake.proved()) == (list(range(10, 20)), [between_trades])


def test_a_fill_is_undone_alone(lake):
    imported(lake, "a", trade_file(range(10)))
    undo(lake, imported(lake, "b", trade_file(range(20, 30)), "--fill", "--accept-doubts"))
    assert (lake.ticks("trade_number"), lake.proved()) == (list(range(10)), [traded(0, 9)])


def test_a_file_of_another_kind_stays(lake):
    bars = imported(lake, "a", bar_file([0, 1]))
    imported(lake, "b", trade_file(range(3)))
    undo(lake, bars)
    assert (lake.bars("close"), lake.ticks("trade_number")) == ([], [0, 1, 2])


def test_a_file_that_has_changed_is_refused_and_its_rows_can_be_deleted_by_their_source(lake):
    imported(lake, "a", bar_file([0, 1]))
    imported(lake, "a", bar_file([2, 3], price=3))
    with pytest.raises(SettingsError, match="has changed") as refusal:
        undo(lake, saved(lake, "a", bar_file([2, 3], price=4)))
    [source] = re.findall(r"file:data\.csv@\w+", str(refusal.value))
    lake.delete("--source", source, "--yes")
    assert (lake.bars("close"), lake.covered()) == ([2, 2], [span(0, 2)])


def test_a_file_of_another_day_that_was_never_imported_undoes_nothing(lake):
    imported(lake, "a", bar_file([0, 1]))
    with pytest.raises(SettingsError, match=r"(?s)of another time; nothing was deleted.*--source file:data.csv"):
        undo(lake, saved(lake, "b", bar_file([1_500, 1_501])))
    assert lake.bars("close") == [2, 2]


def hourly_bars(day, zone):
    rows = (f"2023-11-{day}T{hour:02}:00:00{zone},2,2,2,2,2\n" for hour in range(24))
    return "time,open,high,low,close,volume\n" + "".join(rows)


@pytest.mark.parametrize("zone", ["Z", ""])
def test_the_file_of_the_next_day_undoes_nothing(lake, zone):
    path = saved(lake, "a", hourly_bars(14, zone))
    lake.run(importing, path, "--ticker", BTC, *([] if zone else ["--timezone", "Asia/Tokyo"]))
    with pytest.raises(SettingsError, match="of another time; nothing was deleted"):
        undo(lake, saved(lake, "b", hourly_bars(15, zone)))
    undo(lake, path)
    assert not lake.reader.count_bars(BTC, 3_600, within=EVERYTHING)


def test_a_repeated_undo_spares_a_later_file_of_the_name(lake):
    path = imported(lake, "a", bar_file([0, 1, 2]))
    undo(lake, path)
    later = imported(lake, "b", bar_file([2, 3, 4]))
    with pytest.raises(SettingsError, match="nothing was deleted"):
        undo(lake, path)
    assert lake.bars("close") == [2, 2, 2]
    undo(lake, later)
    assert lake.bars("close") == []


def test_the_only_file_of_a_name_is_undone_after_its_time_zone_was_corrected(lake):
    imported(lake, "a", bar_file([0, 1]))
    undo(lake, saved(lake, "a", bar_file([600, 601])))
    assert lake.bars("close") == []


def test_a_repeated_import_keeps_its_name_and_is_undone_whole(lake):
    path = imported(lake, "a", trade_file(range(10)))
    assert "source" not in lake.run(importing, path, "--ticker", BTC)
    undo(lake, path)
    assert (lake.ticks("price"), lake.proved()) == ([], [])


def test_a_file_that_has_grown_is_undone_whole(lake):
    imported(lake, "a", bar_file([0, 1]))
    path = imported(lake, "a", bar_file([0, 1, 2]))
    assert lake.bars("imported_from") == ["data.csv"] * 3
    undo(lake, path)
    assert (lake.bars("close"), lake.covered()) == ([], [])
