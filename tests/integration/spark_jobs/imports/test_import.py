"""Imports into real tables."""

import json
import os
import random
import subprocess
from decimal import Decimal
from functools import partial

import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from relay.errors import SettingsError
from relay.files import staging
from relay.files.options import ReadOptions
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.tables.reader import open_tables
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay_client import StoredTicks
from relay_client.stored.tick_flows import read_completeness_and_rows
from spark_jobs.imports.cli import command
from spark_jobs.imports.job import ImportRequest, run_import
from spark_jobs.imports.runners import run_in_process, run_on_executors, spark_output_hidden
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.lake import FIRST_DAY_NS, TICKS, add_ticks, bars, lake_in, ticks

BTC, EVERYTHING, T0 = "BTC/USDT.BINANCE", Range(0, 4 * 10**18), FIRST_DAY_NS // 10**9


def bar_file(minutes, price=2):
    return "time,open,high,low,close,volume\n" + "".join(f"{T0 + 60 * m}{f',{price}' * 5}\n" for m in minutes)


def trade_file(numbers, *, id_offset=0, amount="0.1", step_ms=1):
    rows = (f"{n + id_offset},{T0 * 1000 + n * step_ms},{n % 977 + 1},{amount},{n % 2}\n" for n in numbers)
    return "id,time,price,amount,taker_buy\n" + "".join(rows)


def without_ids(seconds):
    return "time,price,amount,taker_buy\n" + "".join(f"{(T0 + second) * 1000},1,1,1\n" for second in seconds)


def span(first, end):
    return Range((T0 + 60 * first) * 10**9, (T0 + 60 * end) * 10**9)


class Lake:
    def __init__(self, folder):
        self.folder, self.settings = folder, lake_in(folder)
        self.writer, self.reader = copied_tables(self.settings), open_tables(self.settings)

    def load(self, *contents, runner=run_in_process, saved_s=None, **options):
        paths = [self.folder / f"{index}.csv" for index in range(len(contents))]
        for path, content in zip(paths, contents, strict=True):
            path.write_text(content)
            os.utime(path, saved_s and (saved_s, saved_s))
        return run_import(ImportRequest(paths, parse_ticker(BTC), **options), self.settings, lambda _: runner).as_json()

    def fetch(self, minutes, **options):
        self.writer.merge_bars(bars(minutes, **options), reached=TICKS, batch_id=1)

    def bars(self, column):
        return self.reader.read_bars(BTC, 60, within=EVERYTHING)[column].to_pylist()

    def ticks(self, column):
        return self.reader.read_ticks(BTC, within=EVERYTHING)[column].to_pylist()

    def covered(self):
        return self.reader.coverage(BTC, 60, within=EVERYTHING)

    def files(self):
        return {path for path in (self.folder / "warehouse").rglob("*") if path.is_file()}


@pytest.fixture
def lake(tmp_path, monkeypatch):
    monkeypatch.setattr(staging, "CHUNK_ROWS", 500)
    return Lake(tmp_path)


def test_only_the_bars_in_the_file_become_covered_and_a_second_import_changes_nothing(lake):
    report = lake.load(bar_file([0, 1, 5, 6]))
    assert (report["added"], report["gaps"], lake.covered()) == (4, 1, [span(0, 2), span(5, 7)])
    assert (set(lake.bars("imported_from")), set(lake.bars("trades"))) == ({"0.csv"}, {None})
    before = lake.files()
    assert (lake.load(bar_file([0, 1, 5, 6]))["unchanged"], lake.files()) == (4, before)
    lake.load(bar_file([0, 1, 5, 6]), bar_file([20, 21]), complete=True)
    assert lake.covered() == [span(0, 7), span(20, 22)]


def test_a_damaged_bar_is_never_recorded_as_a_period_without_trades(lake):
    with pytest.raises(SettingsError, match="1 bars with an empty price"):
        lake.load(bar_file([0, 1, 3]) + f"{T0 + 120},2,2,,2,7\n", complete=True)
    lake.load(bar_file([0, 1, 3]) + f"{T0 + 120},,,,,0\n", complete=True)
    assert lake.covered() == [span(0, 4)]


def test_bars_that_had_not_settled_when_the_file_was_saved_are_left_out(lake):
    report = lake.load(bar_file(range(10)), saved_s=T0 + 590, complete=True)
    assert (report["added"], sum(report["skipped"].values()), lake.covered()) == (4, 6, [span(0, 4)])


def test_fetched_bars_are_replaced_only_on_request_and_a_later_fetch_wins(lake):
    lake.fetch(range(1, 3))
    lake.fetch(range(1, 3), ticker="ETH/USDT.BINANCE")
    assert (lake.load(bar_file([0, 1, 3]))["differing"], lake.bars("close")) == (1, [2, 1, 1, 2])
    assert (lake.load(bar_file([0, 1, 3]), replace=True)["replaced"], lake.bars("close")) == (1, [2, 2, 1, 2])
    assert lake.reader.count_bars("ETH/USDT.BINANCE", 60, within=EVERYTHING) == 2
    lake.fetch(range(1), close=9, fetched_at_ns=4 * 10**18)
    assert (lake.bars("close"), lake.bars("imported_from")) == ([9, 2, 1, 2], [None, "0.csv", None, "0.csv"])


def test_a_fetch_during_the_import_is_neither_doubled_nor_replaced(lake):
    def racing(parameters, chunks):
        lake.fetch(range(1, 2))
        return run_in_process(parameters, chunks)

    lake.load(bar_file(range(3)), runner=racing)
    assert lake.bars("close") == [2, 1, 2]


def test_shuffled_and_overlapping_files_give_each_trade_once(lake):
    numbers = random.Random(1).sample(range(2_000), 2_000)
    report = lake.load(trade_file(numbers, step_ms=50_000), trade_file(range(1_900, 2_100), step_ms=50_000))
    assert (report["skipped"], lake.ticks("trade_number")) == ({"duplicate rows": 100}, list(range(2_100)))


def test_an_import_and_the_archive_do_not_double_each_others_trades(lake):
    add_ticks(lake.writer, range(5))
    report = lake.load(trade_file(range(3, 10)))
    assert (report["added"], report["unchanged"]) == (5, 2)
    add_ticks(lake.writer, range(5, 12))
    assert lake.ticks("trade_number") == list(range(12))
    written = store(FeedBatch(lake.writer.version("ticks"), ticks(range(12, 14))), Policy.APPEND)
    lake.load(trade_file(range(12, 14)))
    assert lake.writer.commit_series("ticks", [written], reached=TICKS, batch_id=1, known=None) == 0
    assert lake.load(trade_file([4], amount="7"), replace=True)["replaced"] == 1
    assert lake.ticks("amount") == [7 if n == 4 else Decimal("0.1") for n in range(14)]


@pytest.mark.parametrize("columns", ["", "id=none"])
def test_the_same_trades_under_other_ids_are_refused_or_replace_the_stored_ones(lake, columns):
    add_ticks(lake.writer, range(10))
    load = partial(lake.load, trade_file(range(10), id_offset=500), options=ReadOptions(columns=columns))
    with pytest.raises(SettingsError, match="would double"):
        load()
    load(replace=True)
    assert lake.ticks("imported_from") == ["0.csv"] * 10


@pytest.mark.parametrize(("stored", "imported"), [("", "id=none"), ("id=none", ""), ("id=none", "id=none")])
def test_a_replacement_keeps_the_other_trades_of_its_first_and_last_second(lake, stored, imported):
    lake.load(trade_file(range(10)), options=ReadOptions(columns=stored))
    lake.load(trade_file(range(3, 7), amount="7"), options=ReadOptions(columns=imported), replace=True)
    assert lake.ticks("amount") == [7 if 3 <= n < 7 else Decimal("0.1") for n in range(10)]


def test_a_file_with_times_in_seconds_replaces_all_trades_of_its_last_second(lake):
    lake.load(trade_file(range(1, 12), step_ms=300))
    lake.load(without_ids([1, 1, 1, 2, 2, 2]), replace=True)
    assert lake.ticks("price") == [2, 3, 4, 1, 1, 1, 1, 1, 1, 11, 12]


def test_trades_without_ids_and_sides_keep_their_order_and_are_stored_once(lake):
    content = f"{T0},3,1\n{T0},3,1\n{T0},2,1\n{T0 + 1},5,1\n"
    assert [lake.load(content)["added"] for _ in range(2)] == [4, 0]
    stored = StoredTicks(BTC, EVERYTHING, None, lake.reader.read_ticks(BTC, within=EVERYTHING))
    assert [(tick.price, tick.taker_buy) for tick in stored] == [(3, None), (3, None), (2, None), (5, None)]


@pytest.mark.parametrize(
    ("contents", "cause"),
    [
        ((bar_file(range(9)), bar_file(range(9, 999)) + "x,1,1,1,1,1\n"), "row 991"),
        ((bar_file(range(999)) + f"{T0 + 99_999},1,1,1,1,1\n",), "--skip-off-grid"),
        ((trade_file(range(9)), trade_file(range(9_000, 9_009), id_offset=-9_000)), "id=none"),
        ((bar_file([30_000_000, 30_000_001]),), "in the past"),
    ],
    ids=["row", "grid", "ids", "future"],
)
def test_a_bad_import_leaves_nothing(lake, contents, cause):
    before = lake.files()
    with pytest.raises(SettingsError, match=cause):
        lake.load(*contents)
    assert lake.files() == before


def test_an_interrupted_import_stores_nothing(lake):
    def interrupted(parameters, chunks):
        run_in_process(parameters, chunks[:1])
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        lake.load(bar_file(range(999)), runner=interrupted)
    assert (lake.bars("close"), lake.covered()) == ([], [])


@pytest.mark.spark
def test_executors_store_the_recorded_trades_exactly(lake, spark, recorded_data, monkeypatch):
    monkeypatch.setattr(staging, "CHUNK_ROWS", 4_000)
    path = recorded_data / "binance" / "XRPETH-trades-2019-10-11_13.parquet"
    run_import(ImportRequest([path], parse_ticker(BTC)), lake.settings, lambda _: partial(run_on_executors, spark[0]))
    recorded = pq.read_table(path).to_pydict()
    assert lake.ticks("trade_number") == recorded["id"]
    assert lake.ticks("price") == [Decimal(repr(price)) for price in recorded["price"]]


def test_a_dry_run_needs_no_platform_and_writes_nothing(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.csv").write_text(bar_file(range(7)))
    run = partial(CliRunner().invoke, command, catch_exceptions=False)
    report = json.loads(run(["a.csv", "--ticker", BTC, "--dry-run", "--json"]).stdout)
    assert (report["rows"], report["period_seconds"], report["files"][0]["first_rows"][0]["close"]) == (7, 60, "2")
    assert "7 1m bars of BTC/USDT.BINANCE can be imported" in run(["a.csv", "--ticker", BTC, "--dry-run"]).stdout
    assert [path.name for path in tmp_path.iterdir()] == ["a.csv"]


@pytest.mark.parametrize(
    ("column", "values", "stored"),
    [
        ("closed", ("True", "True", "False"), 2),
        ("confirm", (1, 1, 0), 2),
        ("x", ("true", "true", "false"), 2),
        ("complete", ("true", "true", "false"), 2),
        ("closed", (T0 + 59, T0 + 119, T0 + 179), 3),
    ],
)
def test_a_bar_that_its_file_marks_as_running_is_neither_stored_nor_covered(lake, column, values, stored):
    lines = zip(bar_file(range(3)).splitlines(), (column, *values), strict=True)
    assert lake.load("".join(f"{line},{value}\n" for line, value in lines))["added"] == stored
    assert lake.covered() == [span(0, stored)]


def test_replaced_trades_take_the_claim_that_they_were_complete_with_them(lake):
    def measured():
        within = Range(T0 * 10**9, (T0 + 99) * 10**9 + 1)
        return read_completeness_and_rows(lake.reader, TICK, BTC, within, now_ns=2**62)[0]

    lake.load(without_ids(range(100)), complete=True)
    assert (measured().is_complete, measured().stored) == (True, 100)
    lake.load(without_ids([20, 21, 59, 60]), replace=True)
    assert (measured().stored, measured().missing_ranges) == (63, (Range((T0 + 20) * 10**9, (T0 + 60) * 10**9 + 1),))
    lake.load(without_ids([20, 21, 59, 60]), complete=True)
    # With times in whole seconds, the file may begin within its first one.
    assert measured().missing_ranges == (Range((T0 + 20) * 10**9, (T0 + 21) * 10**9),)


@pytest.mark.parametrize("complete", [False, True])
def test_skipped_bad_rows_are_named_and_stay_uncovered(lake, complete):
    content = bar_file([0, 2, 3, 4, 5, 6]) + f"{T0 + 60},0,2,0,2,2\n{T0 + 240},3,3,3,3,3\n"
    with pytest.raises(SettingsError, match=r"(?s)0\.csv.*row 7.*--skip-bad-rows.*1\.csv.*row 7"):
        lake.load(content, content)
    with pytest.raises(SettingsError, match=r"(?s)0\.csv, row 5.*twice.*0\.csv, row 8.*--skip-bad-rows"):
        lake.load(bar_file(range(7)) + f"{T0 + 240},3,3,3,3,3\n")
    report = lake.load(content, skip_bad_rows=True, complete=complete)
    assert (report["added"], report["skipped"], len(report["bad_rows"])) == (5, {"bad rows": 3}, 3)
    assert lake.covered() == [span(0, 1), span(2, 4), span(5, 7)]


@pytest.mark.parametrize(
    ("starts", "options", "message"),
    [
        ((59, 119, 179), {}, "pass --bar-time end$"),
        ((30, 90, 150), {}, "shorter bars can$"),
        ((0, 90, 150, 210), {"skip_off_grid": True, "options": ReadOptions(period="1m")}, "most bars on the grid"),
        ((0, 60), {"saved_s": T0 + 1}, "found only 2 bars that were unfinished"),
    ],
)
def test_no_advice_or_option_loses_the_file(lake, starts, options, message):
    with pytest.raises(SettingsError, match=message):
        lake.load("time,open,high,low,close,volume\n" + "".join(f"{T0 + at},2,2,2,2,2\n" for at in starts), **options)


def test_bars_without_a_volume_are_stored_with_null(lake):
    content = f"time,open,high,low,close\n{T0},2,3,1,2\n{T0 + 60},2,3,1,2\n"
    assert (lake.load(content)["added"], lake.load(content)["unchanged"], lake.bars("volume")) == (2, 2, [None, None])


def test_what_a_child_process_prints_stays_off_the_terminal(capfd):
    with spark_output_hidden():
        child = subprocess.Popen(["sh", "-c", "read line; echo WARN >&2"], stdin=subprocess.PIPE)
    child.communicate(b"\n")
    os.write(2, b"ours")
    assert capfd.readouterr().err == "ours"
