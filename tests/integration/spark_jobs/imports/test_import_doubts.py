"""An import asks before it stores numbers that seem to be of another market or unit."""

import json
from decimal import Decimal

import pytest

from relay.errors import SettingsError
from relay.model.kinds.registry import FUNDING, QUOTE, TICK
from relay.model.tickers import parse_ticker
from relay.protocol.v1.market_pb2 import Market
from relay.tables.reader import LocalTableReader
from spark_jobs.imports.job import ImportRequest, import_files
from tests.integration.spark_jobs.imports.test_import_books import BTC, PERPETUAL, Lake
from tests.integration.spark_jobs.imports.test_import_contracts import values
from tests.support.stored.research import store_listings

START = 1_704_326_400
"""Midnight of Thursday, 4 January 2024."""
FILES = {
    "trades": ("price,amount", "{0},0.25"),
    "bars": ("open,high,low,close,volume", "{0},{0},{0},{0},1"),
    "quotes": ("bid_price,bid_amount,ask_price,ask_amount", "{0},1,{0}1,1"),
    "books": ("bids[0].price,bids[0].amount,asks[0].price,asks[0].amount", "{0},1,{0}1,1"),
}


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def written(lake, header, rows, *, start=START, step=1):
    path = lake.folder / f"{start}.csv"
    path.write_text(f"time,{header}\n" + "".join(f"{start + at * step},{row}\n" for at, row in enumerate(rows)))
    return path


def priced(lake, kind, price, start=START):
    header, row = FILES[kind]
    return written(lake, header, [row.format(price)] * 12, start=start)


def list_as(monkeypatch, **facts):
    monkeypatch.setattr(LocalTableReader, "market_changes", lambda _, ticker: [Market(market_id=ticker, **facts)])


@pytest.mark.parametrize(
    ("stored", "new"), [("trades", "bars"), ("bars", "quotes"), ("quotes", "books"), ("books", "trades")]
)
def test_prices_far_from_the_stored_ones_are_refused(lake, stored, new):
    lake.load(priced(lake, stored, "42000.5"), "--ticker", BTC)
    with pytest.raises(SettingsError, match=r"near 42000\.5.*found 2200\.5.*--ticker.*--accept-doubts"):
        lake.load(priced(lake, new, "2200.5", START + 600), "--ticker", BTC)
    lake.load(priced(lake, new, "39000.5", START + 600), "--ticker", BTC)


def test_a_crash_is_judged_by_the_bar_that_contains_it(lake):
    days = ["17,19,0.7,1,5", "1,1.2,0.0003,0.0004,5", "0.0004,0.0004,0.00001,0.00005,5"]
    lake.load(written(lake, FILES["bars"][0], days, step=86_400), "--ticker", BTC)
    lake.load(priced(lake, "trades", "0.02", START + 38 * 3_600), "--ticker", BTC)
    assert len(lake.rows(TICK, BTC)) == 12


def test_one_stored_day_or_most_rows_are_enough_for_a_doubt(lake):
    lake.load(priced(lake, "trades", "100"), "--ticker", BTC)
    month = written(lake, "price,amount", ["100000,1"] * 720, start=START - 7 * 86_400, step=3_600)
    mostly = written(lake, "price,amount", ["100,1"] + ["100000,1"] * 20, start=START + 60)
    for path in (month, mostly):
        with pytest.raises(SettingsError, match="another market"):
            lake.load(path, "--ticker", BTC)


def test_the_calm_rates_of_a_file_tell_its_unit(lake):
    with pytest.raises(SettingsError, match="--rate-unit"):
        lake.load(written(lake, "funding_rate", ["0.005"] * 20, step=14_400), "--ticker", PERPETUAL)
    lake.load(written(lake, "funding_rate", ["-0.005"] * 20, step=3_600), "--ticker", PERPETUAL, "--dry-run")
    lake.load(written(lake, "funding_rate", ["0.0001"] * 5 + ["-0.02"] * 15, step=28_800), "--ticker", PERPETUAL)
    assert len(lake.rows(FUNDING, PERPETUAL)) == 20


def test_a_dry_run_and_a_fill_ask_too_and_the_option_settles_it(lake):
    lake.load(priced(lake, "bars", "42000"), "--ticker", BTC)
    other = priced(lake, "trades", "2200", START + 600)
    for option in ("--dry-run", "--fill"):
        with pytest.raises(SettingsError, match="another market"):
            lake.load(other, "--ticker", BTC, option)
    assert not len(lake.rows(TICK, BTC))
    lake.load(other, "--ticker", BTC, "--accept-doubts")
    assert len(lake.rows(TICK, BTC)) == 12


@pytest.mark.parametrize(
    ("step", "found"), [("price_increment", r"100\.5; check --ticker"), ("amount_increment", r"0\.25.*--volume-unit")]
)
def test_numbers_off_the_markets_steps_are_refused_only_where_those_are_known(lake, step, found):
    store_listings(lake.settings, [(at * 10**9, {BTC: {step: "1"}}) for at in (START, START + 60)])
    with pytest.raises(SettingsError, match=f"steps of 1.*{found}"):
        lake.load(priced(lake, "trades", "100.5"), "--ticker", BTC)
    for start in (START - 600, START + 600):
        unlisted = ImportRequest([priced(lake, "trades", "100.5", start)], parse_ticker(BTC))
        [warning] = import_files(unlisted, lake.settings).warnings
        assert "finer then" in warning


@pytest.mark.parametrize(("kind", "price"), [("trades", "100000.5"), ("quotes", "0.1")])
def test_the_files_of_one_import_are_compared_with_each_other(lake, kind, price):
    first = priced(lake, "trades", "100")
    with pytest.raises(SettingsError, match=f"near 100, as .*{first.name} has.*found {price}.*--accept-doubts"):
        lake.load(priced(lake, kind, price, START + 600), first, "--ticker", BTC)
    lake.load(priced(lake, kind, price, START + 30 * 86_400), first, "--ticker", BTC)


def test_a_crash_that_goes_on_in_the_next_file_raises_no_doubt(lake):
    rows = [f"{2**power},1" for power in range(24, 0, -1)]
    paths = [written(lake, "price,amount", rows[at : at + 12], start=START + at) for at in (0, 12)]
    assert not import_files(ImportRequest(paths, parse_ticker(BTC)), None).warnings


def test_krakens_relative_rate_is_taken_and_its_dollars_are_doubted(lake):
    ticker = "BTC/USD:USD.KRAKEN"
    rates = [{"timestamp": START + at * 3_600, "fundingRate": 0.9, "relativeFundingRate": 1.2e-5} for at in range(3)]
    path = lake.folder / "PF_XBTUSD.json"
    path.write_text(json.dumps({"result": "success", "rates": rates}))
    with pytest.raises(SettingsError, match=r"found 90\.00%.*--rate-unit"):
        lake.load(path, "--ticker", ticker, "--columns", "rate=fundingRate")
    lake.load(path, "--ticker", ticker)
    assert set(values(lake, FUNDING, ticker, "rate")) == {(Decimal("0.000012"),)}


@pytest.mark.parametrize(("unit", "rate"), [("percent", "0.0001"), ("fraction", "0.01")])
def test_percentages_without_their_sign_need_a_unit(lake, unit, rate):
    path = written(lake, "funding_rate", ["0.01", "0.003", "-0.002"] * 4, step=28_800)
    with pytest.raises(SettingsError, match=r"1\.00% is usual; pass --rate-unit"):
        lake.load(path, "--ticker", PERPETUAL)
    lake.load(path, "--ticker", PERPETUAL, "--rate-unit", unit)
    assert values(lake, FUNDING, PERPETUAL, "rate")[0] == (Decimal(rate),)


def test_the_interval_in_a_download_from_binances_website_is_read(lake):
    path = written(lake, "Contracts,Funding Interval,Funding Rate", ["BTCUSDT Perpetual,8h,0.01%"] * 3, step=28_800)
    [report] = import_files(ImportRequest([path], parse_ticker(PERPETUAL)), lake.settings).reports
    assert not report.is_unproved
    assert set(values(lake, FUNDING, PERPETUAL, "interval_seconds")) == {(28_800,)}


@pytest.mark.parametrize(
    ("name", "took", "rested", "options"),
    [
        ("crossed", "true", "false", ()),
        ("role", "TAKER", "MAKER", ("--columns", "is_taker=role")),
        ("maker", "false", "true", ("--columns", "is_maker=maker")),
    ],
)
def test_the_side_of_a_user_who_did_not_take_is_turned(lake, name, took, rested, options):
    rows = [f"{side},100,1,{flag}" for flag in (took, rested) for side in "BA"]
    lake.load(written(lake, f"side,px,sz,{name}", rows), "--ticker", BTC, "--buy", "B", *options)
    assert lake.rows(TICK, BTC)["taker_buy"].to_pylist() == [True, False, False, True]


@pytest.mark.parametrize(
    ("name", "neutral", "telling", "options"),
    [
        ("takerOrMaker", "taker", "maker", ("--columns", "is_taker=none")),
        ("is_maker", "false", "true", ("--columns", "is_maker=none")),
        ("contract_size", "1.0", "0.01", ("--volume-unit", "0.01BTC")),
        ("unit", "BTC", "USDT", ("--volume-unit", "quote")),
        ("tz", "UTC", "Asia/Tokyo", ("--timezone", "Asia/Tokyo")),
        ("cancelled", "false", "true", ("--accept-doubts",)),
    ],
)
def test_a_column_that_changes_the_meaning_of_others_is_asked_about(lake, name, neutral, telling, options):
    header = f"side,price,amount,{name}"
    lake.load(written(lake, header, [f"buy,100,1,{neutral}"]), "--ticker", BTC, "--dry-run")
    path = written(lake, header, [f"buy,100,1,{neutral}", f"buy,100,1,{telling}"])
    with pytest.raises(SettingsError, match=f"found '{name}' with '{telling}'.*{options[0]}"):
        lake.load(path, "--ticker", BTC)
    lake.load(path, "--ticker", BTC, "--dry-run", *options)


def test_the_base_asset_is_another_unit_where_amounts_are_contracts(lake):
    path = written(lake, "price,amount,unit", ["100,1,BTC"])
    with pytest.raises(SettingsError, match="found 'unit' with 'BTC'"):
        lake.load(path, "--ticker", "BTC/USD:BTC.BYBIT")


def test_weeks_that_begin_on_another_day_are_refused_by_that_day(lake):
    path = written(lake, FILES["bars"][0], ["1,1,1,1,1"] * 3, step=7 * 86_400)
    with pytest.raises(SettingsError, match="begin on a Thursday") as refusal:
        lake.load(path, "--ticker", BTC)
    assert "--timezone" not in str(refusal.value)


def test_the_user_can_state_that_a_quotes_only_time_is_the_exchanges(lake):
    lake.load(priced(lake, "quotes", "100.5"), "--ticker", BTC, "--columns", "received=none")
    assert set(values(lake, QUOTE, BTC, "received_ns")) == {(0,)}


def test_prices_that_move_after_the_markets_end_are_refused(lake, monkeypatch):
    list_as(monkeypatch, delisted_at=(START - 86_400) * 10**9)
    with pytest.raises(SettingsError, match=r"ended at 2024-01-03.*--ticker"):
        lake.load(written(lake, "price,amount", ["100,1", "101,1"]), "--ticker", BTC)
    flat = ImportRequest([priced(lake, "bars", "100")], parse_ticker(BTC))
    [warning] = import_files(flat, lake.settings).warnings
    assert "ended at" in warning
