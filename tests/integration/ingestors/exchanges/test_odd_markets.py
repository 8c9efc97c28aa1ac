"""History where days begin at another hour, and of markets that no longer trade."""

from __future__ import annotations

from dataclasses import replace
from decimal import Decimal
from unittest.mock import AsyncMock

import pytest
from aiohttp import web

from ingestors.engine.values import BarsPage, Capabilities
from ingestors.exchanges.ccxt.rest import keep_numbers_as_text
from relay.model.ranges import Range
from tests.support.exchanges.stand_in import in_loop, stand_in
from tests.support.feeds.ingestors import (
    Script,
    batches,
    bench,
    covered,
    history,
    history_request,
    minute,
    minutes,
    rows,
    through_ccxt,
)
from tests.support.feeds.live import SECOND_NS

HOUR, DAY = 3_600, 86_400
FIRST = 1_704_067_200
DAYS = Range(FIRST * SECOND_NS, (FIRST + 3 * DAY) * SECOND_NS)


def in_gmt_8(request: web.BaseRequest) -> object:
    """Bitstamp's shape with bars counted from 16:00 UTC; the volume of each hour is its number."""
    step, start, limit = (int(request.query[name]) for name in ("step", "start", "limit"))
    starts = [start - (start + 8 * HOUR) % step + n * step for n in range(limit)]
    prices = dict.fromkeys(("open", "high", "low", "close"), "1")
    return {"data": {"ohlc": [{"timestamp": str(at), "volume": str(volume(at, step)), **prices} for at in starts]}}


def volume(start: int, seconds: int) -> int:
    return sum(range(start // HOUR, (start + seconds) // HOUR))


@pytest.mark.parametrize("period", [6 * HOUR, DAY])
@in_loop
async def test_bars_of_another_time_zone_are_built_from_shorter_ones(period):
    async with stand_in(in_gmt_8) as server:
        used = through_ccxt("BITSTAMP", server.url)
        client = used.exchange.adapter.client
        client.fetch_currencies = AsyncMock(return_value={})
        client.fetch_markets = AsyncMock(
            return_value=[{"id": "btcusd", "symbol": "BTC/USD", "base": "BTC", "quote": "USD", "spot": True}]
        )
        result = await used.run(history_request("BTC/USD.BITSTAMP", DAYS, period_seconds=period))
    found = batches(used.log)
    assert (result.code, covered(found)) == ("", [DAYS])
    assert [(row.timestamp, Decimal(row.volume), row.incomplete) for row in rows(found)] == [
        (at * SECOND_NS, volume(at, period), False) for at in range(FIRST, FIRST + 3 * DAY, period)
    ]


def test_without_shorter_bars_they_are_refused_by_name():
    shifted = BarsPage((replace(minute(0), start_ns=(FIRST + 16 * HOUR) * SECOND_NS),))
    engine = history(DAYS, period_seconds=DAY, capabilities=Capabilities("HTX", (DAY,), 100))
    found, finish = Script(bars=lambda _: shifted).play(engine)
    assert (finish.code, rows(found), covered(found)) == ("UNSUPPORTED_PERIOD", [], [])
    assert "HTX starts its 1d bars 16h after the UTC grid" in finish.message


@in_loop
async def test_a_range_after_the_end_of_trading_is_answered_without_pauses_and_with_the_reason():
    answers = {
        "/api/v3/exchangeInfo": {"symbols": [{"symbol": "AB", "status": "BREAK", "baseAsset": "A", "quoteAsset": "B"}]},
        "/api/v3/time": {"serverTime": FIRST * 1_000},
    }
    async with stand_in(lambda request: answers.get(request.path, [])) as server:
        used = bench("BINANCE", base_urls={"binance": server.url})
        result = await used.run(history_request("A/B.BINANCE", minutes(0, 60)))
    assert (result.code, used.clock.slept_ns) == ("NO_DATA", [])
    assert "A/B.BINANCE is halted" in result.message


def test_a_real_ccxt_client_parses_numbers_as_text() -> None:
    ccxt = pytest.importorskip("ccxt.async_support")
    client = ccxt.okx()
    keep_numbers_as_text(client)
    parsed = client.parse_json('{"a": 0.1234567890123456789}')
    assert parsed == {"a": "0.1234567890123456789"}
    row = client.parse_ohlcv(["1700000040000", "0.0000001", "2", "1", "1", "123456789012345678"], None)
    assert row[1:] == ["0.0000001", "2", "1", "1", "123456789012345678"]
