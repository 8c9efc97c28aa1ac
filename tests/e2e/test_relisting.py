"""A recorded market is relisted, and its trade ids start again: both series are stored, and the user is told."""

import asyncio
import json
import threading
import time
from contextlib import closing, suppress

import pytest
from aiohttp import web

from relay.model.id_series import SERIES_STEP
from relay_client import Gap, Tick
from tests.support.platform import Platform
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(900)]

TICKER = "ABC/USDT.BINANCE"
OLD_FIRST = 1_000_000


class RelistingBinance:
    """Has one market, which trades ten times a second while it is subscribed.

    Attributes:
        trades: the id and the microseconds of each.
    """

    def __init__(self):
        self.trades = []
        self._next_id = OLD_FIRST
        self._ready = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), daemon=True)
        self._thread.start()
        assert self._ready.wait(60)

    def relist(self):
        self._loop.call_soon_threadsafe(setattr, self, "_next_id", 1)

    def close(self):
        self._loop.call_soon_threadsafe(self._closed.set_result, None)
        self._thread.join(60)

    async def _serve(self):
        self._loop = asyncio.get_running_loop()
        self._closed = self._loop.create_future()
        self._socket = None
        app = web.Application()
        app.add_routes([web.get("/stream", self._stream), web.get("/api/v3/{call:.*}", self._rest)])
        runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        self.port = runner.addresses[0][1]
        self._ready.set()
        while not (await asyncio.wait([self._closed], timeout=0.1))[0]:
            if self._socket is not None:
                await self._trade()
        await runner.cleanup()

    async def _trade(self):
        time_us = time.time_ns() // 1000
        trade = {"e": "trade", "s": "ABCUSDT", "t": self._next_id, "p": "5", "q": "1", "T": time_us, "m": False}
        self.trades.append((self._next_id, time_us))
        self._next_id += 1
        with suppress(ConnectionError):
            await self._socket.send_json({"stream": "abcusdt@trade", "data": trade})

    async def _stream(self, request):
        socket = web.WebSocketResponse(compress=False)
        await socket.prepare(request)
        async for message in socket:
            await socket.send_json({"result": None, "id": json.loads(message.data)["id"]})
            self._socket = socket
        return socket

    async def _rest(self, request):
        filters = [{"filterType": "PRICE_FILTER", "tickSize": "1"}, {"filterType": "LOT_SIZE", "stepSize": "1"}]
        market = {
            "symbol": "ABCUSDT",
            "baseAsset": "ABC",
            "quoteAsset": "USDT",
            "status": "TRADING",
            "filters": filters,
        }
        answers = {"time": {"serverTime": time.time_ns() // 10**6}, "exchangeInfo": {"symbols": [market]}}
        return web.json_response(answers.get(request.match_info["call"], []))


@pytest.fixture
def exchange():
    with closing(RelistingBinance()) as running:
        yield running


@pytest.fixture
def platform(tmp_path, monkeypatch, exchange):
    monkeypatch.setenv("RELAY_INGESTOR_EXCHANGE__BINANCE__BASE_URL", f"http://127.0.0.1:{exchange.port}")
    monkeypatch.setenv("RELAY_INGESTOR_EXCHANGE__BINANCE__SOCKET_URL", f"ws://127.0.0.1:{exchange.port}")
    monkeypatch.setenv("RELAY_INGESTOR_EXCHANGE__BINANCE__FALLBACK_URL", "")
    monkeypatch.setenv("RELAY_UP_EXCHANGES", '["BINANCE"]')
    with closing(Platform(tmp_path / "data", "--event-log", "embedded")) as running:
        yield running


def test_both_series_are_delivered_and_stored_and_only_the_time_between_is_missing(platform, exchange):
    with platform.client() as client:
        client.recordings.add(TICKER, timeout=120)

        def stored():
            return client.ticks(TICKER, last="1h", timeout=120)

        delivered = []
        gaps = []
        with client.subscribe(TICKER, timeout=120) as subscription:
            wait_until(lambda: len(stored()) > 100, what="old trades", deadline_s=240)
            exchange.relist()
            for item in subscription.items():
                if isinstance(item, Gap):
                    gaps.append(item)
                elif isinstance(item, Tick):
                    delivered.append((int(item.trade_id), item.time_ns))
                    if delivered[-1][0] >= SERIES_STEP + 20:
                        break
        true = [(one + SERIES_STEP if one < OLD_FIRST else one, time_us * 1000) for one, time_us in exchange.trades]
        assert delivered == true[true.index(delivered[0]) : true.index(delivered[-1]) + 1]
        assert any(gap.is_id_restart for gap in gaps)

        wait_until(lambda: list(stored())[-1].time_ns > delivered[-1][1], what="new trades", deadline_s=240)
        ticks = client.ticks(TICKER, start=delivered[0][1] + 1, end=delivered[-1][1] + 1, unit="ns", timeout=120)
        assert [(int(tick.trade_id), tick.time_ns) for tick in ticks] == delivered[1:]
        [missing] = ticks.completeness.missing_ranges
        last_old_ns = max(time_ns for number, time_ns in true if number < SERIES_STEP)
        assert (missing.start_ns, missing.end_ns) == (last_old_ns, dict(true)[SERIES_STEP + 1] + 1)

    def events():
        shown = platform.command("events", "--newest", "20", "--json")
        assert shown.returncode == 0, shown.stderr
        return shown.stdout

    assert "ids have started again" in wait_until(events, what="the event", deadline_s=120, every_s=1)
