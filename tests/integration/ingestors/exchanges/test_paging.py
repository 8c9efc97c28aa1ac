"""Endpoints that cut pages short, round times or drop old bars: a bar that exists is never recorded as absent."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime
from decimal import Decimal

import pytest
from aiohttp import web

from ingestors.exchanges.kraken.fills import KrakenFiller
from relay.model.ranges import Range
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import Bench, batches, bench, covered, history_request, rows, through_ccxt
from tests.support.feeds.live import SECOND_NS

FIRST, DAY = 1_704_067_200, 86_400
BITSTAMP_MARKET = {
    "market_symbol": "btcusd",
    "name": "BTC/USD",
    "description": "Bitcoin / U.S. dollar",
    "base_currency": "BTC",
    "counter_currency": "USD",
    "market_type": "SPOT",
    "trading": "Enabled",
    "base_decimals": 8,
    "counter_decimals": 0,
    "minimum_order_value": "10",
    "minimum_order": "10 USD",
}
Pick = Callable[[range], Sequence[int]]
"""Turns the bar starts that were asked for into those that are sent."""


def seconds(start: int, end: int) -> Range:
    return Range(start * SECOND_NS, end * SECOND_NS)


def starts(used: Bench) -> list[int]:
    return [row.timestamp // SECOND_NS for row in rows(batches(used.log))]


def bitstamp(pick: Pick) -> Callable[[web.BaseRequest], object]:
    def answer(request: web.BaseRequest) -> object:
        if "ohlc" not in request.path:
            return [BITSTAMP_MARKET]
        step, start, limit = (int(request.query[name]) for name in ("step", "start", "limit"))
        start += -start % step
        numbers = dict.fromkeys(("open", "high", "low", "close", "volume"), "1")
        sent = pick(range(start, start + limit * step, step))
        return {"data": {"ohlc": [{"timestamp": str(at), **numbers} for at in sent]}}

    return answer


def moved(asked: range, start: int) -> range:
    return range(start, start + len(asked) * asked.step, asked.step)


async def fetch_five_hours(pick: Pick, *, period_seconds: int = 60) -> tuple[Bench, str]:
    async with stand_in(bitstamp(pick)) as server:
        used = through_ccxt("BITSTAMP", server.url)
        request = history_request("BTC/USD.BITSTAMP", seconds(FIRST, FIRST + 18_000), period_seconds=period_seconds)
        return used, (await used.run(request)).code


@pytest.mark.parametrize(
    "pick",
    [lambda asked: asked[:24], lambda asked: asked[:30], lambda asked: asked[-50:], lambda asked: asked[1:]],
    ids=["the first 24", "the first 30", "the last 50", "an exclusive start"],
)
@in_loop
async def test_short_pages_yield_every_bar(pick):
    used, code = await fetch_five_hours(pick)
    assert (code, starts(used)) == ("", list(range(FIRST, FIRST + 18_000, 60)))
    assert covered(batches(used.log)) == [seconds(FIRST, FIRST + 18_000)]


@pytest.mark.parametrize(("period_seconds", "first_minute"), [(60, 41), (120, 42)])
@in_loop
async def test_bars_that_the_exchange_has_dropped_are_missing_not_empty(period_seconds, first_minute):
    used, code = await fetch_five_hours(
        lambda asked: moved(asked, max(asked.start, FIRST + 41 * 60)), period_seconds=period_seconds
    )
    first = FIRST + first_minute * 60
    assert (code, starts(used)) == ("BEFORE_LISTING", list(range(first, FIRST + 18_000, period_seconds)))
    assert covered(batches(used.log)) == [seconds(first, FIRST + 18_000)]


@in_loop
async def test_the_newest_bars_in_answer_to_an_early_start_are_not_taken_for_the_oldest():
    def pick(asked: range) -> Sequence[int]:
        if asked.start < FIRST - 365 * DAY:
            return moved(asked, FIRST + DAY)
        return [at for at in asked if not FIRST <= at < FIRST + 120]

    used, code = await fetch_five_hours(pick)
    assert (code, starts(used)) == ("", list(range(FIRST + 120, FIRST + 18_000, 60)))


@in_loop
async def test_an_error_page_in_place_of_the_market_list_does_not_make_the_ticker_unknown():
    pages, serve = [web.Response(text="<html>Just a moment</html>", content_type="text/html")], bitstamp(list)
    async with stand_in(lambda request: pages.pop() if pages else serve(request)) as server:
        used = through_ccxt("BITSTAMP", server.url)
        # This client keeps the answer for a second, which does not pass on the test's clock.
        used.exchange.adapter.client.options["fetchMarkets"] = {"expires": -1}
        result = await used.run(history_request("BTC/USD.BITSTAMP", seconds(FIRST, FIRST + 600)))
    assert (result.code, result.rows) == ("", 10)


@in_loop
async def test_a_market_that_was_suspended_for_years_keeps_its_earlier_history():
    listed, suspended, relisted = FIRST - 1_500 * DAY, FIRST - 900 * DAY, FIRST

    def coinbase(request: web.BaseRequest) -> object:
        if request.path == "/products":
            return [{"id": "XRP-USD", "base_currency": "XRP", "quote_currency": "USD"}]
        if request.path == "/time":
            return {"iso": "2024-06-01T00:00:00Z"}
        start, end = (int(datetime.fromisoformat(request.query[name]).timestamp()) for name in ("start", "end"))
        asked = range(start, end + 1, int(request.query["granularity"]))
        return [[at, 1, 1, 1, 1, 1] for at in reversed(asked) if listed <= at < suspended or at >= relisted]

    async with stand_in(coinbase) as server:
        used = bench("COINBASE", base_urls={"coinbase": server.url})
        await used.runner.run(
            history_request("XRP/USD.COINBASE", seconds(relisted - 600, relisted + 600)), lambda *_: None
        )
        result = await used.run(
            history_request("XRP/USD.COINBASE", seconds(listed - DAY, listed + 5 * DAY), period_seconds=DAY)
        )
    assert (result.code, result.rows) == ("BEFORE_LISTING", 5)
    assert "since 2019-11-23" in result.message


KRAKEN_TRADES_NS = [(FIRST - 30) * SECOND_NS, *[(FIRST + 5) * SECOND_NS + 982_277_754] * 2]


def kraken(request: web.BaseRequest) -> object:
    """Compares ``since`` with nanoseconds, and shows times that are rounded up, as recorded answers do."""
    if request.path.endswith("AssetPairs"):
        return {"error": [], "result": {} if request.query else {"X": {"altname": "XBTUSD", "wsname": "XBT/USD"}}}
    if request.path.endswith("Time"):
        return {"error": [], "result": {"unixtime": FIRST + DAY}}
    since = int(request.query.get("since", 0))
    found = [(n, ns) for n, ns in enumerate(KRAKEN_TRADES_NS, 1) if ns > since][: int(request.query["count"])]
    trades = [["1", "1", str(round(Decimal(ns) / SECOND_NS, 6)), "b", "l", "", n] for n, ns in found]
    return {"error": [], "result": {"X": trades, "last": str(found[-1][1] if found else since)}}


@in_loop
async def test_krakens_rounded_time_finds_the_last_trade_of_a_quiet_market_again():
    async with stand_in(kraken) as server:
        used = bench("KRAKEN", base_urls={"kraken": server.url})
        result = await used.run(history_request("BTC/USD.KRAKEN", seconds(FIRST, FIRST + 600)))
    assert (result.code, [row.trades for row in rows(batches(used.log))]) == ("NO_DATA", [2])
    assert covered(batches(used.log)) == [seconds(FIRST, FIRST + 60)]


@in_loop
async def test_krakens_rounded_time_hides_no_trade_of_the_same_instant_from_a_gap_fill():
    async with stand_in(kraken) as server:
        used = bench("KRAKEN", base_urls={"kraken": server.url})
        listing = await used.exchange.markets.find("BTC/USD.KRAKEN")
        filler = KrakenFiller(used.exchange.host, clock=used.clock.clock())
        pages = filler.fill(listing, first=3, last=3, after_time_ns=round(KRAKEN_TRADES_NS[1], -3))
        numbers = [trade.number async for page in pages for trade in page]
        await used.exchange.adapter.close()
    assert numbers == [3]
