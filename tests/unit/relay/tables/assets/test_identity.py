"""Which markets are one asset, by their names and their first common prices."""

import gzip
import json
from random import Random

import pytest

from relay.model.assets import asset_of, asset_of_market
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS
from relay.model.ranges import Range
from relay.tables.assets.identity import match_markets
from relay.tables.assets.markets import AssetMarket
from relay.tables.values import StoredSeries


def days(first, end):
    return Range(first * DAY_NS, end * DAY_NS)


def matched(prices, span=None, **covered):
    """Return since when each exchange counts. A price is a number, or a function of the time."""

    def price(market, time_ns):
        own = prices[market.name.exchange]
        return own(time_ns) if callable(own) else own

    markets = []
    for name in prices:
        ranges = covered.get(name, [days(1, 99)])
        series = StoredSeries("", "quote", 0, Range(ranges[0].start_ns, ranges[-1].end_ns), 1, 1, ranges)
        markets.append(AssetMarket(f"X/USD.{name}", {"quote": series}))
    members, left_out = match_markets(markets, lambda a, b, at: price(a, at) / price(b, at), span or days(50, 60))
    assert len(members) + len(left_out) == len(markets)
    return {market.name.exchange: market.since_ns for market in members}


@pytest.mark.parametrize(
    ("base", "native", "meant"),
    [
        ("1000000MOG", "", ("MOG", 10**6)),
        ("1MBABYDOGE", "", ("BABYDOGE", 10**6)),
        ("SHIB1000", "", ("SHIB", 1_000)),
        ("KPEPE", "kPEPE", ("PEPE", 1_000)),
        *((name, name, (name, 1)) for name in ("KAVA", "1INCH", "NAS100", "C98", "10SET", "1000")),
    ],
)
def test_a_multiplier_is_read_from_the_name(base, native, meant):
    assert asset_of(base, native) == meant


def test_the_real_lists_of_two_exchanges_name_the_same_thousands(recorded_data):
    def names(file, key):
        found = set()
        text = gzip.decompress((recorded_data / "exchanges-more" / file).read_bytes())
        json.loads(text, object_hook=lambda row: found.add(row.get(key)))
        return found - {None}

    binance = set(map(asset_of, names("binance-usdm-markets-2026-07.json.gz", "baseAsset")))
    hyperliquid = {asset_of(one.upper(), one) for one in names("hyperliquid-perpetuals-2026-02.json.gz", "name")}
    multiplied = {name.asset for name in hyperliquid if name.multiplier > 1}
    assert {"PEPE", "SHIB", "BONK"} <= multiplied <= {name.asset for name in binance}


@pytest.mark.parametrize("seed", range(20))
def test_the_coin_on_most_exchanges_is_the_asset_whichever_was_recorded_first(seed):
    chance = Random(seed)
    prices = {name: chance.uniform(0.99, 1.01) * (1 if name in "BDF" else 7) for name in "ABCDF"}
    assert matched(prices, **{name: [days(chance.randrange(1, 40), 99)] for name in prices}).keys() == set("BDF")


def test_a_namesake_stays_out_when_its_price_crosses_later():
    assert matched({"A": 1, "B": 1, "N": lambda at: 3 if at < 5 * DAY_NS else 1}, B=[days(9, 99)]).keys() == set("AB")


def test_a_future_whose_price_is_near_two_coins_does_not_join_them() -> None:
    prices = {"X/USD.A": 1, "X/USD.B": 1, "X/USD.N": 1.2, "X/USD:USD-300628.A": 1.03}
    series = {"quote": StoredSeries("", "quote", 0, days(1, 99), 1, 1, [days(1, 99)])}
    markets = [AssetMarket(ticker, series) for ticker in prices]
    _, left_out = match_markets(markets, lambda a, b, _: prices[a.ticker] / prices[b.ticker], days(50, 60))
    assert left_out.keys() == {"X/USD.N"}


def test_a_new_market_counts_from_when_its_price_has_agreed():
    since_ns = matched({"A": 1, "B": lambda at: 2 if at < DAY_NS + 100 * SECOND_NS else 1})["B"]
    assert 100 * SECOND_NS < since_ns - DAY_NS < HOUR_NS


def test_an_outage_of_the_assets_markets_does_not_make_a_namesake_the_asset():
    assert matched({"A": 1, "B": 1, "N": 5}, A=[days(1, 9)], B=[days(1, 9)]).keys() == set("AB")


def test_old_imports_that_share_no_time_with_a_recording_do_not_displace_it():
    assert matched(dict.fromkeys("ABC", 1), A=[days(1, 9)], B=[days(1, 9)], C=[days(40, 99)]).keys() == {"C"}


def test_prices_after_the_range_decide_nothing():
    covered = {"A": [days(1, 55), days(70, 99)], "B": [days(56, 99)]}
    assert matched({"A": 1, "B": 1}, **covered) == {"A": 0}
    assert matched({"A": 1, "B": 1}, days(50, 80), **covered) == {"A": 0, "B": 70 * DAY_NS}


def test_markets_that_begin_during_the_outage_of_an_older_one_do_not_erase_its_past():
    covered = {"A": [days(1, 55), days(57, 99)], "B": [days(56, 99)], "C": [days(56, 99)]}
    assert matched(dict.fromkeys("ABC", 1), **covered) == {"A": 0, "B": 0, "C": 56 * DAY_NS}


def test_markets_that_open_far_off_together_do_not_erase_the_past_of_an_older_one():
    def opening(at):
        return 2 if at < 55 * DAY_NS + 100 * SECOND_NS else 1

    assert matched({"A": 1, "B": opening, "C": opening}, B=[days(55, 99)], C=[days(55, 99)])["A"] == 0


def test_the_first_market_of_a_new_coin_counts_late_if_it_has_opened_far_off():
    assert matched({"A": lambda at: 2 if at < DAY_NS + 100 * SECOND_NS else 1, "B": 1, "C": 1})["A"] > DAY_NS


@pytest.mark.parametrize(
    ("ticker", "asset"),
    [
        ("PUMPFUN/USDT:USDT.MEXC", "PUMP"),
        ("FILECOIN/USDT:USDT.MEXC", "FIL"),
        ("GASDAO/USDT:USDT.MEXC", "GAS"),
        ("GASDAO/USDT.MEXC", "GASDAO"),
        ("GASDAO/USDT:USDT.GATE", "GASDAO"),
    ],
)
def test_a_contract_counts_for_its_coin_under_the_exchanges_own_name(ticker, asset):
    assert asset_of_market(ticker).asset == asset
