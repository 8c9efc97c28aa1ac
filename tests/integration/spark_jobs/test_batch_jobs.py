"""``relay job rebuild-bars`` and ``relay job audit`` on real tables, in the shared Spark session."""

from __future__ import annotations

import json
import random
import time
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from unittest.mock import Mock

import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
import tomlkit
from click.testing import CliRunner

from relay.errors import RetryableError, SettingsError, StorageError
from relay.eventlog import HISTORY_TOPIC, TICK_TOPIC
from relay.model.periods import align_down_ns
from relay.model.ranges import Range
from relay.protocol.v1 import market_pb2
from relay.tables.assets.frames import market_rows
from relay.tables.assets.plan import AssetReads, plan_asset
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.sampling import sample_asset
from relay.tables.assets.totals import all_total_rows
from relay.tables.reader import open_tables
from relay.tables.rows.minute_versions import week_of
from spark_jobs.bars.messages import message_of_bar
from spark_jobs.bars.stored_bar import bar_of_ticks, build_gap_timeline
from spark_jobs.batch.audit import VERDICTS
from spark_jobs.batch.command import BatchOptions, run_batch_job
from spark_jobs.cli import command
from spark_jobs.lake import open_lake
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.runtime.checkpoints import lock_checkpoints
from tests.support.feeds.fills import published_markets, store_markets
from tests.support.feeds.sharded_feeds import FeedLog
from tests.support.servers.spark import session_on
from tests.support.stored.assets import HOUR, MEMBERS, NAMESAKE, at, store_venues
from tests.support.stored.batches import BASE_NS, BTC, MINUTE_NS, batch, record
from tests.support.stored.research import START_NS, expected_bars, made_up_market, mid, quote_of, store
from tests.support.stored.stored_files import flip, stored_paths
from tests.support.stored.stream_jobs import DrivenJob

pytestmark = [pytest.mark.spark, pytest.mark.timeout(600)]
S = 10**9


class Lake(FeedLog):
    """Tables that the stream jobs fill from an in-memory log."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, random.Random(3), tick_bars_wait_seconds=0)
        self.folder, self.number = folder, 0
        (folder / "run").mkdir()
        (folder / "run" / "relay.toml").write_text(tomlkit.dumps({"job": self.settings.model_dump(exclude_unset=True)}))

    def put(self, message, topic: str = TICK_TOPIC) -> None:
        self.log.append(topic, key=BTC.encode(), value=record(message))

    def trade(self, time_ns: int, price: int, amount: int, **more) -> None:
        self.number += 1
        self.put(
            market_pb2.Tick(
                ticker=BTC, trade_id=str(self.number), timestamp=time_ns, price=price, amount=amount, **more
            )
        )

    def gap(self, state: str, number: int, from_ns: int, to_ns: int) -> None:
        ids = {"from_trade_id": str(number), "to_trade_id": str(number)}
        self.put(market_pb2.Gap(ticker=BTC, state=state, from_time=from_ns, to_time=to_ns, **ids))

    def commit(self) -> None:
        for name in ("ticks", "history"):
            DrivenJob(lambda name=name: STREAMING_JOBS[name](self.context())).turn()

    def run(self, *arguments: str):
        return CliRunner().invoke(command, [*arguments, "--data", str(self.folder)], catch_exceptions=False)


@pytest.fixture
def lake(spark, tmp_path, monkeypatch) -> Lake:
    lake = Lake(tmp_path)
    lake.session = session_on(spark, lake.settings.tables())
    monkeypatch.setattr(lake.session, "stop", lambda: None)
    monkeypatch.setattr("spark_jobs.batch.command.open_session", lambda *_, **__: lake.session)
    monkeypatch.setattr("spark_jobs.batch.command.KafkaEventLog", lambda *_, **__: lake.log)
    monkeypatch.setattr("relay.observability.configure_logging", lambda **_: None)
    return lake


def test_rebuilt_bars_are_exact_and_are_stored_as_revisions(lake: Lake, tmp_path: Path, monkeypatch, capsys):
    starts, rng = [align_down_ns(BASE_NS, 7) + bucket * 7 * S for bucket in range(9)], lake.rng
    lake.gap("UNFILLABLE", 900, starts[0] - S, starts[0] + 1)
    for _ in range(200):
        quote = rng.choice([{}, {"quote_amount": rng.randint(1, 10**12), "quote_decimals": 18}])
        scales = {"price_decimals": rng.choice([2, 8]), "amount_decimals": 9, "taker_buy": rng.random() < 0.5}
        lake.trade(starts[0] + rng.randrange(21) * S, rng.randint(1, 9), rng.randint(1, 10**12), **quote, **scales)
    lake.trade(starts[3], 1234, 15, price_decimals=8, amount_decimals=1)
    lake.trade(starts[4], 3, 7, price_decimals=18, amount_decimals=18)  # a quote volume of 36 decimals
    for _ in range(12):
        lake.trade(starts[5], 1, 1, quote_amount=9 * 10**18, quote_decimals=0)  # the quote volume overflows
    lake.trade(starts[5], 2, 1)
    for _ in range(12):
        lake.trade(starts[6], 1, 9 * 10**18)  # the volume overflows
    lake.gap("OPEN", 950, starts[7], starts[7] + 1)
    for start in starts[6:]:
        lake.trade(start, 2, 1)
    lake.commit()
    rebuild, skipped = ("rebuild-bars", "--period", "7s", "--store"), {"overflow": 1, "open gap": 1, "unfinished": 1}
    with closing(lock_checkpoints(str(tmp_path), job="bars")), pytest.raises(SettingsError, match="bars job stopped"):
        lake.run(*rebuild)

    with monkeypatch.context() as patch:
        patch.setattr("spark_jobs.batch.command._STORE_TIMEOUT_S", 0)
        options = BatchOptions(period="7s", store=True, as_json=True, output=str(tmp_path / "out"))
        capsys.readouterr()
        with pytest.raises(RetryableError, match="the bars are in the log, but the history job has stored none"):
            run_batch_job("rebuild-bars", lake.settings, options)
    printed = capsys.readouterr()
    assert json.loads(printed.out) == {"bars": [{"ticker": BTC, "new": 6, "changed": 0, "equal": 0, **skipped}]}
    assert "Wrote 6 bars to" in printed.err
    tables = open_tables(lake.settings.tables())
    gaps, ticks = (
        build_gap_timeline(tables.read_gaps(BTC)),
        {s: tables.read_ticks(BTC, within=Range(s, s + 7 * S)) for s in starts[:6]},
    )
    expected = [bar_of_ticks(rows, gaps, ticker=BTC, period_seconds=7, start_ns=start) for start, rows in ticks.items()]
    assert list(lake.published(HISTORY_TOPIC)) == list(map(message_of_bar, expected))
    assert pq.read_table(tmp_path / "out")["quote_volume"].to_pylist()[3:] == [Decimal("0.00001851"), None, None]
    with pytest.raises(RetryableError, match="has not stored all"):
        lake.run(*rebuild)

    lake.trade(starts[3], 5, 1)
    lake.commit()
    # The history job takes its turn while the command waits.
    monkeypatch.setattr("spark_jobs.batch.rebuild.time", Mock(wraps=time, sleep=lambda _: lake.commit()))
    done = lake.run(*rebuild, "--json", "--ticker", BTC, "--ticker", "TYPO/USDT.BINANCE")
    assert json.loads(done.stdout) == {"bars": [{"ticker": BTC, "new": 0, "changed": 1, "equal": 5, **skipped}]}
    assert "No finished bars of TYPO/USDT.BINANCE in" in done.stderr
    assert "Stored 1 bar." in done.stderr
    assert tables.read_bars(BTC, 7, within=Range(0, starts[-1]))["revision"].to_pylist() == [0, 0, 0, 1, 0, 0]


def test_the_audit_gives_each_bar_its_verdict(lake: Lake):
    fetched = batch(range(5))
    for candle in fetched.rows:
        candle.open = candle.high = candle.low = candle.close = 500
        candle.price_decimals, candle.volume = 2, "3"
    del fetched.rows[4]
    fetched.total_rows = 4
    lake.put(fetched, HISTORY_TOPIC)
    lake.gap("FILLED", 800, BASE_NS - S, BASE_NS - 1)
    lake.gap("UNFILLABLE", 900, BASE_NS + 3 * MINUTE_NS, BASE_NS + 3 * MINUTE_NS + S)
    for minute in (0, 1, 4, 5, 6):
        lake.trade(BASE_NS + minute * MINUTE_NS, 5, 3 * 10**18 + (minute == 1), amount_decimals=18)
    lake.commit()
    done = lake.run("audit", "--json")
    report = json.loads(done.stdout)
    [day] = report["days"]
    assert [day[name] for name in ("equal", "different", "no_ticks", "in_gap", "no_candle", "not_fetched")] == [1] * 6
    assert [gap["state"] for gap in report["gaps"]] == ["UNFILLABLE"]
    different, *others = report["disagreements"]
    assert (different["ticks"]["volume"], different["candle"]["volume"]) == ("3.000000000000000001", "3")
    assert ([one["verdict"] for one in others], done.exit_code) == (["no_ticks", "no_candle"], 1)

    verdicts = open_lake(lake.folder, spark=lake.session).audit(BTC).select("verdict", "day", "candle.open").collect()
    assert sorted(row.verdict for row in verdicts) == sorted(VERDICTS)
    assert {(row.day, row.open) for row in verdicts} == {(day["day"], 5.0), (day["day"], None)}


def test_the_audit_allows_for_the_conventions_of_each_exchange(lake: Lake):
    markets = published_markets(BASE_NS)
    store_markets(lake.settings.tables(), markets)
    report = json.loads(lake.run("audit", "--json").stdout)
    assert {one["ticker"] for one in report["disagreements"]} == {one for one in markets if "WRONG" in one}


def test_executors_verify_each_day_and_the_verdicts_are_stored(lake: Lake):
    market = made_up_market(BTC, 1)
    store(lake.settings.tables(), [market], files=1)
    flip(min(stored_paths(lake.settings.tables(), "quotes")))
    done = lake.run("verify", "--ticker", "BTC/*", "--store", "--json")
    days = json.loads(done.stdout)
    found = {(one["kind"], said["witness"]) for one in days for said in one["witnesses"] if said["differences"]}
    # This market's feed has left out trades without reporting a gap.
    assert (done.exit_code, found) == (1, {("quote", "files"), ("tick", "counts")})
    assert sum(one["rows"] for one in days if one["kind"] == "tick") == len(market.stored_trades)
    stored = open_tables(lake.settings.tables()).read_verdicts("*", within=Range(0, 2**62))
    assert sorted(stored["verdict"].to_pylist()) == sorted(one["verdict"] for one in days)


def test_executors_compare_an_asset_in_parts_as_one_call_does(lake: Lake, tmp_path: Path, monkeypatch):
    monkeypatch.setattr("spark_jobs.batch.assets._SHARD_ROWS_MAX", 9 * 18)
    store_venues(lake.settings.tables())
    span = ("--start", HOUR["start"], "--end", HOUR["end"])
    done = lake.run("across", "--asset", "pepe", "--depth-bps", "10", *span, "--output", str(tmp_path / "out"))
    assert done.stderr.count(f"{NAMESAKE.ticker} is left out") == 1
    tables = open_tables(lake.settings.tables())
    plan = plan_asset(tables, AssetQuery.of("PEPE", depth_bps=10), Range(at(2), at(60)))
    grid = sample_asset(AssetReads(tables), plan, range(at(2), at(60), 60 * S))
    assert len(list((tmp_path / "out" / "samples").iterdir())) == 4
    assert pq.read_table(tmp_path / "out" / "samples").to_pylist() == market_rows(grid).to_pylist()
    assert pq.read_table(tmp_path / "out" / "totals").to_pylist() == all_total_rows(grid).to_pylist()


def test_executors_make_the_summaries_that_reads_then_use(lake: Lake):
    store_venues(lake.settings.tables(), MEMBERS[:2])
    assert [json.loads(lake.run("summarize", "--json").stdout)["market_days"] for _ in range(2)] == [4, 0]
    tickers = [venue.ticker for venue in MEMBERS[:2]]
    hours = open_tables(lake.settings.tables()).read_minutes(tickers, 3_600, within=week_of(at(0)))
    assert len(hours) == 4 * 24


def test_executors_join_quotes_and_make_bars_as_the_sdk_does(lake: Lake, tmp_path: Path):
    markets = [made_up_market(f"M{seed}/USDT.BINANCE", seed, has_quote_times=seed < 1) for seed in range(2)]
    store(lake.settings.tables(), [*markets, made_up_market("LEFT/OUT.BINANCE", 2)])
    selection = ("--ticker", "M*/USDT", "--ticker", BTC, "--start", "2023-11-14T23:59:45Z", "--json", "--output")
    start_ns = START_NS + 5 * S
    joined = lake.run("join-quotes", "--markout", "1s", "--markout", "-1m", *selection, str(tmp_path / "joined"))
    made = lake.run("trade-bars", "--by", "amount", "--size", "20.5", *selection, str(tmp_path / "bars"))
    assert f"No trade of {BTC} is stored" in joined.stderr
    assert len(list((tmp_path / "joined").glob("*.parquet"))) == 2 * len(markets)
    assert (tmp_path / "bars" / "_SUCCESS").exists()

    assert sum(one["without_quote"] for one in json.loads(joined.stdout)["trades"]) > 0
    counts = zip(markets, json.loads(joined.stdout)["trades"], json.loads(made.stdout)["bars"], strict=True)
    for market, trade_counts, bar_counts in counts:
        trades = [trade for trade in market.stored_trades if trade["time_ns"] >= start_ns]
        own = pc.field("ticker") == market.ticker
        rows = pq.read_table(tmp_path / "joined", filters=own).sort_by("trade_number").to_pydict()
        assert rows["ask_amount"] == [quote_of(market, trade)[0].get("ask_amount") for trade in trades]
        for name, offset_ns in (("mid_1s", S), ("mid_-1m", -60 * S)):
            assert rows[name] == [mid(quote_of(market, trade, offset_ns)[0]) for trade in trades]
        without = rows["quote_clock"].count(None)
        assert trade_counts == {"ticker": market.ticker, "trades": len(trades), "without_quote": without}

        expected = expected_bars(trades, lambda trade: trade["amount"], Decimal("20.5"))
        bars = pq.read_table(tmp_path / "bars", filters=own).to_pylist()
        assert [(bar["last_trade_id"], bar["volume"], bar["closed_by"]) for bar in bars] == [
            (some[-1]["trade_number"], sum(trade["amount"] for trade in some), reason) for some, reason in expected
        ]
        assert bar_counts["ended_by_hole"] == [reason for _, reason in expected].count("hole") > 0


def test_a_failure_in_spark_is_reported_in_one_line(lake: Lake):
    lake.trade(BASE_NS, 1, 1)
    lake.commit()
    with pytest.raises(StorageError, match=r'^rebuild-bars failed in Spark: .*scheme "nope"$'):
        lake.run("rebuild-bars", "--output", "nope:///bars")


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["--period", "soon"], "period"),
        (["--ticker", "x' OR 1=1"], "ticker"),
        (["--start", "yesterday"], "expected --start like"),
        (["--start", "2024-02-01", "--end", "2024-01-01"], "before --end"),
        (["--start", "2204-02-01"], "within 1970 to 2099, got 2204-02-01 and no end"),
        (["--period", "1w", "--start", "2024-03-01", "--end", "2024-03-03"], "no 1w bar starts .* at 2024-03-04"),
        (["--output", "."], "exists"),
        (["--output", f"{__file__}/bars"], "cannot create"),
        ([], "no table market.ticks"),
    ],
)
def test_wrong_options_are_refused_with_the_reason(lake: Lake, arguments, reason):
    with pytest.raises(SettingsError, match=reason):
        lake.run("rebuild-bars", *arguments)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["join-quotes", "--markout", "soon"], "100ms, 1s"),
        (["join-quotes", "--ticker", "b*'"], "expected a pattern"),
        (["join-quotes", "--mid-of", BTC], "expected --markout"),
        (["join-quotes", "--markout", "1s", "--mid-of", "b*"], "--mid-of: "),
        (["join-quotes"], "no table market.ticks"),
        (["trade-bars", "--by", "value"], "expected --by and --size"),
        (["trade-bars", "--by", "count", "--size", "1.5"], "--size: expected a whole number"),
    ],
)
def test_wrong_options_of_the_jobs_on_trades_are_refused_with_the_reason(lake: Lake, arguments, reason):
    with pytest.raises(SettingsError, match=reason):
        lake.run(*arguments)
