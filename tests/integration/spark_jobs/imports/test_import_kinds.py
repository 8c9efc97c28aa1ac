"""Every data kind is compared, reported, undone and written on executors by the one importer."""

import gzip
import json
import sys
import time
from decimal import Decimal
from functools import partial

import pytest
from click.testing import CliRunner

from relay.cli import main
from relay.errors import SettingsError
from relay.files import staging
from relay.model.evidence import source_of
from relay.model.kinds.registry import BOOK, FUNDING, KINDS, MARK, QUOTE, TICK
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.tables.reader import open_tables
from relay_client.stored.tick_flows import read_completeness_and_rows
from spark_jobs.imports.cli import command
from spark_jobs.imports.job import ImportRequest, import_files
from spark_jobs.imports.runners import run_on_executors
from tests.integration.spark_jobs.imports.test_import_books import ALWAYS, BTC, PERPETUAL, ROWS, T0_US, Lake, delete
from tests.unit.relay.files import test_kinds as files
from tests.unit.relay.files.test_kinds import HOUR, TARDIS, T, table, tardis_quotes

MINUTES = table("time,open,high,low,close", lambda n: f"{T + 60_000 * n},10.1,12,10,11")
LEVELS = table(
    f"{TARDIS},is_snapshot,side,price,amount",
    lambda n: f"binance-futures,BTCUSDT,{(T + 500 * n) * 1_000},{(T + 500 * n) * 1_000 + 9},{n == 0},bid,{100 + n},1.5",
    300,
)
SAMPLES = {
    "book": ("book.csv", LEVELS),
    "quote": ("quotes.csv", tardis_quotes(range(300))),
    "derivative": ("states.csv", table("time,mark_price,funding_rate", lambda n: f"{T + n},100.5,-1.2345678e-19")),
    "liquidation": ("liquidations.csv", files.PLAIN_TRADES),
    "funding": ("rates.csv", files.FUNDING),
    "openinterest": ("oi.csv", table("time,open_interest", lambda n: f"{T + 300_000 * n},7.5")),
    "mark": ("BTC-1m-mark.csv", MINUTES),
    "index": ("BTC-1m-index.csv", MINUTES),
}


@pytest.fixture
def lake(tmp_path, monkeypatch):
    monkeypatch.setattr(staging, "CHUNK_ROWS", 100)
    return Lake(tmp_path)


def saved(lake, name, text):
    path = lake.folder / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def missing(lake, kind, first_ms, last_ms):
    span = Range(first_ms * 10**6, last_ms * 10**6 + 1)
    return read_completeness_and_rows(open_tables(lake.settings), kind, PERPETUAL, span, now_ns=time.time_ns())[
        0
    ].missing_ranges


def test_all_kinds_are_imported_at_once_name_their_files_and_are_undone(lake):
    assert SAMPLES.keys() == KINDS.keys() - {"tick", "gap"}
    paths = [saved(lake, *sample) for sample in SAMPLES.values()]
    first = lake.load(*paths, "--ticker", PERPETUAL)["reports"]
    again = lake.load(*paths, "--ticker", PERPETUAL)["reports"]
    assert [(one["added"], one["unchanged"]) for one in again] == [(0, one["added"]) for one in first]
    for name, (file, _) in SAMPLES.items():
        assert set(lake.rows(KINDS[name], PERPETUAL)["imported_from"].to_pylist()) == {file}
        spans = open_tables(lake.settings).read_spans_of(KINDS[name], [PERPETUAL], within=ALWAYS)
        assert list(map(source_of, spans.to_pylist())) == [f"file:{file}"]
    assert delete(lake, command, "--undo", *paths).exit_code == 0
    for name in SAMPLES:
        assert not len(lake.rows(KINDS[name], PERPETUAL))
        assert not len(open_tables(lake.settings).read_spans_of(KINDS[name], [PERPETUAL], within=ALWAYS))


def test_one_refused_kind_leaves_the_others_unstored(lake):
    quotes = saved(lake, "quotes.csv", tardis_quotes(range(3)))
    lake.load(quotes, "--ticker", PERPETUAL)
    quotes.write_text(tardis_quotes(range(3)).replace("1.25", "7"))
    before = set(lake.folder.rglob("*.parquet"))
    with pytest.raises(SettingsError, match="--replace"):
        lake.load(saved(lake, *SAMPLES["funding"]), quotes, "--ticker", PERPETUAL)
    assert set(lake.folder.rglob("*.parquet")) == before


def test_a_replacement_in_one_chunk_keeps_the_run_whole(lake):
    path = saved(lake, *SAMPLES["quote"])
    lake.load(path, "--ticker", PERPETUAL)
    lines = path.read_text().splitlines(keepends=True)
    lines[150] = lines[150].replace("1.25", "7")
    path.write_text("".join(lines))
    assert lake.load(path, "--ticker", PERPETUAL, "--replace")["series"][0]["outcome"] == "replaced"
    assert (
        lake.rows(QUOTE, PERPETUAL)["ask_amount"].to_pylist() == [Decimal("1.25")] * 149 + [7] + [Decimal("1.25")] * 150
    )
    assert missing(lake, QUOTE, T, T + 299_000) == ()


@pytest.mark.spark
def test_executors_write_the_same_rows(lake, spark):
    paths = [saved(lake, *SAMPLES[name]) for name in ("book", "funding")]
    request = ImportRequest(paths, parse_ticker(PERPETUAL))
    outcome = import_files(request, lake.settings, lambda _: partial(run_on_executors, spark[0]))
    again = lake.load(*paths, "--ticker", PERPETUAL)["reports"]
    assert [(one["added"], one["unchanged"]) for one in again] == [(0, one.counts["added"]) for one in outcome.reports]


def test_settlements_of_two_sources_are_matched_although_their_milliseconds_differ(lake):
    lake.load(saved(lake, "archive.csv", files.FUNDING), "--ticker", PERPETUAL)
    assert missing(lake, FUNDING, T, T + 24 * HOUR) == ()
    plain = saved(lake, "plain.csv", table("time,funding_rate", lambda n: f"{T + 8 * n * HOUR},0.000{1 + (n == 2)}", 6))
    report = lake.load(plain, "--ticker", PERPETUAL)
    assert (report["added"], report["unchanged"], report["differing"]) == (2, 3, 1)
    assert missing(lake, FUNDING, T, T + 40 * HOUR)
    assert lake.load(plain, "--ticker", PERPETUAL, "--replace", "--complete")["replaced"] == 1
    assert [str(rate)[:6] for rate in lake.rows(FUNDING, PERPETUAL)["rate_text"].to_pylist()].count("0.0002") == 1
    assert (len(lake.rows(FUNDING, PERPETUAL)), missing(lake, FUNDING, T, T + 40 * HOUR)) == (6, ())


def test_rows_that_contradict_each_other_are_refused_or_left_uncovered(lake):
    path = saved(lake, "BTC-mark.csv", MINUTES + f"{T},10.1,12,10,11\n{T + 60_000},10.2,12,10,11\n")
    with pytest.raises(SettingsError, match="twice with other values"):
        lake.load(path, "--ticker", PERPETUAL)
    report = lake.load(path, "--ticker", PERPETUAL, "--skip-bad-rows")
    assert (report["added"], report["skipped"]) == (3, {"duplicate rows": 1, "bad rows": 2})
    assert missing(lake, MARK, T + 60_000, T + 60_000)
    assert not missing(lake, MARK, T + 120_000, T + 239_999)


def test_mark_candles_never_become_bars_and_a_shared_name_is_undone_by_kind(lake):
    mark = saved(lake, "markPriceKlines/BTCUSDT-1h.csv", files.COMPUTED)
    lake.load(mark, "--ticker", PERPETUAL)
    tables = open_tables(lake.settings)
    assert not len(tables.read_bars(PERPETUAL, 3_600, within=ALWAYS))
    assert lake.rows(MARK, PERPETUAL)["period_seconds"].to_pylist() == [3_600] * 4
    assert lake.load(saved(lake, "klines/BTCUSDT-1h.csv", files.TRADED), "--ticker", PERPETUAL)["added"] == 4
    with pytest.raises(SettingsError, match="Choose the rows by their source"):
        delete(lake, command, "--undo", "gone/BTCUSDT-1h.csv")
    delete(lake, command, "--undo", "gone/BTCUSDT-1h.csv", "--kind", "mark")
    assert (len(lake.rows(MARK, PERPETUAL)), len(tables.read_bars(PERPETUAL, 3_600, within=ALWAYS))) == (0, 4)


def test_trades_with_the_amount_zero_are_counted_and_their_time_is_not_proved(lake):
    header = "agg_trade_id,price,quantity,first_trade_id,last_trade_id,transact_time,is_buyer_maker"
    text = table(header, lambda n: f"{500 + n},1868.42,{'0.0' if n == 2 else '0.25'},{n},{n},{T + 1_000 * n},false", 5)
    report = lake.load(saved(lake, "a.csv", text), "--ticker", PERPETUAL)
    assert (report["added"], report["skipped"]) == (4, {"trades with the amount 0": 1})
    assert missing(lake, TICK, T, T + 4_000) == (Range((T + 1_000) * 10**6, (T + 3_000) * 10**6 + 1),)


@pytest.mark.parametrize("bad", [(2, 3, "false,bid,x,1"), (2, 3, "false,bid")])
def test_a_skipped_level_ends_the_book_until_the_next_snapshot(lake, bad):
    report = lake.increments([*ROWS[:4], (2, 3, "false,bid,12,1"), bad, *ROWS[5:]], "--skip-bad-rows")
    assert report["skipped"] == {"bad rows": 1}
    assert lake.bids(1, 3, 5, 8.5) == [[10], None, None, [7.5]]


def test_a_book_without_times_of_receipt_gets_none_and_ends_at_a_missing_update(lake):
    changes = [f"BTCUSDT,{T + 1_000 * n},0,{770 + 10 * n},b,set,{100 + n},1,{760 + 10 * n}\n" for n in (1, 2, 4)]
    report = lake.load(saved(lake, "a.csv", files.DEPTH + "".join(changes)), "--ticker", PERPETUAL)
    rows = lake.rows(BOOK, PERPETUAL)
    assert (set(rows["received_ns"].to_pylist()), rows["kind"].to_pylist().count("DELTA")) == ({0}, 2)
    assert "missing update" in json.dumps(report["counts"])


def test_an_option_without_effect_is_refused_unless_the_last_release_ignored_it(lake):
    with pytest.raises(SettingsError, match="apply to these files of funding settlements, got --buy"):
        lake.load(saved(lake, *SAMPLES["funding"]), "--ticker", PERPETUAL, "--buy", "2")
    assert not len(lake.rows(FUNDING, PERPETUAL))
    for text in (tardis_quotes([0]), files.PLAIN_TRADES):
        warning, *_ = lake.load(saved(lake, "a.csv", text), "--ticker", PERPETUAL, "--period", "1m")["warnings"]
        assert warning.startswith("ignored --period")


def capture():
    def line(channel, data):
        return f"{T0_US // 10**6 + 9}: " + json.dumps({"channel": channel, "data": data}, separators=(",", ":"))

    lines = [f"wss://api.hyperliquid.xyz/ws <-> {T0_US // 10**6}"]
    for coin in ("BTC", "ETH"):
        head = {"coin": coin, "time": T0_US // 1_000}
        levels = [[{"px": "5", "sz": "1", "n": 1}], [{"px": "99", "sz": "1", "n": 1}]]
        lines.append(line("l2Book", head | {"levels": levels}))
        lines.append(line("trades", [head | {"side": "B", "px": "6", "sz": "2", "hash": "0x1", "tid": 77}]))
    return "\n".join(lines)


def test_a_capture_is_read_as_plain_text_too_and_is_undone_whole(lake):
    plain = saved(lake, "HYPERLIQUID.ws.1.0", capture())
    packed = lake.folder / "capture.gz"
    packed.write_bytes(gzip.compress(plain.read_bytes()))
    assert lake.load(plain, "--dry-run")["series"] == lake.load(packed, "--dry-run")["series"]
    tickers = {one["ticker"] for one in lake.load(plain)["series"]}
    assert [len(lake.rows(TICK, ticker)) for ticker in tickers] == [1, 1]
    assert all("77" in lake.rows(TICK, ticker)["exchange_trade_id"][0].as_py() for ticker in tickers)
    delete(lake, command, "--undo", plain)
    assert not any(len(lake.rows(kind, ticker)) for kind in (TICK, BOOK, QUOTE) for ticker in tickers)


def test_a_files_control_codes_do_not_reach_the_terminal(lake, monkeypatch, capsys):
    odd = saved(lake, "\x1b]0;title\x07\u202e.csv", tardis_quotes([0]).replace("BTCUSDT", "\x1b]0;title\x07ETHUSDT"))
    monkeypatch.setattr(sys, "argv", ["relay", "import", str(odd), "--ticker", PERPETUAL, "--dry-run"])
    with pytest.raises(SystemExit):
        main()
    odd.write_text(files.PLAIN_TRADES)
    said = capsys.readouterr().err + CliRunner().invoke(command, [str(odd), "--ticker", BTC, "--dry-run"]).output
    assert said.count(r"\x1b]0;title\x07\u202e.csv") == 2
    assert all(one.isprintable() or one == "\n" for one in said)
