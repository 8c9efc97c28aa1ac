"""Contracts through the real ccxt classes, with the exchanges' answers given."""

import asyncio
from decimal import Decimal

import pytest

from ingestors.engine.markets.listings import market_record
from ingestors.exchanges.bybit.rest import BybitAdapter
from ingestors.exchanges.ccxt.rest import open_ccxt
from ingestors.exchanges.deribit.rest import DeribitAdapter
from ingestors.exchanges.hyperliquid.rest import HyperliquidAdapter
from ingestors.exchanges.okx.past import API_FUNDING
from ingestors.exchanges.okx.rest import OkxAdapter
from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.values import LiveTrade
from ingestors.fetch.engine.values import BarsWanted
from relay.model.contracts import AmountUnit, matches_market
from relay.model.ranges import Range
from relay.model.scaled import from_scaled
from relay.protocol.v1 import market_pb2
from relay.tables.rows.markets import market_of_row, row_of_market
from relay_client import Symbol

pytest.importorskip("ccxt")
ADAPTERS = {"okx": OkxAdapter, "bybit": BybitAdapter, "deribit": DeribitAdapter, "hyperliquid": HyperliquidAdapter}
MS, RATE = 1_750_000_020_000, "-0.0000012345678901234567"


def okx(url, body):
    swap = {"instType": "SWAP", "baseCcy": "", "quoteCcy": "", "state": "live", "tickSz": "0.1", "ctMult": "1"}
    linear = swap | {"uly": "BTC-USDT", "settleCcy": "USDT", "ctVal": "0.01", "ctType": "linear"}
    inverse = swap | {"uly": "BTC-USD", "settleCcy": "BTC", "ctVal": "100", "ctType": "inverse"}
    data = []
    if "candles" in url:
        data = [[str(MS), "50000", "50000", "50000", "50000", "300", "3", "150000", "1"]]
    elif "tickers" in url and "SWAP" in url:
        data = [{"instType": "SWAP", "instId": "BTC-USD-SWAP", "last": "50000", "vol24h": "1500", "volCcy24h": "3"}]
    elif "instruments" in url and "SWAP" in url:
        data = [linear | {"instId": "BTC-USDT-SWAP"}, inverse | {"instId": "BTC-USD-SWAP"}]
    elif "instruments" in url and "FUTURES" in url:
        data = [inverse | {"instType": "FUTURES", "instId": "BTC-USD-360328", "expTime": "2090304000000"}]
    return {"code": "0", "data": data}


def bybit(url, body):
    rows = []
    if "kline" in url:
        rows = [[str(MS), "50000", "50000", "50000", "50000", "150000", "3"]]
    elif "tickers" in url and "inverse" in url:
        rows = [
            {
                "symbol": "BTCUSD",
                "lastPrice": "50000",
                "openInterestValue": "1",
                "volume24h": "150000",
                "turnover24h": "3",
            }
        ]
    elif "instruments" in url and "inverse" in url:
        coins = {"baseCoin": "BTC", "quoteCoin": "USD", "settleCoin": "BTC", "lotSizeFilter": {"minOrderQty": "10"}}
        rows = [coins | {"symbol": "BTCUSD", "contractType": "InversePerpetual", "status": "Trading"}]
    return {"retCode": 0, "result": {"category": "inverse", "list": rows}}


def deribit(url, body):
    if "chart" in url:
        prices = {name: ["50000"] for name in ("open", "high", "low", "close")}
        return {"result": prices | {"ticks": [MS], "volume": ["3"], "cost": ["150000"]}}
    market = {"instrument_name": "BTC-PERPETUAL", "kind": "future", "settlement_period": "perpetual"}
    market |= {"base_currency": "BTC", "counter_currency": "USD", "settlement_currency": "BTC", "contract_size": "10"}
    market |= {"expiration_timestamp": 32503708800000, "is_active": True}
    return {"result": [market] if "instruments" in url else []}


def hyperliquid(url, body):
    if "candleSnapshot" in body:
        return [{"t": MS, "o": "1", "h": "1", "l": "1", "c": "1", "v": "300"}]
    if "metaAndAssetCtxs" in body:
        return [{"universe": [{"name": "kPEPE", "szDecimals": 0}]}, [{"markPx": "0.01"}]]
    return [{"tokens": [], "universe": []}, []] if "Ctxs" in body else [None]


async def read(answer, ticker):
    adapter = open_ccxt(answer.__name__.upper(), kind=ADAPTERS[answer.__name__])

    async def fetch(url, method="GET", headers=None, body=None):
        return answer(url, body or "")

    adapter.client.fetch, adapter.client.enableRateLimit = fetch, False
    try:
        listings = await adapter.markets()
        wanted = BarsWanted(60, Range(MS * 10**6, (MS + 60_000) * 10**6), 1)
        page = await adapter.fetch_bars_page(listings[ticker], wanted)
        rows = [
            row for call in adapter.statistics_calls(listings, now_ns=lambda: MS * 10**6) for row in (await call()).rows
        ]
        return (
            listings[ticker],
            page.rows[0],
            rows,
            market_record(listings[ticker], adapter.capabilities, updated_at_ns=1),
        )
    finally:
        await adapter.close()


@pytest.mark.parametrize(
    ("answer", "ticker", "socket_symbol", "unit", "volumes"),
    [
        (okx, "BTC/USDT:USDT.OKX", "BTC-USDT-SWAP", ("0.01", "BTC"), (300, 150000)),
        (okx, "BTC/USD:BTC-360328.OKX", "BTC-USD-360328", ("100", "USD"), (300, 150000)),
        (bybit, "BTC/USD:BTC.BYBIT", "BTCUSD", ("1", "USD"), (150000, 150000)),
        (deribit, "BTC/USD:BTC.DERIBIT", "BTC-PERPETUAL", ("1", "USD"), (150000, 150000)),
        (hyperliquid, "KPEPE/USDC:USDC.HYPERLIQUID", "kPEPE", ("1", "KPEPE"), (300, None)),
    ],
)
def test_a_contract_states_its_unit_and_its_bars_count_in_it(answer, ticker, socket_symbol, unit, volumes):
    listing, bar, statistics, market = asyncio.run(read(answer, ticker))
    symbol = Symbol.of(market_of_row(row_of_market(market)))
    assert (listing.socket_symbol, (symbol.contract_size, symbol.contract_asset)) == (socket_symbol, unit)
    assert symbol.native_symbol == socket_symbol
    assert (bar.volume, bar.quote_volume) == volumes
    is_dated = "-" in ticker
    assert (symbol.market_type, symbol.expires_at_ns is not None) == ("FUTURE" if is_dated else "SWAP", is_dated)
    assert "-" not in symbol.settle
    if answer in (okx, bybit):
        assert [(row.volume, row.quote_volume) for row in statistics] == [(3, 150000)]


@pytest.mark.parametrize(
    ("unit", "quote", "base"),
    [
        (AmountUnit(Decimal("0.01")), "1250.0125", "0.025"),
        (AmountUnit(Decimal(100), True), "250", "0.004999950000499995"),
    ],
)
def test_amounts_in_contracts_are_not_read_as_coins(unit, quote, base):
    trade = LiveTrade(1, MS * 10**6, 500005, 25, 1, 1, True, 1, None)
    body = FeedRecordEncoder("BTC/USD:BTC.OKX", "a", 1, 1, unit=unit).tick(trade, is_backfill=False)
    tick = market_pb2.Tick.FromString(body[1:])
    assert from_scaled(tick.quote_amount, tick.quote_decimals) == Decimal(quote)
    symbol = Symbol.of(market_pb2.Market(contract_size=str(unit.size), is_inverse=unit.is_inverse))
    assert symbol.quote_amount(Decimal("2.5"), Decimal("50000.5")) == Decimal(quote)
    assert symbol.base_amount(Decimal("2.5"), Decimal("50000.5")) == Decimal(base)


def test_a_quote_amount_that_is_too_long_is_rounded_rather_than_left_out():
    assert AmountUnit(Decimal("0.1")).scaled_quote(10**12 + 1, 8, 10**12 + 1, 8) == (10**18 + 2 * 10**6, 11)


def test_only_a_pattern_with_a_colon_selects_contracts():
    assert not matches_market("BTC/USDT:USDT.BINANCE", "*.BINANCE")
    assert matches_market("BTC/USDT:USDT.BINANCE", "*:USDT.BINANCE")


@pytest.mark.parametrize(
    ("answer", "ticker", "history"),
    [
        (
            okx,
            "BTC/USDT:USDT.OKX",
            {
                "code": "0",
                "data": [{"instId": "BTC-USDT-SWAP", "fundingTime": str(MS), "fundingRate": "1", "realizedRate": RATE}],
            },
        ),
        (
            bybit,
            "BTC/USD:BTC.BYBIT",
            {
                "retCode": 0,
                "result": {"list": [{"symbol": "BTCUSD", "fundingRateTimestamp": str(MS), "fundingRate": RATE}]},
            },
        ),
        (deribit, "BTC/USD:BTC.DERIBIT", {"result": [{"timestamp": MS, "interest_8h": "1", "interest_1h": RATE}]}),
        (hyperliquid, "KPEPE/USDC:USDC.HYPERLIQUID", [{"coin": "kPEPE", "time": MS, "fundingRate": RATE}]),
    ],
)
def test_funding_history_has_the_rate_that_was_paid_and_is_asked_for_with_both_bounds(answer, ticker, history):
    asked = []

    async def fetch(url, method="GET", headers=None, body=None):
        if "funding" not in f"{url}{body}":
            return answer(url, body or "")
        asked.append(f"{url}{body}")
        return history

    async def run():
        adapter = open_ccxt(answer.__name__.upper(), kind=ADAPTERS[answer.__name__])
        adapter.client.fetch, adapter.client.enableRateLimit = fetch, False
        try:
            within = Range(MS * 10**6, (MS + 9_000_000) * 10**6)
            funding = definition_of(answer.__name__.upper()).of_segment(segment_of(ticker)).past["funding"]
            # OKX's opener puts its archive before this source.
            funding = API_FUNDING if answer is okx else funding
            return await funding.page(adapter, (await adapter.markets())[ticker], within)
        finally:
            await adapter.close()

    assert asyncio.run(run()) == [(MS * 10**6, Decimal(RATE), False)]
    assert str(MS + 9_000_001) in asked[0]
