"""The same Binance messages applied by us, by ccxt and by cryptofeed, and the same levels by NautilusTrader.

Each function prepares a book and returns the work to time, which returns the best bid. None opens a connection.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

from benchmarks.feeds.book_exchange import Levels
from ingestors.engine.values import Listing
from ingestors.exchanges.binance.books import BinanceBookProtocol, read_snapshot
from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.connections.isolation import FaultIsolatingProtocol
from ingestors.feeds.engine.values import BookChange
from relay.model.books.journal import BookJournal
from relay.model.tickers import parse_ticker

__all__ = ["TICKER", "Work", "by_ccxt", "by_cryptofeed", "by_nautilus", "by_relay", "install_peers"]

TICKER = "BTC/USDT.BINANCE"
_PEERS = ("cryptofeed==2.4.1", "nautilus_trader==1.231.0")
Work = Callable[[], float]


def install_peers(folder: Path) -> None:
    """They are no dependencies of the product. What this environment has already comes first on the path."""
    uv = [str(Path(sys.executable).with_name("uv")), "pip", "install", "-q", f"--python={sys.executable}"]
    subprocess.run([*uv, f"--target={folder}", *_PEERS], check=True)
    sys.path.append(str(folder))


def by_relay(book: Levels, texts: list[bytes], store: Callable[[bytes], None] = lambda _: None) -> Work:
    """Besides applying a delta, the engine checks it and encodes it for subscribers and the log."""
    protocol, journal = FaultIsolatingProtocol(BinanceBookProtocol(), bytes_max=2**25), BookJournal(TICKER, store=store)
    protocol.subscribe([Listing(parse_ticker(TICKER), "BTCUSDT")])
    engine = BookEngine(journal, (2, 5), is_fetched=True, count=lambda _: None)
    start_ns = json.loads(texts[0])["data"]["E"] * 10**6
    engine.on_connected(start_ns)
    engine.on_fetched(read_snapshot(TICKER, {"lastUpdateId": 1, "bids": book[0], "asks": book[1]}, start_ns, 10**6))

    def work() -> float:
        for text in texts:
            for change in protocol.on_message(text, start_ns):
                if isinstance(change, BookChange):
                    engine.on_change(change)
        if journal.levels is None:
            raise RuntimeError(journal.reason)
        return float(journal.levels.best()[0] / 100)

    return work


def by_ccxt(book: Levels, texts: list[bytes]) -> Work:
    """It decodes with orjson where that is installed, as its socket client does."""
    exchange, decode = import_module("ccxt.pro").binance(), import_module("ccxt.async_support.base.ws.client")
    loads = getattr(decode, "orjson", None) or json
    kind = {"type": "spot", "spot": True, **dict.fromkeys(("contract", "option", "swap", "future"), False)}
    exchange.set_markets([{"id": "BTCUSDT", "symbol": "BTC/USDT", "base": "BTC", "quote": "USDT", **kind}])
    bids, asks = ([[float(price), float(amount)] for price, amount in side] for side in book)
    kept = exchange.orderbooks["BTC/USDT"] = exchange.order_book({"bids": bids, "asks": asks, "nonce": 1})
    client = SimpleNamespace(url="wss://stream/ws/0", resolve=lambda *_: None, subscriptions={})
    bare = [text[text.index(b'{"e"') : -1].decode() for text in texts]

    def work() -> float:
        for text in bare:
            exchange.handle_message(client, loads.loads(text))
        return float(kept["bids"][0][0])

    return work


def by_cryptofeed(book: Levels, texts: list[bytes]) -> Work:
    """Its handler is a coroutine that never waits, so it is driven without a loop."""
    import_module("cryptofeed.symbols").Symbols.set("BINANCE", {"BTC-USDT": "BTCUSDT"}, {"instrument_type": {}})
    feed = import_module("cryptofeed.exchanges").Binance(symbols=["BTC-USDT"], channels=["l2_book"])
    bids, asks = ({Decimal(price): Decimal(amount) for price, amount in side} for side in book)
    kept = import_module("cryptofeed.types").OrderBook("BINANCE", "BTC-USDT", bids=bids, asks=asks)
    feed._l2_book["BTC-USDT"], feed.last_update_id["BTC-USDT"] = kept, 1

    async def handle() -> None:
        for text in texts:
            await feed.message_handler(text, None, 0.0)

    def work() -> float:
        next(handle().__await__(), None)
        return float(kept.book.bids.index(0)[0])

    return work


def by_nautilus(book: Levels, deltas: list[Levels]) -> Work:
    """Its deltas are ready in memory, whereas ours are read from the table while the clock runs."""
    data, enums, objects, names = (
        import_module(f"nautilus_trader.model.{name}") for name in ("data", "enums", "objects", "identifiers")
    )
    instrument, sides = names.InstrumentId.from_str("BTCUSDT.BINANCE"), (enums.OrderSide.BUY, enums.OrderSide.SELL)
    kept = import_module("nautilus_trader.model.book").OrderBook(instrument, enums.BookType.L2_MBP)

    def converted(levels: Levels) -> object:
        orders = [
            data.BookOrder(side, objects.Price(float(price), 2), objects.Quantity(float(amount), 5), 0)
            for side, own in zip(sides, levels, strict=True)
            for price, amount in own
        ]
        actions = enums.BookAction.DELETE, enums.BookAction.UPDATE
        changes = [data.OrderBookDelta(instrument, actions[one.size > 0], one, 0, 0, 0, 0) for one in orders]
        return data.OrderBookDeltas(instrument, changes)

    kept.apply_deltas(converted(book))
    known = {id(delta): converted(delta) for delta in {id(one): one for one in deltas}.values() if any(delta)}
    ready = [known[id(delta)] for delta in deltas if any(delta)]

    def work() -> float:
        for one in ready:
            kept.apply_deltas(one)
        return float(kept.best_bid_price())

    return work
