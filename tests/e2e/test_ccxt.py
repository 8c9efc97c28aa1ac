"""ccxt programs on the running platform, beside plain ccxt on the same stand-in exchange."""

import asyncio
import json
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from functools import partial

import ccxt
import ccxt.async_support
import ccxt.pro
import pytest

from relay_client import Client
from relay_client.ccxt import attach
from tests.support.processes import free_port, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

BUSY, ETH = "POL/USDT", "ETH/USDT"
PERPETUAL = "BTC/USDT:USDT"
MARCH = 1_647_000_000_000 // 3_600_000 * 3_600_000
PATIENT = {"timeout": 120_000}
KEYS = {"apiKey": "key", "secret": "secret"}


@pytest.fixture(scope="module")
def client(platform):
    platform.wait_ready()
    with platform.client() as opened:
        yield opened


def on_the_stand_in(platform):
    """Return the options of a ccxt object whose every address leads to the stand-in."""
    base = f"http://127.0.0.1:{platform.ports['simulation']}"
    urls = dict.fromkeys(ccxt.binance().urls["api"], f"{base}/binance/api/v3")
    urls["fapiPublic"] = f"{base}/binance-usdm/fapi/v1"
    options = {"fetchMarkets": {"types": ["spot", "linear"]}}
    return {"options": options, "enableRateLimit": False, "urls": {"api": urls}} | PATIENT


@pytest.fixture(scope="module")
def plain(platform):
    return ccxt.binance(on_the_stand_in(platform))


@pytest.fixture(scope="module")
def attached(client):
    return attach(ccxt.binance(KEYS | PATIENT), client=client, simulated=True)


def without_info(trades):
    return [trade | {"info": None} for trade in trades]


def test_markets_candles_and_trades_equal_those_of_plain_ccxt(plain, attached):
    for name in ("id", "base", "quote", "type", "spot", "active", "taker"):
        assert attached.load_markets()[ETH][name] == plain.load_markets()[ETH][name]
    assert attached.amount_to_precision(ETH, 1.23456789) == plain.amount_to_precision(ETH, 1.23456789)
    for arguments in (
        ("1h", MARCH, 30),
        ("1h", MARCH + 1, 3),
        ("1h", None, 5, {"until": MARCH + 36_000_000}),
        ("1d", 0, 2),
        ("1d", MARCH, 2),
        ("1h", 4 * 10**12),
    ):
        assert attached.fetchOHLCV(ETH, *arguments) == plain.fetch_ohlcv(ETH, *arguments), arguments
    # Plain ccxt asks Binance for aggregated trades unless it is told otherwise.
    trades = attached.fetch_trades(ETH, MARCH, 20)
    raw = {"fetchTradesMethod": "publicGetHistoricalTrades", "fromId": trades[0]["id"]}
    plain.apiKey = "key"
    assert without_info(trades) == without_info(plain.fetch_trades(ETH, None, 20, raw))
    assert trades[0]["timestamp"] == plain.fetch_trades(ETH, MARCH, 1)[0]["timestamp"]


def test_the_newest_candles_end_with_the_running_one_and_the_newest_trades_have_no_hole(plain, attached):
    def is_between():
        before, ours, after = (one.fetch_ohlcv(BUSY, "5m", limit=3) for one in (plain, attached, plain))
        assert len(ours) == 3
        is_same_candle = before[-1][0] == after[-1][0] == ours[-1][0]
        return is_same_candle and ours[:-1] == after[:-1] and before[-1][5] <= ours[-1][5] <= after[-1][5]

    wait_until(is_between, what="candles that equal the exchange's", deadline_s=120)
    newest = int(plain.fetch_trades(BUSY, None, 1, {"fetchTradesMethod": "publicGetTrades"})[0]["id"])
    for _ in ("fetched", "from the feed"):
        ids = [int(trade["id"]) for trade in attached.fetch_trades(BUSY, limit=50)]
        assert (ids, ids[-1] >= newest) == (list(range(ids[0], ids[0] + 50)), True)


def test_async_and_pro_objects_fetch_and_watch(client, plain):
    async def program():
        fetching = attach(ccxt.async_support.binance(), client=client, simulated=True)
        watching = attach(ccxt.pro.binance(), client=client, simulated=True)
        assert await fetching.fetch_ohlcv(ETH, "1h", MARCH, 30) == plain.fetch_ohlcv(ETH, "1h", MARCH, 30)
        trades = await watching.watch_trades(BUSY)
        while len(trades) < 20:
            waiting = asyncio.ensure_future(watching.watch_trades(BUSY))
            await asyncio.sleep(0)
            waiting.cancel()
            trades += await watching.watchTradesForSymbols([BUSY])
        assert [int(one["id"]) - int(trades[0]["id"]) for one in trades] == list(range(len(trades)))
        candle = (await watching.watch_ohlcv(BUSY, "1d"))[-1]
        assert candle[:2] == plain.fetch_ohlcv(BUSY, "1d", candle[0], 1)[0][:2]
        assert watching.ohlcvs[BUSY]["1d"][-1] == candle
        for name, call in (
            ("fetch_status", fetching.fetch_status),
            ("watch_ticker", partial(watching.watch_ticker, BUSY)),
        ):
            with pytest.raises(ccxt.NotSupported, match=rf"never contacted, .* {name}\(\)"):
                await call()
        await asyncio.gather(fetching.close(), watching.close())

    asyncio.run(program())


def test_funding_and_mark_candles_equal_those_of_plain_ccxt(plain, attached):
    for name in ("fetch_mark_ohlcv", "fetch_index_ohlcv"):
        assert getattr(attached, name)(PERPETUAL, "1h", MARCH, 3) == getattr(plain, name)(PERPETUAL, "1h", MARCH, 3)
    before_listing = plain.parse8601("2019-08-01T00:00:00Z")
    ours, theirs = (one.fetch_funding_rate_history(PERPETUAL, before_listing, 10) for one in (attached, plain))
    assert (without_info(ours), len(ours)) == (without_info(theirs), 10)


def test_tickers_and_a_contracts_state_have_ccxts_shape_and_live_prices(plain, attached):
    theirs, ours = plain.fetch_ticker(BUSY), attached.fetch_ticker(BUSY)
    assert ours.keys() == theirs.keys()
    assert ours["low"] <= ours["last"] <= ours["high"]
    assert ours["bid"] < ours["ask"]
    for name in ("last", "bid", "open", "baseVolume", "quoteVolume"):
        assert ours[name] == pytest.approx(theirs[name], rel=0.02), name
    assert attached.fetch_bids_asks([BUSY])[BUSY]["askVolume"] > 0
    assert {BUSY, ETH} <= attached.fetch_tickers().keys() - {PERPETUAL} == attached.fetch_bids_asks().keys()
    rate = attached.fetch_funding_rate(PERPETUAL)
    assert rate.keys() == plain.parse_funding_rate({"symbol": "BTCUSDT"}).keys()
    assert rate["timestamp"] <= rate["fundingTimestamp"] <= rate["timestamp"] + 8 * 3_600_000
    interest = [one.fetch_open_interest(PERPETUAL)["openInterestAmount"] for one in (attached, plain)]
    assert interest[0] == pytest.approx(interest[1], rel=0.02)


def test_order_books_have_ccxts_shape(client, plain, attached):
    async def watched():
        exchange = attach(ccxt.pro.binance(), client=client, simulated=True)
        books = [await exchange.watch_order_book(BUSY, 5), await exchange.watch_order_book_for_symbols([BUSY], 5)]
        # Closing empties the books.
        books = deepcopy(books)
        await exchange.close()
        return books

    theirs = plain.fetch_order_book(BUSY, 5)
    for book in (attached.fetch_order_book(BUSY, 5), *asyncio.run(watched())):
        assert (book.keys(), book["symbol"], len(book["bids"]), len(book["asks"])) == (theirs.keys(), BUSY, 5, 5)
        assert book["bids"][1][0] < book["bids"][0][0] < book["asks"][0][0] < book["asks"][1][0]

    def is_equal():
        theirs, ours = plain.fetch_order_book(ETH, 5), attached.fetch_order_book(ETH, 5)
        return all(ours[name] == theirs[name] for name in ("bids", "asks"))

    wait_until(is_equal, what="a book that equals the exchange's")


def test_what_could_trade_on_wrong_prices_is_refused(client, attached):
    with pytest.raises(ccxt.NotSupported, match="simulated=True"):
        attach(ccxt.binance(), client=client)
    with pytest.raises(ccxt.NotSupported, match="BITSTAMP"):
        attach(ccxt.bitstamp(), client=client, simulated=True)
    with pytest.raises(ccxt.NotSupported, match="sandbox"):
        attach(ccxt.binance({"sandbox": True}), client=client, simulated=True)
    with pytest.raises(ccxt.NotSupported, match="sandbox"):
        attached.set_sandbox_mode(True)
    for call in (attached.fetch_balance, lambda: attached.create_order(ETH, "limit", "buy", 1, 1_000)):
        with pytest.raises(ccxt.NotSupported, match="never contacted"):
            call()
    with pytest.raises(ccxt.BadSymbol):
        attached.fetch_ohlcv("ETH/USTD")
    with Client(request_port=free_port(), subscribe_port=free_port()) as absent, pytest.raises(ccxt.NetworkError):
        attach(ccxt.binance({"timeout": 100}), client=absent, simulated=True)


def test_a_feed_that_is_down_raises_instead_of_returning_old_trades(platform, attached):
    assert attached.fetch_trades(BUSY, limit=5)

    def raises():
        try:
            attached.fetch_trades(BUSY, limit=5)
        except ccxt.NetworkError as error:
            return "not current" in str(error)

    with platform.stopped(next(name for name in platform.parts() if name.startswith("ingestor"))):
        wait_until(raises, what="the stale feed to be noticed")
    wait_until(lambda: not raises(), what="the feed to return", deadline_s=120)


@pytest.mark.release
def test_ten_bots_cost_the_exchange_hardly_more_than_one(platform, client):
    def requests_of(count, symbol):
        def bot(exchange):
            together.wait()
            assert len(exchange.fetch_ohlcv(symbol, "1m", MARCH, 10_000)) == 10_000
            together.wait()
            return len(exchange.fetch_ohlcv(symbol, "1h", limit=100))

        def asked():
            return platform.simulation("/control/requests")["paths"].get("/binance/api/v3/klines", {"count": 0})[
                "count"
            ]

        bots = [attach(ccxt.binance(), client=client, simulated=True) for _ in range(count)]
        before, together = asked(), threading.Barrier(count, timeout=300)
        with ThreadPoolExecutor(count) as pool:
            assert min(pool.map(bot, bots)) >= 99
        return asked() - before

    one, ten = requests_of(1, "SOL/USDT"), requests_of(10, "DOGE/USDT")
    assert 10 <= ten <= 1.2 * one, (one, ten)


BOT = """
import ccxt, json, sys
exchange = ccxt.binance({"apiKey": "key", "secret": "secret"})
assert "fetch" in vars(exchange) and "relay_client" not in sys.modules
print(json.dumps(exchange.fetch_ohlcv("ETH/USDT", "1h", int(sys.argv[1]), 30)))
try:
    exchange.fetch_balance()
except ccxt.NotSupported:
    sys.exit(7)
"""


def test_relay_run_attaches_a_program_without_the_sdk(platform, plain):
    done = platform.command("run", "--simulated", "--", sys.executable, "-c", BOT, str(MARCH))
    assert done.returncode == 7, done.stderr
    assert re.search(r"served: .*fetch_ohlcv 1\b.*\nrelay run: refused: fetch_balance 1\n", done.stderr), done.stderr
    assert json.loads(done.stdout) == plain.fetch_ohlcv(ETH, "1h", MARCH, 30)
    for arguments, cause in ((("--", sys.executable), "--simulated"), (("--simulated", sys.executable, "-uI"), "-uI")):
        refused = platform.command("run", *arguments, "-c", "print('started')")
        assert (refused.returncode, refused.stdout, cause in refused.stderr) == (2, "", True)
