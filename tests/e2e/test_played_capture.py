"""An installed platform records, verifies and reads back real traffic of Binance, which is played on loopback.

It is installed as in docs/record-for-months.md.
The exchange and the expected values share no code with the simulation.
"""

import asyncio
import gzip
import json
import threading
import time
from collections import defaultdict
from contextlib import closing, suppress
from decimal import Decimal

import pytest
from aiohttp import web

from relay.model.times import format_ns
from tests.support.installation import Installation
from tests.support.manual import blocks_of, steps_of
from tests.support.processes import eventually, free_port, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.release, pytest.mark.timeout(3_600)]

TICKER = "BTC/USDT.BINANCE"
SYMBOL = "BTCUSDT"
MS = 10**6
MINUTE_MS = 60_000
MINUTES = 3
DEPTH = 10
SLOW = {"deadline_s": 480, "every_s": 2}


@pytest.fixture
def installation(tmp_path, tmp_path_factory, monkeypatch):
    installation = Installation(tmp_path, tmp_path_factory.getbasetemp() / "install-target", monkeypatch)
    _, commands = blocks_of("docs/record-for-months.md")[0]
    for command, _ in steps_of(commands):
        installation.run(command, installation.clone)
    installation.check_versions()
    return installation


def test_a_played_capture_is_recorded_agrees_and_reads_back_exactly(recorded_data, installation, monkeypatch):
    with closing(PlayedBinance(recorded_data / "books" / "binance-spot-btcusdt-2024.gz")) as exchange:
        for name, value in exchange.environment.items():
            monkeypatch.setenv(name, value)
        with closing(installation.start("--live", "--event-log", "embedded")) as platform, platform.client() as client:
            start_ms, end_ms = record(client, exchange)
            check_verdicts(platform, start_ms, end_ms)
            check_trades(client, exchange, start_ms, end_ms)
            check_quotes(client, exchange, start_ms, end_ms)
            check_books(client, exchange, start_ms, end_ms)
            installation.check_isolation(platform)


def record(client, exchange):
    """Return some whole minutes, once they are stored and their candles have settled."""
    client.symbols(exchange="BINANCE", timeout=300)
    client.recordings.add(TICKER, kinds=["trades", "quote", "book"], timeout=120)
    client.book(TICKER, timeout=300)
    wait_until(lambda: len(set().union(*exchange.peers.copy().values())) == 3, what="all three streams")
    # Each feed proves its time only from its first message on.
    start_ms = ((now_ms() + 5_000) // MINUTE_MS + 1) * MINUTE_MS
    end_ms = start_ms + MINUTES * MINUTE_MS
    later = {"start": end_ms + 10_000, "end": end_ms + MINUTE_MS, "unit": "ms", "timeout": 120}
    wait_until(lambda: exchange.trades and exchange.trades[-1]["T"] > later["start"], what="the capture", **SLOW)
    for read in (client.ticks, client.quotes, client.book_updates):
        wait_until(lambda read=read: len(read(TICKER, **later)), what=f"later {read.__name__}", **SLOW)
    return start_ms, end_ms


def check_verdicts(platform, start_ms, end_ms):
    done = platform.command("verify", "--start", format_ns(start_ms * MS), "--end", format_ns(end_ms * MS), "--fetch")
    assert done.returncode == 0, done.stdout + done.stderr
    days = len({format_ns(at * MS)[:10] for at in (start_ms, end_ms - 1)})
    assert done.stdout.startswith(f"{TICKER}  agrees {3 * days}, differs 0, unchecked 0"), done.stdout


def check_trades(client, exchange, start_ms, end_ms):
    stored = client.ticks(TICKER, start=start_ms, end=end_ms, unit="ms", timeout=120)
    assert not stored.missing
    assert [(int(one.trade_id), one.time_ns, one.price, one.amount, one.taker_buy) for one in stored] == [
        (one["t"], one["T"] * MS, Decimal(one["p"]), Decimal(one["q"]), not one["m"])
        for one in exchange.trades
        if start_ms <= one["T"] < end_ms
    ]


def check_quotes(client, exchange, start_ms, end_ms):
    """Spot quotes have no time of their own, so their numbers give the range."""
    stored = client.quotes(TICKER, start=start_ms, end=end_ms, unit="ms", timeout=120)
    assert not stored.missing
    rows = [(one.sequence, one.bid_price, one.bid_amount, one.ask_price, one.ask_amount) for one in stored]
    sent = [one for one in exchange.quotes if rows[0][0] <= one["u"] <= rows[-1][0]]
    assert rows == [(one["u"], *(Decimal(one[key]) for key in "bBaA")) for one in sent]


def check_books(client, exchange, start_ms, end_ms):
    times = [at for at in list(exchange.tops) if start_ms <= at < end_ms]
    assert times
    books = client.book_samples(TICKER, at=times, unit="ms", depth=DEPTH, timeout=120)
    for at, book in zip(times, books, strict=True):
        assert book is not None, at
        assert [list(map(tuple, side)) for side in (book.bids, book.asks)] == exchange.tops[at], at


def now_ms():
    return time.time_ns() // MS


class PlayedBinance:
    """Sends a capture at its own pace from the first subscription on, with its times shifted to the present.

    Attributes:
        tops: the best levels after each update of the book, by its time in milliseconds.
    """

    def __init__(self, path):
        self.trades, self.quotes, self.tops, self.peers = [], [], {}, {}
        with gzip.open(path, "rt") as file:
            lines = [line.split(": ", 1) for line in list(file)[1:]]
        self._messages = [(float(head), text) for head, text in lines if "->" not in head]
        [snapshot] = [json.loads(text) for head, text in lines if "->" in head]
        self._sequence = snapshot["lastUpdateId"]
        self._sides = [dict(map(Decimal, level) for level in snapshot[name]) for name in ("bids", "asks")]
        self._port = free_port()
        self._subscribed = asyncio.Event()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), daemon=True)
        self._thread.start()

    @property
    def environment(self):
        urls = {"BASE": f"http://127.0.0.1:{self._port}", "FALLBACK": "", "ARCHIVE": ""}
        # With another base URL, no contracts are listed unless their REST URL is set too.
        urls |= dict.fromkeys(("SOCKET", "SBE_SOCKET", "USDM_SOCKET"), f"ws://127.0.0.1:{self._port}")
        settings = {"RELAY_UP_EXCHANGES": "BINANCE", "RELAY_INGESTOR_BAR_SETTLING_SECONDS": '{"BINANCE": 5}'}
        return settings | {f"RELAY_INGESTOR_EXCHANGE__BINANCE__{name}_URL": url for name, url in urls.items()}

    def close(self):
        self._closed.set()
        self._thread.join()

    async def _serve(self):
        app = web.Application()
        app.add_routes([web.get("/stream", self._stream), web.get("/api/v3/{call:.*}", self._rest)])
        runner = web.AppRunner(app, access_log=None)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", self._port).start()
        playing = asyncio.create_task(self._play())
        await asyncio.to_thread(self._closed.wait)
        playing.cancel()
        await runner.cleanup()

    async def _play(self):
        await self._subscribed.wait()
        first_s, first = self._messages[0]
        # The recorder's clock was not the exchange's, so each has its own shift.
        shift_s = time.time() - first_s
        shift_ms = now_ms() - json.loads(first)["data"]["E"] - 50
        for received_s, text in self._messages:
            await eventually(lambda due_s=received_s + shift_s: time.time() >= due_s, what="the time of a message")
            message = json.loads(text)
            event = message["data"]
            event.update({key: event[key] + shift_ms for key in "ET" if key in event})
            self._remember(event)
            for socket, streams in list(self.peers.items()):
                if message["stream"] in streams:
                    with suppress(ConnectionError):
                        await socket.send_str(json.dumps(message, separators=(",", ":")))

    def _remember(self, event):
        if "e" not in event:
            self.quotes.append(event)
        elif event["e"] == "trade":
            self.trades.append(event)
        elif event["u"] > self._sequence:
            self._sequence = event["u"]
            for side, key in zip(self._sides, "ba", strict=True):
                for price, amount in (map(Decimal, level) for level in event[key]):
                    side[price] = amount
                    if not amount:
                        del side[price]
            self.tops[event["E"]] = self._levels(DEPTH)

    def _levels(self, depth):
        bids, asks = self._sides
        return [sorted(bids.items(), reverse=True)[:depth], sorted(asks.items())[:depth]]

    async def _stream(self, request):
        socket = web.WebSocketResponse(compress=False)
        await socket.prepare(request)
        streams = self.peers[socket] = set()
        with suppress(ConnectionError):
            async for message in socket:
                asked = json.loads(message.data)
                await socket.send_json({"result": None, "id": asked["id"]})
                (streams.update if asked["method"] == "SUBSCRIBE" else streams.difference_update)(asked["params"])
                self._subscribed.set()
        del self.peers[socket]
        return socket

    async def _rest(self, request):
        query = {key: int(value) for key, value in request.query.items() if value.isdigit()}
        match request.match_info["call"]:
            case "time":
                answer = {"serverTime": now_ms()}
            case "exchangeInfo":
                price = {"filterType": "PRICE_FILTER", "tickSize": "0.01"}
                amount = {"filterType": "LOT_SIZE", "stepSize": "0.00001"}
                market = {"symbol": SYMBOL, "baseAsset": "BTC", "quoteAsset": "USDT", "status": "TRADING"}
                answer = {"symbols": [market | {"filters": [price, amount]}]}
            case "depth":
                bids, asks = self._levels(query["limit"])
                answer = {"lastUpdateId": self._sequence, "bids": bids, "asks": asks}
            case "ticker/bookTicker":
                [bid], [ask] = self._levels(1)
                answer = {"symbol": SYMBOL, "bidPrice": bid[0], "bidQty": bid[1], "askPrice": ask[0], "askQty": ask[1]}
            case "ticker/24hr":
                volume, value = volumes(self.trades)
                answer = [{"symbol": SYMBOL, "closeTime": now_ms(), "volume": volume, "quoteVolume": value}]
            case "klines":
                answer = klines(self.trades, query)
            case "trades" | "historicalTrades" | "aggTrades":
                answer = trade_page(self.trades, query)
            case _:
                raise web.HTTPNotFound
        return web.json_response(text=json.dumps(answer, default="{:f}".format))


def volumes(trades):
    amounts = [Decimal(one["q"]) for one in trades]
    return sum(amounts, Decimal(0)), sum((Decimal(one["p"]) * Decimal(one["q"]) for one in trades), Decimal(0))


def klines(trades, query):
    minutes = defaultdict(list)
    for one in trades:
        minutes[one["T"] // MINUTE_MS * MINUTE_MS].append(one)
    rows = []
    for start, own in minutes.items():
        if query.get("startTime", 0) <= start <= query.get("endTime", start):
            prices = [Decimal(one["p"]) for one in own]
            volume, value = volumes(own)
            bought = volumes([one for one in own if not one["m"]])
            ohlc = prices[0], max(prices), min(prices), prices[-1]
            rows.append([start, *ohlc, volume, start + MINUTE_MS - 1, value, len(own), *bought, "0"])
    return rows[: query["limit"]]


def trade_page(trades, query):
    """Return rows with the fields of both trades and aggregates."""
    found = [one for one in trades if one["t"] >= query.get("fromId", 0) and one["T"] >= query.get("startTime", 0)]
    page = found[: query["limit"]] if query.keys() & {"fromId", "startTime"} else found[-query["limit"] :]
    names = {"a": "t", "f": "t", "l": "t", "id": "t", "price": "p", "qty": "q", "time": "T", "isBuyerMaker": "m"}
    return [one | {name: one[key] for name, key in names.items()} for one in page]
