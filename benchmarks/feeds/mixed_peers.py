"""What the real mix costs cryptofeed with a callback that writes Parquet, and a program that only compresses it.

Both get the frames from memory, which favours them: ours come through a socket.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from typing import Any

import psutil
import pyarrow as pa
import pyarrow.parquet as pq

from benchmarks.feeds.declared_mix import DeclaredMix
from benchmarks.feeds.real_mix import FIRST_NUMBER, Message, Mix, text_of
from relay.model.periods import MILLISECOND_NS

__all__ = ["CRYPTOFEED_CLASSES", "compressing_us", "cryptofeed_cost"]

CRYPTOFEED_CLASSES = {"BINANCE": "Binance", "KRAKENFUTURES": "KrakenFutures", "BITSTAMP": "Bitstamp"}
"""The exchanges whose frames cryptofeed 2.4.1 reads as we do. At the others it uses another API or channel."""
_ROW_GROUP_ROWS = 50_000
_TIME_MS = 1_723_161_255_000
_NUMBER = pa.decimal128(38, 18)


class _ParquetFile:
    def __init__(self, path: Path, **columns: pa.DataType) -> None:
        self._schema = pa.schema({"symbol": pa.string(), "received": pa.float64(), **columns})
        self._writer = pq.ParquetWriter(path, self._schema, compression="zstd")
        self._rows: list[tuple[Any, ...]] = []
        self.count = 0

    def add(self, *row: Any) -> None:
        self._rows.append(row)
        self.count += 1
        if len(self._rows) == _ROW_GROUP_ROWS:
            self._flush()

    def close(self) -> None:
        self._flush()
        self._writer.close()

    def _flush(self) -> None:
        if self._rows:
            self._writer.write_table(pa.table(list(map(list, zip(*self._rows, strict=True))), schema=self._schema))
        self._rows = []


def _texts(mix: Mix) -> list[bytes]:
    seen = Counter[tuple[str, int]]()
    texts = []
    for message in mix.messages:
        seen[message.kind, message.market] += 1
        texts.append(text_of(message, FIRST_NUMBER + seen[message.kind, message.market], _TIME_MS))
    return texts


def compressing_us(mix: Mix, folder: Path) -> float:
    """Return the CPU time a message takes to be written with its time of receipt, compressed by zstd."""
    texts = _texts(mix)
    began = time.process_time()
    with pa.CompressedOutputStream(str(folder / "frames.zst"), "zstd") as file:
        for start in range(0, len(texts), 100):
            head = b"\n%d: " % time.time_ns()
            file.write(head + head.join(texts[start : start + 100]))
    return (time.process_time() - began) * 1e6 / len(texts)


def _cryptofeed_texts(mix: Mix, exchange: str) -> list[bytes]:
    if exchange == "BINANCE":
        # It reads only aggregated trades.
        return [one.replace(b'trade"', b'aggTrade"').replace(b',"t":', b',"a":') for one in _texts(mix)]
    declared = DeclaredMix(exchange)
    seen = Counter[tuple[str, int]]()
    texts = []
    for message in declared.played(list(_without_absent_removals(mix))):
        seen[message.kind, message.market] += 1
        number = FIRST_NUMBER + seen[message.kind, message.market]
        text = declared.text(message, number, _TIME_MS * MILLISECOND_NS)
        # Bitstamp sends a trade's numbers twice, and the mix renders only the form that we read.
        texts.append(text.replace(b'"amount_str"', b'"amount"').replace(b'"price_str"', b'"price"'))
    return texts


def _without_absent_removals(mix: Mix) -> Iterator[Message]:
    """Binance also removes levels that the book lacks. Other exchanges do not, and cryptofeed fails on that."""
    books = defaultdict[int, list[set[str]]](lambda: [{price for price, _ in side} for side in mix.book])
    for message in mix.messages:
        if message.kind != "book":
            yield message
            continue
        fields = {}
        for name, prices in zip("ba", books[message.market], strict=True):
            fields[name] = [level for level in message.fields[name] if float(level[1]) or level[0] in prices]
            prices.difference_update(price for price, _ in fields[name])
            prices.update(price for price, amount in fields[name] if float(amount))
        yield message._replace(fields=fields)


def cryptofeed_cost(mix: Mix, markets: int, folder: Path, exchange: str = "BINANCE") -> tuple[float, int]:
    """Return the CPU time of a message in microseconds, and by how many MiB the process has grown."""
    texts = _cryptofeed_texts(mix, exchange)
    before_bytes = psutil.Process().memory_info().rss
    trades = _ParquetFile(folder / "trades", time=pa.float64(), id=pa.string(), price=_NUMBER, amount=_NUMBER)
    quotes = _ParquetFile(folder / "quotes", bid=_NUMBER, ask=_NUMBER)
    levels = pa.list_(pa.list_(_NUMBER))
    books = _ParquetFile(folder / "books", time=pa.float64(), sequence=pa.int64(), bids=levels, asks=levels)

    async def on_trade(trade: Any, received: float) -> None:
        trades.add(trade.symbol, received, trade.timestamp, trade.id, trade.price, trade.amount)

    async def on_quote(quote: Any, received: float) -> None:
        quotes.add(quote.symbol, received, quote.bid, quote.ask)

    async def on_book(book: Any, received: float) -> None:
        books.add(book.symbol, received, book.timestamp, book.sequence_number, book.delta["bid"], book.delta["ask"])

    callbacks = {"trades": on_trade, "l2_book": on_book}
    if exchange == "BINANCE":
        callbacks["ticker"] = on_quote
    feed = _feed(mix, markets, exchange, callbacks)

    async def handle() -> None:
        for text in texts:
            await feed.message_handler(text, None, time.time())

    began = time.process_time()
    asyncio.run(handle())
    grown_bytes = psutil.Process().memory_info().rss - before_bytes
    for file in (trades, quotes, books):
        file.close()
    used_s = time.process_time() - began
    if (count := trades.count + quotes.count + books.count) != len(texts):
        raise RuntimeError(f"expected {len(texts)} rows from cryptofeed, got {count}")
    return used_s * 1e6 / len(texts), grown_bytes >> 20


def _feed(mix: Mix, markets: int, exchange: str, callbacks: dict[str, Any]) -> Any:
    feed_class = getattr(import_module("cryptofeed.exchanges"), CRYPTOFEED_CLASSES[exchange])
    in_its_case = str.lower if exchange == "KRAKENFUTURES" else str
    symbols = {f"C{number:04}-USDT": in_its_case(f"C{number:04}USDT") for number in range(markets)}
    import_module("cryptofeed.symbols").Symbols.set(feed_class.id, symbols, {"instrument_type": {}})
    feed = feed_class(symbols=[*symbols], channels=[*callbacks], callbacks=callbacks)
    # Its subscription would create these.
    feed.seq_no = {}
    feed.last_update_id = dict.fromkeys(symbols, FIRST_NUMBER) if exchange == "BINANCE" else {}
    bids, asks = ({Decimal(price): Decimal(amount) for price, amount in side} for side in mix.book)
    for symbol in symbols:
        feed._l2_book[symbol] = import_module("cryptofeed.types").OrderBook(feed.id, symbol, bids=bids, asks=asks)
    return feed
