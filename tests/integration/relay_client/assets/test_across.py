"""``across`` gives back the truth in coins, and no planted fault changes a total in silence."""

import asyncio
import json
import shlex

import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

from relay.errors import PeerError, SettingsError
from relay.model.tickers import parse_ticker
from relay_client import AssetWarning, AsyncClient
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.relay_client.test_commands import relay
from tests.support.stored import assets as a
from tests.support.stored.assets import HOUR, at, true_interest, true_price

pytestmark = pytest.mark.filterwarnings("ignore::relay_client.AssetWarning")


def near(value):
    return pytest.approx(float(value), rel=1e-9, abs=1e-15)


def by_minute(found, **wanted):
    rows = [row for row in found.to_arrow().to_pylist() if wanted.items() <= row.items()]
    return {(row["time_ns"] - at(0)) // (60 * a.S): row for row in rows}


@pytest.fixture(scope="module")
def pepe(client):
    with pytest.warns(AssetWarning, match=f"{a.NAMESAKE.ticker} is left out"):
        return client.across("pepe", **HOUR)


@pytest.mark.parametrize("venue", a.MEMBERS, ids=lambda venue: venue.ticker)
def test_multipliers_contracts_and_funding_intervals_become_common_units(pepe, venue):
    rows = by_minute(pepe, ticker=venue.ticker)
    for minute in range(21, 40):
        row = rows[minute]
        price = venue.price(6 * minute) / venue.multiplier
        assert (row["mid"], row["bid_amount"], row["volume"]) == (near(price), near(10**6), near(6 * 10**6))
        assert (row["spread_bps"], row["missing"]) == (near(10 if venue is a.INVERSE else 2), [])
        if "derivative" in venue.kinds:
            assert row["open_interest"] == near(true_interest(6 * minute))
            assert row["open_interest_value"] == near(true_interest(6 * minute) * price)
            assert row["funding_rate"] == near(venue.rate / 10_000)


def test_a_namesake_a_wrong_multiplier_an_alias_and_a_similar_name_are_left_out_and_named(pepe):
    assert pepe.multipliers == {venue.ticker: venue.multiplier for venue in (*a.MEMBERS, a.EURO)}
    assert f"count by name: {a.EURO.ticker}" in pepe.warning
    reasons = {a.NAMESAKE.ticker: "another coin", a.MISNAMED.ticker: "another multiplier"}
    reasons |= {a.ALIAS.ticker: "another name"} | dict.fromkeys(("PEPE2/USDT.GATE", "KPEPE/USDT.GATE"), "name differs")
    assert {ticker: reasons[ticker] in text for ticker, text in pepe.left_out.items()} == dict.fromkeys(reasons, True)


@pytest.mark.parametrize("excluded", ["*.okx", "okx"])
def test_the_user_corrects_the_mapping(client, excluded):
    found = client.across("1000PEPE", **HOUR, include={a.MISNAMED.ticker: 1_000}, exclude=excluded)
    assert by_minute(found, ticker=a.MISNAMED.ticker)[5]["open_interest"] == near(true_interest(30))
    assert found.totals().to_arrow()["total"].null_count == 0


def test_an_outage_makes_the_total_null_and_names_the_market_beside_the_partial_sum(pepe):
    interest = by_minute(pepe.totals())
    assert [minute for minute, row in interest.items() if row["total"] is None] == [10, 11, 12]
    assert (interest[11]["absent"], interest[11]["partial"]) == ([a.INTERRUPTED.ticker], near(5 * true_interest(66)))
    assert (interest[13]["total"], interest[13]["change"]) == (near(6 * true_interest(78)), None)
    volume = by_minute(pepe.totals("volume"))
    assert [minute for minute, row in volume.items() if row["total"] is None] == [10, 11, 12, 13, 20]


def test_a_listing_and_a_delisting_are_shown_and_are_no_change_of_open_interest(pepe):
    rows = by_minute(pepe.totals())
    changes = {minute: (row["added"], row["removed"]) for minute, row in rows.items() if row["added"] + row["removed"]}
    assert changes == {20: ([a.LISTED.ticker], []), 40: ([], [a.DELISTED.ticker])}
    assert [rows[minute]["change"] for minute in (19, 20, 40, 41)] == [near(6 * 6 * 10**6)] * 4


def test_a_depeg_is_marked_and_stays_in_the_total(pepe):
    rows = by_minute(pepe.totals())
    marked = {minute: row["diverged"] for minute, row in rows.items() if row["diverged"]}
    assert marked == {minute: [a.DEPEGGED.ticker] for minute in (50, 51)}
    assert rows[50]["total"] == near(6 * true_interest(300))


@pytest.mark.parametrize(("first", "end"), [(11, 12), (20, 22), (50, 52)], ids=["outage", "listing", "depeg"])
def test_a_row_does_not_depend_on_the_range_of_the_call(client, pepe, first, end):
    part = client.across("PEPE", start=at(first), end=at(end), unit="ns")
    inside = (pc.field("time_ns") >= at(first)) & (pc.field("time_ns") < at(end))
    assert part.to_arrow() == pepe.to_arrow().filter(inside)
    assert part.totals().to_arrow() == pepe.totals().to_arrow().filter(inside)


def test_a_changed_funding_interval_is_named_and_leaves_the_spread_as_it_is(client, pepe):
    assert f"{a.REFUNDED.ticker} has changed its funding interval to 4 h by 2024-03-02T00:00:00Z" in pepe.notices
    rows = by_minute(pepe.funding_spreads())
    assert [rows[minute]["spread"] for minute in (11, 29, 30)] == [None, near(0.0005), near(0.0005)]
    ranked = client.funding_spreads(at=at(5), unit="ns", funding_period="1d").to_df()
    assert list(ranked["spread"].items()) == [("PEPE", near(0.0015)), ("WIF", near(0.0003)), ("MOG", 0)]
    assert list(ranked.loc["PEPE", ["highest_ticker", "lowest_ticker"]]) == [a.REFUNDED.ticker, a.DEPEGGED.ticker]
    assert list(ranked.loc["PEPE", "left_out"]) == [a.NAMESAKE.ticker, a.MISNAMED.ticker]


def test_a_contract_size_that_the_trades_contradict_gives_no_total(client):
    with pytest.warns(AssetWarning, match="contradicts its contract size"):
        rows = client.across("WIF", **HOUR, every="1s").totals().to_arrow()
    assert (rows["total"].null_count, rows["absent"][0].as_py()) == (len(rows), [a.MISSIZED.ticker])


def test_a_wrong_contract_size_without_a_stated_value_is_doubted_by_its_open_interest(client):
    jump, share = client.across("MOG", **HOUR).notices
    assert "GATE has 101 times its previous open interest at 2024-03-02T00:00:00Z" in jump
    assert "GATE has 100 times the open interest of the nearest market" in share


def test_liquidations_are_marked_where_an_exchange_sends_a_sample(client, pepe):
    row = by_minute(pepe.totals("long_liquidations"))[5]
    assert (row["total"], row["markets"], row["is_sample"]) == (near(8 * 10**6), 2, True)
    row = by_minute(client.across("PEPE", **HOUR, exclude="*.BINANCE").totals("short_liquidations"))[5]
    assert (row["total"], row["is_sample"]) == (near(2 * 10**6), False)


def test_currencies_stay_apart_unless_a_stored_market_converts_them(client, pepe):
    assert set(pepe.totals("quote_volume").to_df()["unit"]) == {"EUR", "KRW", "USD", "USDC", "USDT"}
    converted = client.across("PEPE", **HOUR, quote="usdt")
    assert by_minute(converted, ticker=a.WON.ticker, quote="USDT")[5]["mid"] == near(true_price(30))
    assert set(converted.totals("quote_volume").to_df()["unit"]) == {"EUR", "USD", "USDC", "USDT"}
    assert "prices in USDC are not converted" in converted.warning


def test_the_basis_is_against_a_spot_market_of_the_same_currency_or_else_the_index(pepe):
    rows = [by_minute(pepe, ticker=venue.ticker)[50] for venue in (a.THOUSAND, a.DEPEGGED, a.SPOT)]
    found = [(row["basis_bps"], row["basis_against"]) for row in rows]
    assert found == [(near(10), a.SPOT.ticker), (near(1_000), "index"), (None, None)]


def test_depth_is_in_coins_and_unknown_beyond_the_known_range(client):
    found = client.across("PEPE", **HOUR, depth_bps=[10, 90, 200])
    row = by_minute(found, ticker=a.INVERSE.ticker)[5]
    assert (row["bid_depth_10bp"], row["ask_depth_90bp"]) == (near(10**6), near(3 * 10**6))
    assert by_minute(found.totals("bid_depth_200bp"))[5]["absent"] == [a.INVERSE.ticker]


def test_by_the_clock_of_receipt_a_row_counts_once_it_has_arrived(client):
    found = client.across("PEPE", **HOUR, clock="receipt")
    for venue in (a.REFUNDED, a.INVERSE):
        row = by_minute(found, ticker=venue.ticker)[5]
        assert (row["mid"], row["open_interest"]) == (near(true_price(29)), near(true_interest(29)))
        assert row["quote_volume"] == near(10**6 * sum(map(true_price, range(24, 30))))


def test_the_best_quotes_are_null_while_a_market_is_missing(client):
    rows = by_minute(client.best_quotes("PEPE", **HOUR, every="1m"), market_type="perpetual", quote="USDT")
    assert (rows[5]["bid_ticker"], rows[5]["ask_price"]) == (a.THOUSAND.ticker, near(float(true_price(29)) * 1.0001))
    assert (rows[11]["bid_price"], rows[11]["absent"]) == (None, [a.INTERRUPTED.ticker])
    assert rows[11]["partial_bid_price"] == near(float(true_price(65)) * 1.001 * 0.9999)


def test_settled_funding_is_for_one_period_and_known_from_its_settlement_on(world, client, tmp_path):
    lines = [f"{at(30 + 60 * hour)},{hours},0.0001" for hour, hours in ((0, 8), (8, 8), (12, 4), (16, 4))]
    (tmp_path / "rates.csv").write_text("\n".join(["time,interval_hours,funding_rate", *lines]))
    run_import(ImportRequest([tmp_path / "rates.csv"], parse_ticker("OLD/USDT:USDT.BINANCE")), world.tables)
    found = client.across("OLD", start="2024-03-02T11:00Z", end="2024-03-02T13:00Z", every="1h")
    assert list(found.to_df()["settled_funding_rate"]) == [near(0.0001), near(0.0002)]


def test_the_reader_sql_the_command_and_the_api_give_the_same_rows(world, client, http, pepe, tmp_path):
    async def through_reader():
        async with AsyncClient(settings=world.settings(reader_endpoint=world.reader)) as remote:
            return await remote.across("PEPE", **HOUR)

    rows = pepe.to_arrow().to_pylist()
    assert asyncio.run(through_reader()).to_arrow().to_pylist() == rows
    code = http.get("/api/across-code", params={"asset": "PEPE", **HOUR}).json()
    assert client.sql(code["sql"]).to_pylist() == rows
    totals = client.sql("FROM asset_totals WHERE asset = 'PEPE' AND value = 'volume' ORDER BY time", **HOUR)
    assert totals.to_pylist() == pepe.totals("volume").to_arrow().to_pylist()
    done = relay(world, *shlex.split(code["command"].replace("\\\n", ""))[1:-1], str(tmp_path / "rows.parquet"))
    assert (pq.read_table(tmp_path / "rows.parquet").to_pylist(), a.NAMESAKE.ticker in done.stderr) == (rows, True)
    answer = http.get("/api/across", params={"asset": "PEPE", **HOUR}).json()
    assert (answer["status"], answer["left_out"]) == ("PARTIAL", pepe.left_out)
    assert [row["open_interest"] for row in answer["rows"]] == [row["open_interest"] for row in rows]


def test_sql_reads_only_the_markets_of_its_scope(client):
    rows = client.sql("SELECT DISTINCT ticker FROM asset_samples ORDER BY 1", tickers="*.BYBIT")
    assert rows["ticker"].to_pylist() == [a.REFUNDED.ticker, "WIF/USDT:USDT.BYBIT"]


def test_the_command_says_what_is_missing(world):
    outage = ("--end", "2024-03-01T23:42Z")
    assert f"unknown without {a.INTERRUPTED.ticker}" in relay(world, "across", "PEPE", *outage).stdout
    for more in ([], ["PEPE", "--best"], ["PEPE", "--total", "volume"]):
        assert f"absent: {a.INTERRUPTED.ticker}" in relay(world, "across", *more, *outage).stdout
    assert json.loads(relay(world, "across", *outage, "--json").stdout)[0]["partial_spread"] == near(0.0005)
    assert "--best does not apply without an asset" in relay(world, "across", "--best").stderr


def test_a_range_without_a_time_of_the_grid_has_no_rows(client):
    found = client.across("WIF", **HOUR | {"end": "2024-03-01T23:40Z"}, every="1h")
    assert [len(one.to_df()) for one in (found, found.totals(), found.best_quotes())] == [0, 0, 0]


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        ({"asset": "PEPE/USDT.BINANCE"}, SettingsError, "a name such as BTC"),
        ({"asset": "*"}, SettingsError, "a name such as BTC"),
        ({"asset": "PEP"}, PeerError, "relay record add PEP"),
        ({"start": "2024-01-01", "end": "2024-01-02"}, PeerError, "its first rows are of 2024-03-01T23:30"),
        ({"exclude": "*"}, PeerError, "exclude fewer"),
        ({"include": {"WIFF/USDT.OKX": 1}}, PeerError, "a stored market"),
        ({"include": ["WIF/USDT.OKX"]}, SettingsError, "the coins"),
        ({"depth_bps": 0.5}, SettingsError, "whole basis points"),
        ({"funding_period": "year"}, SettingsError, "funding_period"),
        ({"every": "1ms", "end": "2024-04-01"}, SettingsError, "relay job across"),
    ],
)
def test_wrong_arguments_say_what_to_do(client, arguments, error, text):
    with pytest.raises(error, match=text):
        client.across(**{"asset": "WIF", **HOUR, **arguments})
