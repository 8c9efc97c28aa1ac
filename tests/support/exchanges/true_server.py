"""Serves the true exchange on a loopback port, as Binance spot and USD-M."""

import asyncio
import contextlib
import threading
import time

from aiohttp import WSMsgType, web

from tests.support.exchanges.true_exchange import MS, Pong, TrueExchange

_TURN_SECONDS = 0.02


class TrueServer:
    """Its clock is ``offset_ns`` from the host's. Faults are applied with :meth:`do`, on its own thread."""

    def __init__(self, *, offset_ns, quiet_ns):
        self._offset_ns = offset_ns
        self.exchange = TrueExchange(self.now_ns(), quiet_ns=quiet_ns)
        self._sockets = {}
        self._ready = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), daemon=True)
        self._thread.start()
        assert self._ready.wait(60)

    @property
    def environment(self):
        rest, socket = (f"{scheme}://127.0.0.1:{self._port}" for scheme in ("http", "ws"))
        urls = {"BASE_URL": rest, "USDM_URL": rest, "SOCKET_URL": socket, "USDM_SOCKET_URL": socket}
        own = urls | {"FALLBACK_URL": "", "BOOK_DEPTH": "100"}
        names = {f"RELAY_INGESTOR_EXCHANGE__BINANCE__{name}": value for name, value in own.items()}
        return names | {"RELAY_UP_EXCHANGES": '["BINANCE"]'}

    def now_ns(self):
        return time.time_ns() + self._offset_ns

    def do(self, fault, *arguments):
        self._loop.call_soon_threadsafe(getattr(self.exchange, fault), *arguments)

    def close(self):
        self._loop.call_soon_threadsafe(self._closed.set_result, None)
        self._thread.join(60)

    async def _serve(self):
        self._loop = asyncio.get_running_loop()
        self._closed = self._loop.create_future()
        app = web.Application()
        app.add_routes([web.get("/{part:.*}stream", self._stream), web.get("/{api}/{version}/{call:.*}", self._rest)])
        runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        self._port = runner.addresses[0][1]
        self._ready.set()
        while not (await asyncio.wait([self._closed], timeout=_TURN_SECONDS))[0]:
            self.exchange.step(self.now_ns())
            for link, (socket, transport) in list(self._sockets.items()):
                if link.is_cut:
                    transport.abort()
                with contextlib.suppress(ConnectionError):
                    for frame in link.due(self.now_ns()):
                        await (socket.pong(frame.payload) if isinstance(frame, Pong) else socket.send_str(frame))
        await runner.cleanup()

    async def _stream(self, request):
        socket = web.WebSocketResponse(autoping=False, compress=False)
        await socket.prepare(request)
        link = self.exchange.connect()
        self._sockets[link] = socket, request.transport
        try:
            async for message in socket:
                if message.type is WSMsgType.TEXT:
                    link.on_text(message.data, self.now_ns())
                elif message.type is WSMsgType.PING:
                    link.on_ping(message.data, self.now_ns())
        finally:
            del self._sockets[link]
            self.exchange.links.remove(link)
        return socket

    async def _rest(self, request):
        call = request.match_info["call"]
        if call == "depth":
            market = self.exchange.markets[request.query["symbol"]]
            return web.json_response(market.snapshot(is_dated=request.match_info["api"] == "fapi"))
        filters = [{"filterType": "PRICE_FILTER", "tickSize": "1"}, {"filterType": "LOT_SIZE", "stepSize": "1"}]
        shared = {"status": "TRADING", "filters": filters, "quoteAsset": "USDT", "marginAsset": "USDT"}
        markets = [shared | {"symbol": symbol, "baseAsset": symbol[:3]} for symbol in self.exchange.markets]
        answers = {"time": {"serverTime": self.now_ns() // MS}, "exchangeInfo": {"symbols": markets}}
        return web.json_response(answers.get(call, []))
