"""A ticker names the market that it trades and stays with it, and no market vanishes without notice."""

import pytest

from ingestors.engine.markets.names import MarketNames, StoredName
from ingestors.engine.values import Listing
from relay.model.tickers import parse_ticker
from relay.protocol.v1.work_pb2 import DataRequest
from tests.support.exchanges.own_lists import answering, hyperliquid_lists, listed
from tests.support.exchanges.stand_in import in_loop

pytest.importorskip("ccxt")
PUMPS = (1, "PUMP", None), (2, "UPUMP", "Unit Pump Fun")
MOGS = (1, "MOG", None), (2, "UMOG", "Unit Mog Coin")


def spot(*tokens, stored=None):
    """Return the id and the main name of the market that each base asset stands for."""
    names = [StoredName(f"{base}/USDC.HYPERLIQUID", native) for base, native in (stored or {}).items()]
    listings = listed("HYPERLIQUID", hyperliquid_lists(*tokens), names)
    assert listings.left_out == []
    return {
        one.ticker.base: (one.socket_symbol, one.alias_of and parse_ticker(one.alias_of).base)
        for one in listings.values()
        if not one.ticker.settle
    }


def test_a_wrapped_token_is_not_garbled_and_its_released_name_is_an_alias():
    assert spot(*PUMPS) == {"PUMP": ("@1", None), "UPUMP": ("@2", None), "PMP": ("@2", "UPUMP")}
    assert spot((1, "UBTC", "Unit Bitcoin")) == {"BTC": ("@1", None)}


def test_a_stored_name_stays_the_main_one():
    assert spot(*PUMPS, stored={"PMP": "@2"}) == {"PUMP": ("@1", None), "PMP": ("@2", None), "UPUMP": ("@2", "PMP")}


def test_a_twin_does_not_take_the_name_of_an_older_market():
    assert spot(*MOGS) == {"MOG": ("@1", None), "UMOG": ("@2", None)}


def test_a_name_that_was_stored_for_the_twin_stays_with_it():
    assert spot(*MOGS, stored={"MOG": "@2"}) == {"MOG": ("@2", None), "UMOG": ("@2", "MOG"), "MOG-1": ("@1", None)}


def test_tokens_are_found_by_their_index_and_not_their_position():
    tokens = (1, "AAA", None), (3, "BBB", None), (4, "CCC", None), (9, "DDD", None)
    assert spot(*tokens) == {name: (f"@{index}", None) for index, name, _ in tokens}


@in_loop
async def test_a_name_that_is_learned_after_the_list_was_fetched_holds_at_once():
    async with answering("HYPERLIQUID", hyperliquid_lists(*MOGS)) as exchange:
        assert (await exchange.markets.find("MOG/USDC.HYPERLIQUID")).socket_symbol == "@1"
        exchange.learn_from(DataRequest(names=[{"ticker": "MOG/USDC.HYPERLIQUID", "native_symbol": "@2"}]))
        assert (await exchange.markets.find("MOG/USDC.HYPERLIQUID")).socket_symbol == "@2"
        assert "@1 is named MOG-1/USDC.HYPERLIQUID, because" in (await exchange.markets.recent()).notice


def named(names, *markets):
    listings = [Listing(parse_ticker(f"{symbol}.X"), native) for symbol, native in markets]
    return {one.ticker.symbol: one.native_symbol for one in names.assign(listings, with_aliases=False).listings}


def test_the_name_of_a_delisted_market_is_not_given_to_another():
    names = MarketNames()
    assert named(names, ("ABC/USD", "17")) == {"ABC/USD": "17"}
    assert named(names, ("ABC/USD", "99")) == {"ABC-99/USD": "99"}
    assert named(names, ("ABC/USD", "99"), ("ABC/USD", "17")) == {"ABC-99/USD": "99", "ABC/USD": "17"}


def test_a_market_that_ccxt_renames_keeps_its_ticker():
    names = MarketNames()
    names.add_stored_names([StoredName("GAS/USD.X", "gas_usd")])
    renamed = named(names, ("GASDAO/USD", "gas_usd"), ("GAS/USD", "neogas_usd"))
    assert renamed == {"GAS/USD": "gas_usd", "GAS-NEOGASUSD/USD": "neogas_usd"}


@pytest.mark.parametrize("stored", ["BTCUSDT_SPBL", "usdt-btc", "tBTCUSDT", "XBT_USDT", "BTC/USDT", ""])
def test_a_new_spelling_of_an_id_is_the_same_market(stored):
    names = MarketNames()
    names.add_stored_names([StoredName("BTC/USDT.X", stored)])
    assert named(names, ("BTC/USDT", "BTCUSDT")) == {"BTC/USDT": "BTCUSDT"}


@pytest.mark.parametrize(
    ("symbol", "old", "new"),
    [
        ("TON/USDT", "TONUSDT", "TONCOINUSDT"),
        ("LUNA/USDT", "luna_usdt", "luna2_usdt"),
        ("GAS/USD", "gas_usd", "neogas_usd"),
        ("SATS/USDT", "SATSUSDT", "1000SATSUSDT"),
        ("BTC/USD:USD-270326", "BTC-USD_UM-270326", "BTC-USD_UM_XPERP-270326"),
    ],
)
def test_a_market_with_a_similar_id_does_not_take_the_name_of_a_delisted_one(symbol, old, new):
    names = MarketNames()
    names.add_stored_names([StoredName(f"{symbol}.X", old)])
    [(name, market_id)] = named(names, (symbol, new)).items()
    assert (name != symbol, market_id) == (True, new)


@in_loop
async def test_twins_of_an_exchange_through_ccxt_are_both_offered_and_keep_their_candles():
    def pair(market_id):
        assets = {"base_currency": "ABC", "counter_currency": "USD", "market_type": "SPOT", "trading": "Enabled"}
        assets |= {"minimum_order_value": "1 USD"}
        return assets | {"market_symbol": market_id, "description": "A / B", "base_decimals": 8, "counter_decimals": 2}

    rows = [pair("abcusd")]
    async with answering("BITSTAMP", lambda *_: rows) as exchange:
        assert (await exchange.markets.all())["ABC/USD.BITSTAMP"].listed_as == "abcusd"
        rows.append(pair("abc2usd"))
        # There ccxt keeps the last answer for a second.
        exchange.adapter.client.options["fetchMarkets"] = {}
        listings = await exchange.markets.all()
        ids = {ticker: exchange.adapter.client.market(one.native_symbol)["id"] for ticker, one in listings.items()}
    assert ids == {"ABC/USD.BITSTAMP": "abcusd", "ABC-ABC2USD/USD.BITSTAMP": "abc2usd"}
