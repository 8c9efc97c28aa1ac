"""Ordinary requests through the real ccxt clients, against local servers that page and refuse as the exchanges do."""

from __future__ import annotations

from decimal import Decimal

import pytest
from aiohttp import web

from relay.eventlog import TICKER_STATS_TOPIC
from relay.model.ranges import Range
from relay.protocol.envelope import decode_record
from relay.protocol.v1 import work_pb2
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import batches, bench, covered, history_request, rows, through_ccxt
from tests.support.feeds.live import SECOND_NS

pytest.importorskip("ccxt")

HOUR, DAY = 3_600, 86_400
TODAY = 1_767_225_600
"""The exchanges' day, 2026-01-01. It is fixed, because the date decides where a quiet market's trades fall."""
NOW = TODAY + 5 * HOUR
PERIODS = {"1m": 60, "5m": 300, "15m": 900, "30m": 1_800, "60m": HOUR, "4h": 4 * HOUR, "1d": DAY}
LONG_AGO = 1_600_041_600


def seconds(start, end):
    return Range(start * SECOND_NS, end * SECOND_NS)


def mexc(oldest, *, every=60, refused=(), failing=()):
    """A market that trades once in ``every`` seconds; ``oldest(period)`` is the oldest bar that is served."""

    def answer(request):
        query = request.query
        if request.path.endswith("/time"):
            return {"serverTime": NOW * 1_000}
        if request.path.endswith("/exchangeInfo"):
            names = {"symbol": "BTCUSDT", "baseAsset": "BTC", "quoteAsset": "USDT"}
            return {"symbols": [{**names, "status": "1", "isSpotTradingAllowed": True}]}
        if not request.path.endswith("/klines") or query["interval"] in failing:
            return web.Response(status=502, text="Bad Gateway")
        if (period := PERIODS.get(query["interval"])) is None or query["interval"] in refused:
            return web.json_response({"msg": "Invalid interval.", "code": -1121}, status=400)
        first = -(-max(int(query["startTime"]) // 1_000, oldest(period)) // period) * period
        starts = [at for at in range(first, min(int(query["endTime"]) // 1_000, NOW), period) if -at % every < period]
        return [[at * 1_000, "1", "2", "1", "2", "1", (at + period) * 1_000, "1"] for at in starts][
            : int(query["limit"])
        ]

    return answer


async def fetch(name, answer, span, period=60, **table):
    async with stand_in(answer) as server:
        used = through_ccxt(name, server.url, **table)
        result = await used.run(history_request(f"BTC/USDT.{name}", span, period_seconds=period))
    return result, batches(used.log), server.asked, sum(used.clock.slept_ns) // SECOND_NS


@in_loop
async def test_minutes_before_the_edge_of_a_longer_period_are_not_stored_as_empty():
    kept = {60: TODAY - 30 * DAY} | dict.fromkeys((300, 900, 1_800), TODAY - 360 * DAY)
    span = seconds(TODAY - 360 * DAY - 16 * HOUR, TODAY - 360 * DAY)
    result, found, _, _ = await fetch("MEXC", mexc(lambda period: kept.get(period, LONG_AGO)), span)
    assert (result.code, covered(found)) == ("BEFORE_LISTING", [])


@pytest.mark.parametrize("every", [60, 11 * HOUR], ids=["busy", "quiet"])
@pytest.mark.parametrize("kept_minutes", [30 * 1_440, 9 * 1_440 + 777, 200 * 1_440 + 13])
@in_loop
async def test_the_retention_edge_is_found_in_few_requests_whatever_is_known_of_it(kept_minutes, every):
    edge = TODAY - kept_minutes * 60
    span = seconds(edge - 100 * DAY, edge + DAY)
    answer = mexc(lambda period: edge if period == 60 else LONG_AGO, every=every)
    result, found, asked, waited = await fetch("MEXC", answer, span)
    traded = [at for at in range(edge, edge + DAY, 60) if at % every == 0]
    assert (result.code, [row.timestamp // SECOND_NS for row in rows(found)]) == ("BEFORE_LISTING", traded)
    assert covered(found) == [seconds(traded[0], edge + DAY)]
    assert len(asked) < 120
    assert waited < 120


@in_loop
async def test_a_listing_is_searched_for_once():
    listed = TODAY - 40 * DAY
    async with stand_in(mexc(lambda _: listed)) as server:
        used = through_ccxt("MEXC", server.url)
        request = history_request("BTC/USDT.MEXC", seconds(TODAY - 1_825 * DAY, TODAY - DAY), period_seconds=DAY)
        first = await used.runner.run(request, lambda *_: None)
        server.asked.clear()
        again = await used.run(request)
    assert [(result.code, result.rows) for result in (first, again)] == [("BEFORE_LISTING", 39)] * 2
    assert sum("klines" in path for path in server.asked) == 3


@pytest.mark.parametrize(
    ("period", "days_ago", "faults", "count"),
    [
        (HOUR, 90, {}, 240),
        (8 * HOUR, 40, {}, 30),
        (4 * HOUR, 40, {"refused": ["4h"]}, 60),
        (HOUR, 41, {"refused": ["1d"]}, 240),
        (HOUR, 41, {"failing": ["1d", "4h"]}, 240),
    ],
)
@in_loop
async def test_neither_a_refused_period_nor_a_failed_probe_nor_the_derivatives_api_ends_a_job(
    period, days_ago, faults, count
):
    span = seconds(TODAY - days_ago * DAY, TODAY - 30 * DAY)
    result, _, asked, _ = await fetch("MEXC", mexc(lambda _: TODAY - 40 * DAY, **faults), span, period)
    assert (result.code, result.rows) == ("BEFORE_LISTING" if days_ago > 40 else "", count)
    assert not [path for path in asked if "contract" in path or "interval=None" in path]


@pytest.mark.parametrize(("depth", "table"), [(10_000, {}), (3_000, {}), (3_000, {"depth_bars": 3_000})])
@in_loop
async def test_an_exchange_that_refuses_old_starts_gives_the_bars_that_it_has(depth, table):
    def gate(request):
        query = request.query
        if request.path.endswith("/spot/time"):
            return {"server_time": NOW * 1_000}
        if request.path.endswith("/spot/currency_pairs"):
            return [{"id": "BTC_USDT", "base": "BTC", "quote": "USDT", "trade_status": "tradable"}]
        if not request.path.endswith("/candlesticks"):
            return []
        period = int(query["interval"][:-1]) * {"s": 1, "m": 60, "h": HOUR, "d": DAY}[query["interval"][-1]]
        if int(query["from"]) < NOW - depth * period:
            return web.json_response({"label": "INVALID_PARAM_VALUE", "message": "too long ago"}, status=400)
        starts = range(-(-int(query["from"]) // period) * period, min(int(query["to"]), NOW) + 1, period)
        return [[str(start), "1", "2", "2", "1", "1", "5", "true"] for start in starts]

    result, _, _, _ = await fetch("GATE", gate, seconds(NOW - 7 * DAY, NOW), **table)
    assert result.code == "BEFORE_LISTING"
    assert depth - 5 <= result.rows <= depth


@in_loop
async def test_the_page_size_is_a_setting():
    _, _, asked, _ = await fetch("MEXC", mexc(lambda _: LONG_AGO), seconds(TODAY - 2 * HOUR, TODAY), page_rows=40)
    assert sum("limit=41" in path for path in asked) == 3


@in_loop
async def test_statistics_are_those_of_spot_markets_where_ccxt_defaults_to_perpetuals():
    def bybit(request):
        category, found = request.query.get("category"), []
        if request.path.endswith("/instruments-info"):
            found = [{"symbol": "BTCUSDT", "baseCoin": "BTC", "quoteCoin": "USDT", "status": "Trading"}]
        if request.path.endswith("/tickers"):
            found = [{"symbol": "BTCUSDT", "lastPrice": "100", "volume24h": "1", "turnover24h": "100"}]
        return {"retCode": 0, "result": {"category": category, "list": found}, "time": NOW * 1_000}

    async with stand_in(bybit) as server:
        used = through_ccxt("BYBITEU", server.url)
        await used.run(work_pb2.DataRequest(job_id="j", attempt=1, ticker="BYBITEU", type="STATISTICS"))
    [record] = used.log.read(TICKER_STATS_TOPIC, partition=0, limit=10)
    assert [(row.ticker, row.last_price) for row in decode_record(record.value)[1].tickers] == [
        ("BTC/USDT.BYBITEU", "100")
    ]
    assert all("category=spot" in path for path in server.asked if "category" in path)


@pytest.mark.parametrize(
    ("period", "volumes"), [(60, ["3.946281917950917", "0.000394628191795092", "1.5"]), (180, ["5.446676546142712092"])]
)
@in_loop
async def test_a_volume_with_19_decimals_is_rounded_to_18(period, volumes):
    start = TODAY - DAY

    def htx(request):
        if request.path.endswith("/candles"):
            row = '{"id":%d,"open":1,"close":1,"low":1,"high":1,"amount":%s}'
            amounts = enumerate(("3.946281917950917", "3.946281917950917E-4", "1.5"))
            return web.Response(
                text='{"status":"ok","data":[' + ",".join(row % (start + 60 * n, a) for n, a in amounts) + "]}"
            )
        data = NOW * 1_000 if request.path.endswith("/timestamp") else []
        if request.path.endswith("/symbols"):
            data = [{"base-currency": "btc", "quote-currency": "usdt", "symbol": "btcusdt", "state": "online"}]
        return {"status": "ok", "code": 200, "data": data}

    result, found, _, _ = await fetch("HTX", htx, seconds(start, start + 180), period)
    assert (result.code, [Decimal(row.volume) for row in rows(found)]) == ("", list(map(Decimal, volumes)))


@in_loop
async def test_with_a_simulation_ccxt_asks_only_there():
    async with stand_in(mexc(lambda _: LONG_AGO)) as server:
        used = bench("MEXC", simulation_url=server.url)
        # Should the redirection fail, the requests end on loopback all the same.
        client = used.exchange.adapter.client
        client.urls["api"] = {
            name: dict.fromkeys(urls, "http://127.0.0.1:1") for name, urls in client.urls["api"].items()
        }
        result = await used.run(history_request("BTC/USDT.MEXC", seconds(TODAY - HOUR, TODAY)))
    assert result.rows == 60
    assert all(path.startswith("/mexc/api/") for path in server.asked)


@in_loop
async def test_a_known_depth_saves_the_search_in_spite_of_its_margin():
    edge = NOW // 60 * 60 - 3_000 * 60
    answer = mexc(lambda period: edge if period == 60 else LONG_AGO)
    span = seconds(edge - 100 * DAY, edge + HOUR)
    result, found, asked, _ = await fetch("MEXC", answer, span, depth_bars=3_000)
    assert (result.code, covered(found)) == ("BEFORE_LISTING", [seconds(edge, edge + HOUR)])
    assert len(asked) < 25
