"""A ccxt.pro object's caches move between its calls, and never hold old data as current."""

import asyncio
import queue
from collections import defaultdict

import pytest

from relay_client.ccxt.patch import Attachment, Tally

ccxt = pytest.importorskip("ccxt")
pro = pytest.importorskip("ccxt.pro")
SYMBOL, TICKER = "ETH/USDT", "ETH/USDT.BINANCE"


class Relay:
    """Answers each watched topic with what a test has put there."""

    def __init__(self):
        self.answers = defaultdict(queue.Queue)
        self.cursors = []

    def put(self, kind, *rows):
        self.answers[f"{TICKER}|{kind}"].put({"result": {"cursor": 1, "rows": list(rows)}})

    def answer(self, question):
        if question["call"] == "ticker":
            return {"result": TICKER}
        if question["call"] != "watch":
            return {"error": "ExchangeNotAvailable", "text": "no slot"}
        self.cursors.append(question["cursor"])
        return self.answers[question["topic"]].get()


def attached(kind, relay, tally=None):
    exchange = kind()
    market = {"id": "ETHUSDT", "symbol": SYMBOL, "base": "ETH", "quote": "USDT", "type": "spot", "spot": True}
    exchange.set_markets([exchange.safe_market_structure(market)])
    relay.attachment = Attachment(exchange, relay.answer, is_simulated=False, tally=tally)
    relay.attachment.install()
    return exchange


def book(bid):
    return {"bids": [[bid, 1]], "asks": [[bid + 1, 1]], "timestamp": bid, "nonce": bid}


def trade(number):
    return [number, str(number), "buy", "1", "1"]


async def until(condition):
    while not condition():  # noqa: ASYNC110 - ccxt's caches announce no change
        await asyncio.sleep(0)


def run(program):
    async def closed_after():
        relay = Relay()
        async with attached(pro.binance, relay) as exchange:
            await program(exchange, relay)
        await until(lambda: len(asyncio.all_tasks()) == 1)

    asyncio.run(closed_after())


def test_caches_and_returned_books_move_without_another_call():
    async def program(exchange, relay):
        for kind, row in (("book:100", book(1)), ("tick", trade(1)), ("ohlc:60", [0, 1, 1, 1, 1, 1])):
            relay.put(kind, row)
        kept = await exchange.watch_order_book(SYMBOL)
        await exchange.watch_trades(SYMBOL)
        await exchange.watch_ohlcv(SYMBOL)
        for kind, row in (("book:100", book(2)), ("tick", trade(2)), ("ohlc:60", [0, 1, 2, 1, 2, 2])):
            relay.put(kind, row)
        await until(lambda: kept["nonce"] == len(exchange.trades[SYMBOL]) == exchange.ohlcvs[SYMBOL]["1m"][0][4] == 2)
        assert exchange.orderbooks[SYMBOL] is kept
        assert [one["id"] for one in await exchange.watch_trades(SYMBOL)] == ["2"]

    run(program)


def test_a_feed_that_fails_empties_its_cache_and_the_next_call_says_why():
    async def program(exchange, relay):
        relay.put("book:100", book(1))
        kept = await exchange.watch_order_book(SYMBOL)
        relay.answers[f"{TICKER}|book:100"].put({"error": "ExchangeNotAvailable", "text": "not current"})
        await until(lambda: SYMBOL not in exchange.orderbooks)
        assert (kept["bids"], kept["asks"]) == ([], [])
        with pytest.raises(ccxt.NetworkError, match="not current"):
            await exchange.watch_order_book(SYMBOL)
        relay.put("book:100", book(3))
        assert (await exchange.watch_order_book(SYMBOL))["nonce"] == 3

    run(program)


def test_recovered_trades_take_their_place_in_the_result_and_the_cache():
    async def program(exchange, relay):
        relay.put("tick", trade(1), trade(4))
        await exchange.watch_trades(SYMBOL)
        relay.put("tick", trade(3), trade(2), trade(5))
        assert [one["id"] for one in await exchange.watch_trades(SYMBOL)] == ["2", "3", "5"]
        assert [one["id"] for one in exchange.trades[SYMBOL]] == ["1", "2", "3", "4", "5"]

    run(program)


def test_a_failure_costs_neither_the_unread_trades_nor_those_until_the_next_call():
    async def program(exchange, relay):
        relay.put("tick", trade(1))
        await exchange.watch_trades(SYMBOL)
        relay.put("tick", trade(2))
        relay.answers[f"{TICKER}|tick"].put({"error": "ExchangeNotAvailable", "text": "not current"})
        await until(lambda: SYMBOL not in exchange.trades)
        assert [one["id"] for one in await exchange.watch_trades(SYMBOL)] == ["2"]
        with pytest.raises(ccxt.NetworkError, match="not current"):
            await exchange.watch_trades(SYMBOL)
        relay.put("tick", trade(3))
        await exchange.watch_trades(SYMBOL)
        assert relay.cursors[:4] == [None, 1, 1, 1]

    run(program)


def test_two_waiting_calls_get_the_same_and_a_cancelled_one_loses_nothing():
    async def program(exchange, relay):
        calls = [asyncio.ensure_future(exchange.watch_trades(SYMBOL)) for _ in range(3)]
        topics = relay.attachment._watches._topics
        await until(lambda: topics and len(topics[f"{TICKER}|tick"].waiters) == 3)
        calls.pop().cancel()
        relay.put("tick", trade(1), trade(2))
        assert [[one["id"] for one in trades] for trades in await asyncio.gather(*calls)] == [["1", "2"]] * 2
        waiting = asyncio.ensure_future(exchange.watch_trades(SYMBOL))
        await until(lambda: topics[f"{TICKER}|tick"].waiters)
        await exchange.un_watch_trades(SYMBOL)
        with pytest.raises(ccxt.ExchangeClosedByUser):
            await waiting
        assert SYMBOL not in exchange.trades

    run(program)


def test_a_call_for_more_levels_serves_the_one_that_waits_too():
    async def program(exchange, relay):
        few = asyncio.ensure_future(exchange.watch_order_book(SYMBOL, 5))
        await until(lambda: relay.answers)
        many = asyncio.ensure_future(exchange.watch_order_book(SYMBOL, 20))
        while not (few.done() and many.done()):
            relay.put("book:20", book(1))
            await asyncio.wait([few, many], timeout=0.01)
        assert few.result() is many.result() is exchange.orderbooks[SYMBOL]

    run(program)


def test_what_the_relay_cannot_answer_goes_to_the_exchange_and_is_counted():
    class Binance(ccxt.binance):
        def fetch(self, url, *_):
            return {"symbol": "ETHUSDT", "lastPrice": "5", "serverTime": 1, "url": url}

    tally = Tally()
    exchange = attached(Binance, Relay(), tally)
    assert exchange.fetch_ticker(SYMBOL)["last"] == 5
    assert exchange.fetchTime() == 1
    assert tally.take() == [("passed on", "fetch_ticker", 1), ("passed on", "fetch_time", 1)]
