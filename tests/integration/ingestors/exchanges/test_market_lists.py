"""Markets that an exchange lists are offered in their documented state, or counted as left out."""

from __future__ import annotations

import json

import pytest
from aiohttp import web

from ingestors.exchanges.coinbase.rest import product_status
from ingestors.exchanges.kraken.fills import KrakenFiller
from ingestors.exchanges.kraken.socket import KrakenProtocol
from ingestors.feeds.engine.values import Subscribed
from ingestors.fetch.engine.bars_reader import BarsWanted
from ingestors.fetch.engine.trades_reader import TradesWanted
from ingestors.fetch.statistics import fetch_statistics
from relay.errors import PeerError
from relay.model.tickers import parse_ticker
from relay.protocol.v1 import work_pb2
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import T0, bench, history_request, markets, minutes

NOW_MS, DAY_MS = 1_700_000_000_000, 86_400_000


def binance_entry(base: str, status: str = "TRADING") -> dict[str, str]:
    return {"symbol": f"{base}USDT", "status": status, "baseAsset": base, "quoteAsset": "USDT"}


@in_loop
async def test_names_outside_ascii_are_offered_and_the_rest_is_counted():
    entries = [*map(binance_entry, ("BTC", "币安人生", "１２３", "A|B", "btc")), {"symbol": "BROKEN"}]
    async with stand_in(lambda _: {"symbols": entries}) as server:
        used = bench("BINANCE", base_urls={"binance": server.url})
        result = await used.run(work_pb2.DataRequest(type=work_pb2.DataRequest.SYMBOLS, ticker="BINANCE"))
    offered = {"BTC", "币安人生", "１２３", "BTC-BTCUSDT"}
    assert {parse_ticker(market.market_id).base for market in markets(used.log)} == offered
    assert result.message == (
        "2 of 6 listed markets left out: 1 no valid ticker ('A|BUSDT'), 1 unreadable ('BROKEN'); "
        "btcUSDT is named BTC-BTCUSDT/USDT.BINANCE, because BTC/USDT.BINANCE means BTCUSDT"
    )


@pytest.mark.parametrize(("active", "logged"), [("AB", 0), ("ABCD", 0), ("A", 3)])
@in_loop
async def test_a_poll_logs_the_list_only_if_a_market_has_begun_to_trade(active, logged):
    entries = [binance_entry("A"), binance_entry("B"), binance_entry("C", "HALT")]
    names = [
        {"ticker": f"{base}/USDT.BINANCE", "native_symbol": f"{base}USDT", "is_active": base in active}
        for base in "ABCD"
    ]
    request = work_pb2.DataRequest(type=work_pb2.DataRequest.SYMBOLS, ticker="BINANCE", only_if_new=True, names=names)
    async with stand_in(lambda _: {"symbols": entries}) as server:
        used = bench("BINANCE", base_urls={"binance": server.url})
        result = await used.run(request)
    assert (result.success, result.rows, len(markets(used.log))) == (True, logged, logged)


@pytest.mark.parametrize("base", ["é", "E\u0301", "A\u00a0B", "A\u202eB", "\ud800", "币" * 42, "A..B", ".A", "A’"])
def test_a_ticker_has_one_printable_spelling_within_its_bound(base):
    with pytest.raises(PeerError, match="expected a ticker"):
        parse_ticker(f"{base}/USDT.BINANCE")


@in_loop
async def test_a_long_break_at_binance_is_a_delisting_and_old_statistics_are_not_published():
    states = {"A": ("TRADING", 0), "B": ("BREAK", 0), "C": ("BREAK", 400), "D": ("HALT", 9), "E": ("CANCEL_ONLY", 0)}
    info = {"symbols": [binance_entry(base, status) for base, (status, _) in states.items()]}
    days = [{"symbol": f"{base}USDT", "closeTime": NOW_MS - age * DAY_MS} for base, (_, age) in states.items()]
    async with stand_in(lambda request: days if request.path.endswith("24hr") else info) as server:
        exchange = bench("BINANCE", base_urls={"binance": server.url}).exchange
        listings = await exchange.markets.all()
        found, bad_count = await fetch_statistics(exchange, lambda ask: ask(), now_ns=lambda: 0)
        await exchange.adapter.close()
    assert [one.status.name for one in listings.values()] == ["ACTIVE", "HALTED", "DELISTED", "HALTED", "HALTED"]
    assert ([row.ticker.base for row in found], bad_count) == (["A", "B", "E"], 0)


@pytest.mark.parametrize(
    ("flag", "status"),
    [("post_only", "PRE"), ("auction_mode", "PRE"), ("limit_only", "ACTIVE"), ("cancel_only", "HALTED")],
)
def test_a_coinbase_product_is_active_only_while_orders_are_matched(flag, status):
    assert product_status({"status": "online", flag: True}).name == status


def kraken(request: web.BaseRequest) -> object:
    is_shares = request.query.get("aclass_base" if "AssetPairs" in request.path else "asset_class") == "tokenized_asset"
    names = {name.replace("/", ""): name for name in (("AAPLx/USD", "BRK.Bx/USD") if is_shares else ("XBT/USD",))}
    if "pair" in request.query and request.query["pair"] not in names:
        return {"error": ["EQuery:Unknown asset pair"]}
    results = {
        "AssetPairs": {name: {"altname": name, "wsname": wsname} for name, wsname in names.items()},
        "Ticker": {name: {"c": ["1"]} for name in names},
        "OHLC": {"pair": [[T0 // 10**9, "1", "1", "1", "1", "1", "1", 1]]},
        "Trades": {"pair": [["1", "1", T0 // 10**9, "b", "m", "", 7]]},
    }
    return {"error": [], "result": results[request.path.rpartition("/")[2]]}


@in_loop
async def test_krakens_tokenized_shares_are_served_by_every_endpoint():
    async with stand_in(kraken) as server:
        used = bench("KRAKEN", base_urls={"kraken": server.url})
        exchange = used.exchange
        share = await exchange.markets.find("AAPLX/USD.KRAKEN")
        assert (await exchange.adapter.fetch_bars_page(share, BarsWanted(60, minutes(0, 1), 1))).rows
        assert (await exchange.adapter.fetch_trades_page(share, TradesWanted(T0, None))).trades
        assert await KrakenFiller(exchange.host, clock=used.clock.clock()).newest(share) == 7
        found, _ = await fetch_statistics(exchange, lambda ask: ask(), now_ns=lambda: T0)
        await exchange.adapter.close()
    assert {row.ticker.base for row in found} == {"BTC", "AAPLX", "BRK.BX"}
    protocol = KrakenProtocol()
    assert json.loads(protocol.subscribe([share])[0])["params"]["symbol"] == ["AAPLx/USD"]
    confirmed = b'{"method":"subscribe","success":true,"result":{"symbol":"AAPLx/USD"}}'
    assert list(protocol.on_message(confirmed, 0)) == [Subscribed("AAPLX/USD.KRAKEN")]


@in_loop
async def test_krakens_own_name_of_bitcoin_is_refused_with_the_usual_one():
    async with stand_in(kraken) as server:
        used = bench("KRAKEN", base_urls={"kraken": server.url})
        result = await used.run(history_request("XBT/USD.KRAKEN", minutes(0, 1)))
    assert result.code == "UNKNOWN_SYMBOL"
    assert result.message.endswith("did you mean BTC/USD.KRAKEN?")
