"""Exchanges that publish and correct late: whatever counts as covered is final, whatever the local clock says."""

from __future__ import annotations

from decimal import Decimal
from email.utils import formatdate

import pytest
from aiohttp import web

from relay.model.ranges import Range, from_wire, union
from relay.model.times import format_ns, parse_iso_ns
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import Bench, batches, bench, covered, history_request, rows, through_ccxt
from tests.support.feeds.live import SECOND_NS

OPENED = 1_600_041_600
NOW = OPENED + 7_200 + 20
"""Years before the local clock."""
TRADE_SECONDS = 10


def candles(period: int, settling: int, start: int, end: int) -> list[tuple[int, int]]:
    """Return start and volume. A candle is absent for half of the settling time, and too small for the rest."""
    ages = {time: NOW - time - period for time in range(OPENED, NOW, period) if start <= time <= end}
    return [(time, period // TRADE_SECONDS - (age < settling)) for time, age in ages.items() if age >= settling // 2]


def kraken(request: web.BaseRequest) -> object:
    since = int(request.query.get("since", 0))
    match request.path.rpartition("/")[2]:
        case "Time":
            return {"result": {"unixtime": NOW}}
        case "AssetPairs":
            return {"result": {"AB": {"wsname": "A/B"}}}
        case "OHLC":
            found = candles(60 * int(request.query["interval"]), 300, since + 1, NOW)
            return {"result": {"AB": [[time, *"11111", str(volume), 1] for time, volume in found]}}
    times = [time for time in range(OPENED, NOW - 59, TRADE_SECONDS) if time * SECOND_NS > since]
    trades = [["1", "1", time, "b", "l", "", time // TRADE_SECONDS] for time in times]
    return {"result": {"AB": trades, "last": str(times[-1] * SECOND_NS if times else since)}}


def coinbase(request: web.BaseRequest) -> object:
    if request.path == "/time":
        return {"iso": format_ns(NOW * SECOND_NS)}
    if request.path == "/products":
        return [{"id": "A-B", "base_currency": "A", "quote_currency": "B"}]
    start, end = (parse_iso_ns(request.query[name]) // SECOND_NS for name in ("start", "end"))
    found = candles(int(request.query["granularity"]), 600, start, end)
    return [[time, 1, 1, 1, 1, volume] for time, volume in reversed(found)]


def bitvavo(request: web.BaseRequest) -> object:
    match request.path.rpartition("/")[2]:
        case "time":
            return {"time": NOW * 1_000}
        case "markets":
            return [{"market": "A-B", "status": "trading", "base": "A", "quote": "B", "tickSize": "1"}]
        case "assets":
            return []
    interval = request.query["interval"]
    period = int(interval[:-1]) * {"m": 60, "h": 3_600, "d": 86_400}[interval[-1]]
    found = candles(period, 600, *(int(request.query[name]) // 1_000 for name in ("start", "end")))
    return [[time * 1_000, *"1111", str(volume)] for time, volume in reversed(found)]


def open_bench(name: str, url: str) -> Bench:
    return through_ccxt(name, url) if name == "BITVAVO" else bench(name, base_urls={name.lower(): url})


@pytest.mark.parametrize(
    ("name", "period", "settling"),
    [
        ("KRAKEN", 30, 60),
        *(("KRAKEN", period, 300) for period in (60, 120, 3_600)),
        *((name, period, 600) for name in ("COINBASE", "BITVAVO") for period in (60, 120, 3_600)),
    ],
)
@in_loop
async def test_only_settled_bars_are_covered_and_the_rest_is_provisional(name, period, settling):
    async with stand_in({"KRAKEN": kraken, "COINBASE": coinbase, "BITVAVO": bitvavo}[name]) as server:
        used = open_bench(name, server.url)
        wanted = Range(OPENED * SECOND_NS, (OPENED + 10_800) * SECOND_NS)
        result = await used.run(history_request(f"A/B.{name}", wanted, period_seconds=period))
    found = batches(used.log)
    settled_ns, closed_ns = (time // period * period * SECOND_NS for time in (NOW - settling, NOW))
    assert result.code == "NOT_CLOSED_YET", result.message
    assert covered(found) == [Range(wanted.start_ns, settled_ns)]
    assert union(span for batch in found for span in from_wire(batch.provisional)) == [Range(settled_ns, closed_ns)]
    volumes = {row.timestamp: Decimal(row.volume) for row in rows(found) if row.timestamp < settled_ns}
    assert volumes == dict.fromkeys(range(wanted.start_ns, settled_ns, period * SECOND_NS), period // TRADE_SECONDS)


@pytest.mark.parametrize(("end", "is_refused"), [(10_800, True), (3_600, False)])
@in_loop
async def test_without_the_exchanges_time_a_clock_that_is_ahead_makes_no_running_bar_final(end, is_refused):
    def answer(request: web.BaseRequest) -> object:
        return web.json_response(
            bitvavo(request), headers={"Date": formatdate(NOW - 7_200, usegmt=True), "Age": "7200"}
        )

    async with stand_in(answer) as server:
        used = through_ccxt("BITVAVO", server.url)
        used.exchange.adapter.client.has["fetchTime"] = False
        result = await used.run(history_request("A/B.BITVAVO", Range(OPENED * SECOND_NS, (OPENED + end) * SECOND_NS)))
    assert (result.success, "synchronise" in result.message) == (not is_refused, is_refused)
    assert covered(batches(used.log))[-1].end_ns <= (NOW - 600) * SECOND_NS
