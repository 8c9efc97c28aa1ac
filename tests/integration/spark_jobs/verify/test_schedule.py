"""What a night verifies, stores and tells, and what it leaves alone."""

import signal
import subprocess
import sys
from contextlib import closing

import pyarrow as pa
import pytest

from relay.model.ranges import Range
from relay.observability import Counters
from relay.tables import check_results
from relay.tables.read import damage
from relay.tables.reader import open_tables
from relay.tables.rows.merge import contradicted_tick_bars
from relay.tables.verify.market_check import verify_market
from relay.tables.verify.stored import VerdictWriter
from relay.tables.verify.verdicts import VerifiedDay
from spark_jobs.fetch.bars.contradictions import ContradictionLog
from spark_jobs.verify.finished_days import verify_finished_days
from tests.support.client_world import ready_world
from tests.support.feeds.fills import (
    MINUTE,
    MS,
    bar_rows,
    candles_of,
    delayed,
    made_up_fills,
    published_markets,
    store_candles,
    store_markets,
    store_trades,
)
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, lake_in
from tests.support.stored.stored_files import compact_all, stored_paths

FIRST = "M0/USDT.OKX"
SECOND = "M1/USDT.OKX"
FIRST_DAY = Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY_NS)


def markets(count, *, day=0, delay_ms=0):
    """With a delay, the candles count each trade so much later than its time."""
    found = {}
    for seed in range(count):
        fills = made_up_fills(seed, FIRST_DAY_NS + day * DAY_NS + 60 * MINUTE, 20)
        found[f"M{seed}/USDT.OKX"] = fills, candles_of(delayed(fills, delay_ms * MS))
    return found


def night(lake, day=0, **options):
    """Verify a day and the one before it; return the last note."""
    notes = []
    start_ns = FIRST_DAY_NS + day * DAY_NS
    verify_finished_days(lake, Range(start_ns - DAY_NS, start_ns + DAY_NS), tell=notes.append, **options)
    return notes[-1]


def words(lake, day=FIRST_DAY):
    with closing(open_tables(lake)) as tables:
        return {row["ticker"]: row["verdict"] for row in tables.read_verdicts("*", within=day).to_pylist()}


@pytest.fixture
def lake(tmp_path):
    return lake_in(tmp_path)


def after_each_market(monkeypatch, act):

    def watched(tables, day, files, volume):
        yield from verify_market(tables, day, files, volume)
        act(day.ticker)

    monkeypatch.setattr("relay.tables.verify.days.verify_market", watched)


def test_the_night_the_report_and_the_warning_judge_candles_alike_across_midnight(lake):
    start_ns = FIRST_DAY.end_ns - 7 * MINUTE
    published = published_markets(start_ns)
    store_markets(lake, published)
    assert "agrees 8, differs 0" in night(lake, 1).summary
    assert words(lake) == {ticker: "differs" if "WRONG" in ticker else "agrees" for ticker in published}
    for ticker, (trades, candles) in published.items():
        with closing(open_tables(lake)) as tables:
            listed = tables.disagreements(ticker, within=Range(start_ns, start_ns + DAY_NS))
        counters = Counters()
        pairs = contradicted_tick_bars(
            bar_rows(ticker, candles_of(trades), is_fetched=False), bar_rows(ticker, candles)
        )
        ContradictionLog(counters, lake).log_disputed(pairs)
        assert bool(len(listed)) == bool(counters.snapshot()) == ("WRONG" in ticker), ticker
        assert not len(listed) or (start_ns + 4 * MINUTE) // 1_000 in listed["start"].cast(pa.int64()).to_pylist()


def test_a_probable_convention_is_told_once_and_again_when_it_grows_and_reads_do_not_warn(tmp_path):
    with ready_world(tmp_path) as world, world.client() as client:
        told = []
        for day, (count, delay_ms) in enumerate([(5, 30), (2, 30), (5, 9_000)]):
            store_markets(world.tables, markets(count, day=day, delay_ms=delay_ms))
            note = night(world.tables, day)
            assert (note.differences, f"differs 0, unchecked {count}" in note.summary) == ((), True)
            told.append(note.conventions)
        [new], [], [grown] = told
        assert new.startswith("OKX: in 5 markets")
        assert "up from" in grown
        span = {"start": FIRST_DAY.start_ns, "end": FIRST_DAY.end_ns, "unit": "ns"}
        assert [one.has_probable_convention for one in client.checks.verify(FIRST, **span)] == [True]
        inside = {"start": FIRST_DAY_NS + 62 * MINUTE, "end": FIRST_DAY_NS + 78 * MINUTE, "unit": "ns"}
        assert not client.ticks(FIRST, **inside, fetch=False).warning


def test_a_day_is_read_again_only_for_a_reason_and_its_files_only_at_its_turn(lake, monkeypatch):
    store_markets(lake, markets(1, delay_ms=30))
    trades, candles = markets(2)[SECOND]
    store_trades(lake, {SECOND: trades})
    assert len(night(lake).differences) == 1
    assert words(lake) == {FIRST: "differs", SECOND: "unchecked"}
    verified, checked = [], []
    after_each_market(monkeypatch, verified.append)
    verdict_of = damage.verdict_of
    monkeypatch.setattr(damage, "verdict_of", lambda *given: checked.append(given) or verdict_of(*given))
    compact_all(lake)
    assert [night(lake, day).differences for day in (1, 2, 90)] == [()] * 3
    assert (verified, checked) == ([], [])
    night(lake, 29)
    assert (verified, len(checked)) == ([], len(stored_paths(lake, "ticks")))
    store_candles(lake, {SECOND: candles})
    night(lake, 1)
    assert (verified, words(lake)[SECOND]) == ([SECOND], "agrees")


def test_a_recent_day_that_agrees_is_compared_with_candles_that_come_later(lake):
    trades, candles = markets(1)[FIRST]
    starts = sorted(candles)
    store_markets(lake, {FIRST: (trades, {at: candles[at] for at in starts[:15]})})
    assert "agrees 1" in night(lake).summary
    store_candles(lake, {FIRST: {at: candles[at] | {"volume": 9_999} for at in starts[15:]}})
    assert len(night(lake, 1).differences) == 1


def test_compaction_during_the_night_is_no_change(lake, monkeypatch):
    sound = markets(1)
    store_markets(lake, sound)
    files = set(stored_paths(lake, "ticks"))
    passes = []
    after_each_market(monkeypatch, lambda _: passes.append(compact_all(lake)))
    summary = night(lake).summary
    assert files != set(stored_paths(lake, "ticks"))
    assert (len(passes), f"{len(sound[FIRST][0])} rows" in summary, "agrees 1" in summary) == (1, True, True)


def test_a_market_that_fails_is_told_once_and_costs_only_itself(lake, monkeypatch):
    store_markets(lake, markets(2))
    with monkeypatch.context() as patch:
        after_each_market(patch, lambda ticker: 1 / (ticker != FIRST))
        [failure] = night(lake).failures
        assert (FIRST in failure, "ZeroDivisionError" in failure) == (True, True)
        assert words(lake) == {FIRST: "unchecked", SECOND: "agrees"}
        assert night(lake, 1).failures == ()
    night(lake, 1)
    assert words(lake)[FIRST] == "agrees"


_DEADLY_NIGHT = """
import pathlib, signal, sys
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.verify import days
from spark_jobs.verify import finished_days as night
_, catalog, warehouse, kills, ticker, *span = sys.argv
verify = days.verify_market
def deadly(tables, day, files, volume):
    if day.ticker == ticker and day.span.start_ns == int(span[0]):
        signal.raise_signal(signal.SIGKILL)
    return verify(tables, day, files, volume)
days.verify_market = deadly
tables = TableSettings(catalog, warehouse)
night.verify_finished_days(tables, Range(*map(int, span)), tell=print, kills_path=pathlib.Path(kills))
"""


def test_a_market_that_gets_the_process_killed_is_left_out_and_the_others_are_stored(lake, tmp_path):
    store_markets(lake, markets(3))
    kills = tmp_path / "kills.json"
    arguments = lake.catalog_uri, lake.warehouse, kills, FIRST, FIRST_DAY.start_ns, FIRST_DAY.end_ns
    for _ in range(2):
        done = subprocess.run([sys.executable, "-c", _DEADLY_NIGHT, *map(str, arguments)], check=False)
        assert done.returncode == -signal.SIGKILL
    assert list(words(lake).values()) == ["agrees", "agrees"]
    note = night(lake, kills_path=kills)
    assert ("killed twice" in note.failures[0], "agrees 2, differs 0, unchecked 1" in note.summary) == (True, True)
    store_markets(lake, markets(1, day=1))
    next_day = Range(FIRST_DAY.end_ns, FIRST_DAY.end_ns + DAY_NS)
    subprocess.run([sys.executable, "-c", _DEADLY_NIGHT, *map(str, (*arguments[:-1], next_day.end_ns))], check=False)
    assert words(lake, next_day) == {FIRST: "agrees"}
    night(lake, 1, kills_path=kills)
    assert words(lake)[FIRST] == "agrees"


def test_verdicts_by_the_rules_of_an_earlier_release_are_corrected(lake, monkeypatch):
    sound = markets(2)
    store_markets(lake, {FIRST: sound[FIRST]})
    store_trades(lake, {SECOND: sound[SECOND][0]})
    alarm = check_results.CheckResult(
        "candles", differences=(check_results.Difference(FIRST_DAY_NS, "volume", "1", "2"),)
    )
    earlier = {FIRST: alarm, SECOND: check_results.CheckResult("prices", (FIRST_DAY,))}
    with monkeypatch.context() as patch, closing(VerdictWriter(lake)) as writer:
        patch.setattr(VerifiedDay, "witnessed_share", 1)
        writer.store([VerifiedDay(one, "tick", FIRST_DAY, len(sound[one][0]), "", (earlier[one],)) for one in sound])
    assert words(lake) == {FIRST: "differs", SECOND: "agrees"}
    night(lake, 40)
    assert words(lake) == {FIRST: "agrees", SECOND: "unchecked"}
