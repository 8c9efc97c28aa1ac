"""Whole exchanges that enforce their published limits, in memory and in virtual time.

They confirm subscriptions and send nothing else, so that thousands of markets are cheap. The limits are the stand-ins'.
"""

import asyncio
import json
import math
import re
from contextlib import contextmanager
from decimal import Decimal
from unittest.mock import patch

from ingestors.engine.outcomes import CallOutcome, OutcomeKind
from ingestors.engine.values import Listing, ListingStatus
from ingestors.simulation.address_guard import AddressGuard
from ingestors.simulation.socket_values import CloseSession
from ingestors.simulation.stand_in import stand_ins
from relay.model.tickers import parse_ticker
from tests.support.virtual_time import CLOCK, elapse, now

ROUND_TRIP = 0.05
_HANDSHAKE = 3 * ROUND_TRIP
_TCP_TIMEOUT = 5
_BOOKS = re.compile(rb'level2|[@.]depth|"books?[".]|"orderbook\.(?!1\.)|l2Book|\.obu|increment@|"orderbook"|diff_order')
_UNREACHABLE = CallOutcome(OutcomeKind.TRANSIENT, "no connection to the exchange", is_unreachable=True)


def _binance(asked):
    return asked["method"] == "SUBSCRIBE", asked["params"], [{"result": None, "id": asked["id"]}]


def _kraken(asked):
    if asked["method"] == "ping":
        return True, [], [{"method": "pong"}]
    channel, symbols = asked["params"]["channel"], asked["params"]["symbol"]
    head = {"method": asked["method"], "success": True, "req_id": asked["req_id"]}
    answers = [head | {"result": {"channel": channel, "symbol": symbol}} for symbol in symbols]
    return asked["method"] == "subscribe", symbols, answers


def _coinbase(asked):
    channels = [{"name": name, "product_ids": asked["product_ids"]} for name in asked["channels"]]
    return asked["type"] == "subscribe", asked["product_ids"], [{"type": "subscriptions", "channels": channels}]


def _coinbase_advanced(asked):
    products = asked.get("product_ids", [])
    answer = {"channel": "subscriptions", "events": [{"subscriptions": {asked["channel"]: products}}]}
    return asked["type"] == "subscribe", products, [answer]


def _okx(asked):
    answers = [{"event": asked["op"], "arg": one} for one in asked["args"]]
    return asked["op"] == "subscribe", [one["instId"] for one in asked["args"]], answers


def _bybit(asked):
    answer = {"op": asked["op"], "success": True, "req_id": asked.get("req_id", "")}
    return asked["op"] == "subscribe", asked.get("args", []), [answer]


def _deribit(asked):
    channels = asked["params"].get("channels", [])
    return asked["method"] == "public/subscribe", channels, [{"id": asked["id"], "result": channels}]


def _hyperliquid(asked):
    if asked["method"] == "ping":
        return True, [], [{"channel": "pong"}]
    answer = {"channel": "subscriptionResponse", "data": asked}
    return asked["method"] == "subscribe", [asked["subscription"]["coin"]], [answer]


def _gate(asked):
    return asked.get("event") == "subscribe", asked.get("payload", []), [asked | {"result": {"status": "success"}}]


def _bitget(asked):
    answers = [{"event": asked["op"], "arg": one} for one in asked["args"]]
    return asked["op"] == "subscribe", [one["symbol"] for one in asked["args"]], answers


def _kucoin(asked):
    if "action" not in asked:
        return True, [], [{"id": asked["id"], "type": "pong"}]
    return asked["action"] == "subscribe", [asked["symbol"]], [{"id": asked["id"], "result": True}]


def _kraken_futures(asked):
    answers = [asked | {"event": f"{asked['event']}d", "product_ids": [one]} for one in asked["product_ids"]]
    return asked["event"] == "subscribe", asked["product_ids"], answers


def _mexc(asked):
    if asked["method"] == "ping":
        return True, [], [{"channel": "pong"}]
    answer = {"channel": f"rs.{asked['method']}", "data": "success"}
    return asked["method"].startswith("sub."), [asked["param"]["symbol"]], [answer]


def _upbit(asked):
    """Only data confirm a subscription, so the answer has the fields of both a last trade and a book."""
    trade = {"sequential_id": 1, "trade_price": 1, "trade_volume": 1, "ask_bid": "BID", "trade_timestamp": 10**12}
    first = {"type": asked[1]["type"], "stream_type": "SNAPSHOT", "timestamp": 10**12, "orderbook_units": [], **trade}
    return True, asked[1]["codes"], [first | {"code": code} for code in asked[1]["codes"]]


def _bitstamp(asked):
    if "data" not in asked:
        return True, [], [asked]
    answer = {"event": asked["event"].replace("scribe", "scription_succeeded"), **asked["data"]}
    return asked["event"] == "bts:subscribe", [answer["channel"]], [answer]


_DIALECTS = {
    "BINANCE": (_binance, "{}USDT", None),
    "BINANCE-USDM": (_binance, "{}USDT", None),
    "KRAKEN": (_kraken, "{}/USDT", {"channel": "heartbeat"}),
    "COINBASE": (_coinbase, "{}-USDT", {"type": "heartbeat", "product_id": "NONE", "last_trade_id": 0}),
    "COINBASE-ADVANCED": (_coinbase_advanced, "{}-USDT", {"channel": "heartbeats"}),
    "OKX": (_okx, "{}-USDT", None),
    "BYBIT": (_bybit, "{}USDT", None),
    "DERIBIT": (_deribit, "{}_USDT", None),
    "HYPERLIQUID": (_hyperliquid, "{}", None),
    "GATE": (_gate, "{}_USDT", None),
    "BITGET": (_bitget, "{}USDT", None),
    "KUCOIN": (_kucoin, "{}-USDT", None),
    "BINANCE-COINM": (_binance, "{}USD_PERP", None),
    "BINANCEUS": (_binance, "{}USDT", None),
    "KRAKENFUTURES": (_kraken_futures, "PF_{}USD", None),
    "MEXC": (_mexc, "{}_USDT", None),
    "UPBIT": (_upbit, "USDT-{}", None),
    "BITSTAMP": (_bitstamp, "{}usdt", None),
}
"""What reads a request, the form of a symbol, and the message that comes every second."""
_SEGMENTS = {"BINANCE-USDM": "usdm", "BINANCE-COINM": "coinm", "MEXC": "contracts"}
_SETTINGS = {"COINBASE-ADVANCED": {"exchange": {"coinbase": {"api": "advanced"}}}}


class LimitedExchange:
    """One exchange, as one address sees it.

    Args:
        api: the name of a stand-in, in upper case.

    Attributes:
        segment, settings: what selects the API in the product.
        is_mute: open connections answer nothing, not even pings.
        outage: "refused" if attempts to connect fail at once, "silent" if they time out, "errors" if they get HTTP 503;
            empty without one.
        names_max: a request for more markets closes the connection.
        handshakes: the times of the attempts that have reached it.
    """

    def __init__(self, api, count, *, published=None):
        self.name = api.partition("-")[0]
        self.segment = _SEGMENTS.get(api, "")
        self.settings = _SETTINGS.get(api, {})
        self.read, form, self._heartbeat = _DIALECTS[api]
        self.published = published or stand_ins()[api.lower()][1].published
        self.guard = AddressGuard(self.published)
        self.assets = ["BTC", *(f"C{number:04}" for number in range(1, count))]
        quote = "USDT:USDT" if self.segment else "USDT"
        pair = "{0}/USD:{0}" if self.segment == "coinm" else f"{{0}}/{quote}"
        self.listings = [_listing(f"{pair.format(asset)}.{self.name}", form.format(asset)) for asset in self.assets]
        self.sockets = {}
        self.handshakes = []
        self.ping_frames = 0
        self.outage = ""
        self.names_max = math.inf
        self.is_mute = False

    @contextmanager
    def serving(self):
        """Put it where the product opens sockets."""
        timer = asyncio.create_task(self._every_second())
        with (
            patch("ingestors.feeds.connections.LiveSocket", _Socket),
            patch("ingestors.feeds.connections.open_socket", self._open),
        ):
            try:
                yield self
            finally:
                timer.cancel()

    def close_all(self):
        for socket in list(self.sockets):
            socket.end()

    def on_second(self):
        """For a subclass that sends data."""

    async def _open(self, socket, _url, **_):
        if self.outage == "errors":
            await elapse(_HANDSHAKE)
            return CallOutcome(OutcomeKind.TRANSIENT, "HTTP 503", status=503)
        if self.outage:
            await elapse(_TCP_TIMEOUT if self.outage == "silent" else 0)
            return _UNREACHABLE
        await elapse(_HANDSHAKE)
        self.handshakes.append(now())
        if (status := self.guard.on_handshake(CLOCK.wall_ns())) is not None:
            return CallOutcome(OutcomeKind.THROTTLED, f"HTTP {status}", status=status)
        self.guard.add(socket, CLOCK.wall_ns())
        self.sockets[socket] = None
        socket.attach(self)
        return None

    async def _every_second(self):
        while True:
            await elapse(1)
            for socket in list(self.sockets):
                if self.guard.on_timer(socket, CLOCK.wall_ns()) is not None:
                    socket.end()
                elif self._heartbeat is not None and socket.names:
                    socket.send([self._heartbeat])
            self.on_second()


def _listing(ticker, symbol):
    step = Decimal("0.01")
    terms = {"price_increment": step, "amount_increment": step, "status": ListingStatus.ACTIVE}
    return Listing(ticker=parse_ticker(ticker), native_symbol=symbol, socket_symbol=symbol, **terms)


class _Socket:
    """Stands for ``LiveSocket``, and is the exchange's end too."""

    def __init__(self, number, owner, **_):
        self.names = set()
        self._number = number
        self._owner = owner
        self._exchange = None

    def attach(self, exchange):
        self._exchange = exchange
        self._owner.socket_opened(self._number, self)

    def send(self, messages):
        if self._exchange is not None and not self._exchange.is_mute:
            texts = [
                one if isinstance(one, bytes) else json.dumps(one, separators=(",", ":")).encode() for one in messages
            ]
            self._owner.socket_messages(self._number, texts, CLOCK.wall_ns())

    def end(self):
        if self._exchange is not None:
            self.close()
            self._owner.socket_ended(self._number, "closed by the exchange")

    def send_text(self, data):
        asyncio.get_running_loop().call_later(ROUND_TRIP, self._on_text, data)

    def send_ping(self, number):
        asyncio.get_running_loop().call_later(ROUND_TRIP, self._on_ping, number)

    def set_reading(self, is_on):
        pass

    def close(self):
        if self._exchange is not None:
            self._exchange.guard.remove(self)
            del self._exchange.sockets[self]
            self._exchange = None

    async def closed(self):
        pass

    def _refuses(self, refusal):
        if isinstance(refusal, CloseSession):
            self.end()
        elif refusal is not None:
            self.send([refusal])
        return refusal is not None

    def _on_ping(self, number):
        if self._takes(is_ping=True):
            self._exchange.ping_frames += 1
            self._owner.socket_pong(self._number, number, CLOCK.wall_ns())

    def _takes(self, *, is_ping):
        if self._exchange is None or self._exchange.is_mute:
            return False
        return not self._refuses(self._exchange.guard.on_message(self, CLOCK.wall_ns(), is_ping=is_ping))

    def _on_text(self, data):
        if not self._takes(is_ping=data == b"ping"):
            return
        if data == b"ping":
            self.send([b"pong"])
            return
        is_on, names, answers = self._exchange.read(json.loads(data))
        if len(names) > self._exchange.names_max:
            self.end()
            return
        wanted = self.names | set(names) if is_on else self.names - set(names)
        books = len(wanted) if _BOOKS.search(data) else 0
        if not self._refuses(self._exchange.guard.on_subscriptions(self, streams=len(wanted), books=books)):
            self.names = wanted
            self.send(answers)
