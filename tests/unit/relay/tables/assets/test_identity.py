"""Which markets are one asset, by their names and their prices."""

import gzip
import json
from random import Random

import numpy as np
import pytest

from relay.model.assets import asset_of, asset_of_market
from relay.model.exchanges import EXCHANGES
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.tables.assets.identity import match_markets
from relay.tables.assets.markets import AssetMarket
from relay.tables.values import StoredSeries


def days(first, end):
    return Range(first * DAY_NS, end * DAY_NS)


def market(ticker, ranges):
    series = StoredSeries("", "quote", 0, Range(ranges[0].start_ns, ranges[-1].end_ns), 1, 1, ranges)
    return AssetMarket(ticker, {"quote": series})


def matched(prices, known=None, **covered):
    """Return the evidence of the exchanges that count. A price is a number, or a function of the time."""

    def price(market, times):
        own = prices[market.name.exchange]
        return np.array([own(time_ns) if callable(own) else own for time_ns in times], float)

    markets = [market(f"X/USD.{name}", covered.get(name, [days(1, 99)])) for name in prices]
    found = match_markets(markets, lambda a, b, times: price(a, times) / price(b, times), **(known or {}))
    return {name: evidence for name, (evidence, _) in zip(prices, found, strict=True) if evidence != "other coin"}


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


def test_a_namesake_stays_out_when_its_price_crosses_that_of_the_asset():
    assert matched({"A": 1, "B": 1, "N": lambda at: 3 - at / (40 * DAY_NS)}).keys() == set("AB")


def test_a_market_that_has_opened_far_off_counts_once_it_agrees_for_a_third_of_its_time():
    prices = {"A": 1, "B": 1, "C": lambda at: 1.19 if at < 60 * DAY_NS else 1}
    assert matched(prices, C=[days(1, 70)]).keys() == set("AB")
    assert matched(prices) == dict.fromkeys("ABC", "prices")


def test_a_future_whose_price_is_near_two_coins_does_not_join_them() -> None:
    prices = {"X/USD.A": 1, "X/USD.B": 1, "X/USD.N": 1.2, "X/USD:USD-300628.A": 1.03}
    markets = [market(ticker, [days(1, 99)]) for ticker in prices]
    found = match_markets(markets, lambda a, b, times: np.full(len(times), prices[a.ticker] / prices[b.ticker]))
    assert [evidence for evidence, _ in found] == ["prices", "prices", "other coin", "prices"]


def test_an_outage_of_the_assets_markets_does_not_make_a_namesake_the_asset():
    assert matched({"A": 1, "B": 1, "N": 5}, A=[days(1, 9)], B=[days(1, 9)]).keys() == set("AB")


def test_a_market_that_shares_no_time_with_the_others_counts_by_its_name():
    found = matched(dict.fromkeys("ABC", 1), A=[days(1, 9)], B=[days(1, 9)], C=[days(40, 99)])
    assert found == {"A": "prices", "B": "prices", "C": "name"}


def test_a_market_that_agrees_only_with_a_namesake_stays_out():
    early = dict.fromkeys("ABC", (days(1, 9),))
    assert matched({"A": 1, "B": 1, "C": 1, "N": 5, "O": 5}, **early, O=[days(40, 99)]).keys() == set("ABC")


def test_stored_evidence_holds_without_prices_until_a_namesake_is_on_more_exchanges():
    known = {"agreed": {0, 1}, "differed": {2: "another coin"}}
    assert matched(dict.fromkeys("ABN", np.nan), known) == dict.fromkeys("AB", "prices")
    assert matched({"A": 1, "B": 1, "N": 5, "O": 5, "P": 5}, known).keys() == set("NOP")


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


def test_an_exchanges_own_name_keeps_its_multiplier():
    assert asset_of_market("MBABYDOGE/USDT:USDT.GATE") == ("BABYDOGE", 10**6)
    assert asset_of_market("1000NEIROCTO/USDT:USDT.BYBIT") == ("NEIRO", 1_000)


def test_each_own_name_contains_its_assets_because_markets_are_searched_by_it():
    for facts in EXCHANGES.values():
        assert all(asset_of(usual).asset in own for own, usual in {**facts.assets, **facts.contract_assets}.items())
