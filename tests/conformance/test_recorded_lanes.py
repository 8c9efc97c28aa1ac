"""Real recordings give the same publications and log records with the accelerator's lanes and without."""

import asyncio
import gzip
import re
from collections import Counter
from dataclasses import replace
from functools import cache

import pytest

from ingestors.exchanges.declared.sides import declared_definition
from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.feeds.engine.values import BookChange
from relay.files.capture_lines import parse_line
from tests.support.feeds.lane_ingestor import Ingestor

pytest.importorskip("relay_accel._native")

MS = 10**6
MESSAGES_MAX = 12_000
"""Of one market. Only Binance's busiest recordings have more."""
SYMBOL = re.compile(
    rb'"(?:s|symbol|product_id|instId|currency_pair|contract|cd)": ?"([^"]+)"'
    rb'|(?::|diff_order_book_|live_trades_)([\w-]+)"[,}]'
)
CASES = [
    ("books/bybit-linear-2026.gz", "A/USDT:USDT.BYBIT", "tick", None),
    ("books/bybit-linear-2026.gz", "A/USDT:USDT.BYBIT", "book", None),
    ("books/bybit-spot-2026.gz", "A/USDT.BYBIT", "book", None),
    ("books/okx-2022.gz", "A/USDT.OKX", "tick", "trades"),
    ("width/gate-usdt-2023.gz", "A/USDT:USDT.GATE", "quote", None),
    ("width/gate-usdt-2023.gz", "A/USDT:USDT.GATE", "book", "futures.order_book_update"),
    ("width/gate-spot-2021.gz", "A/USDT.GATE", "tick", None),
    ("width/gate-spot-2021.gz", "A/USDT.GATE", "book", "spot.order_book_update"),
    ("width/kucoin-spot-2021.gz", "A/USDT.KUCOIN", "tick", "/market/match"),
    ("width/kucoin-spot-2021.gz", "A/USDT.KUCOIN", "quote", "/market/ticker"),
    ("width/kraken-futures-2021.gz", "A/USD:A.KRAKENFUTURES", "book", None),
    ("width/kraken-futures-2021.gz", "A/USD:A.KRAKENFUTURES", "quote", None),
    ("width/bitstamp-2022.gz", "A/USD.BITSTAMP", "tick", None),
    ("width/bitstamp-2022.gz", "A/USD.BITSTAMP", "book", None),
    ("width/bitstamp-2022.gz", "A/USD.BITSTAMP", "quote", None),
    ("width/upbit-2021.gz", "A/KRW.UPBIT", "tick", "trade"),
    ("books/binance-spot-btcusdt-2024.gz", "A/USDT.BINANCE", "tick", None),
    ("books/binance-spot-btcusdt-2024.gz", "A/USDT.BINANCE", "quote", None),
    ("books/binance-spot-btcusdt-2024.gz", "A/USDT.BINANCE", "book", None),
    ("books/binance-usdm-btcusdt-2024.gz", "A/USDT:USDT.BINANCE", "quote", None),
    ("books/binance-usdm-alts-2021.gz", "A/USDT:USDT.BINANCE", "tick", None),
    ("books/binance-usdm-alts-2021.gz", "A/USDT:USDT.BINANCE", "book", None),
    ("width/binance-coinm-2021.gz", "A/USD:A.BINANCE", "quote", None),
    ("width/binance-us-2021.gz", "A/USD.BINANCEUS", "book", None),
    ("books/coinbase-exchange-2021.gz", "A/USD.COINBASE", "tick", None),
    ("books/coinbase-exchange-2021.gz", "A/USD.COINBASE", "book", None),
    ("books/coinbase-exchange-2021.gz", "A/USD.COINBASE", "quote", None),
    ("books/kraken-v2-btcusd-2023.gz", "A/USD.KRAKEN", "book", None),
]
"""The last value names a channel that is otherwise only read from captures."""


@cache
def messages_by_symbol(path):
    lines = [line for line in map(parse_line, gzip.decompress(path.read_bytes()).splitlines()) if line]
    named = [(SYMBOL.search(line.text), line) for line in lines if not line.arrow]
    counts = Counter(found[1] or found[2] for found, _ in named if found)
    return {
        symbol.decode(): [line for found, line in named if found and symbol in found.groups()][:MESSAGES_MAX]
        for symbol, _ in counts.most_common(10)
    }


def definition_with(ticker, channel):
    whole = definition_of(ticker.rpartition(".")[2])
    if channel is None:
        return whole
    segment = whole.declarations[segment_of(ticker)]
    feed = next(feed for feed in segment.captured if feed.channel.name == channel)
    feed = replace(feed, filler=lambda *_: None) if feed.kind == "tick" else feed
    return declared_definition(whole.settings, whole.open_rest, replace(segment, feeds=[feed]))


class Replay:
    """One market. A book that needs a snapshot by REST gets an empty one, which the recorded updates then fill."""

    def __init__(self, case, symbol, lines, **how):
        _, ticker, kind, channel = case
        self.lines = lines
        self.last = None
        definition = definition_with(ticker, channel)
        start_ns = lines[0].time_ns - 500 * MS
        self.ingestor = Ingestor(
            ticker, kind, exchange=self, definition=definition, symbol=symbol, start_ns=start_ns, **how
        )
        self.follower = self.ingestor.side.make_protocol()
        self.follower.subscribe([self.ingestor.feed.market.listing])

    async def snapshot(self, listing):
        now_ns = self.ingestor.wall_ns()
        sequence = self.last.sequence if self.last else 1
        return BookChange(str(listing.ticker), b"[]", b"[]", 0, now_ns, True, sequence)

    async def recent(self, _listing):
        return []

    async def play(self):
        ingestor = self.ingestor
        beats = 0
        for line in self.lines:
            while (wait_ns := line.time_ns - ingestor.wall_ns()) > 50 * MS:
                await self.turn(min(wait_ns, 250 * MS) - 25 * MS)
            ingestor.now_ns += max(0, wait_ns)
            events = self.follower.on_message(line.text, line.time_ns)
            self.last = next((event for event in events if type(event) is BookChange), self.last)
            ingestor.receive(line.text)
            if ingestor.now_ns // (100 * MS) > beats:
                beats = ingestor.now_ns // (100 * MS)
                await self.turn(0)
                (ingestor.flush if beats % 30 else ingestor.heartbeat)()
        ingestor.feed.stop()
        return ingestor

    async def turn(self, duration_ns):
        self.ingestor.now_ns += duration_ns
        self.ingestor.turn()
        for _ in range(3):
            await asyncio.sleep(0)


async def play(case, symbol, lines, **how):
    return await Replay(case, symbol, lines, **how).play()


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case[0]} {case[2]}")
def test_a_recording_is_published_and_logged_alike(recorded_data, case):
    taken = 0
    for at, (symbol, lines) in enumerate(messages_by_symbol(recorded_data / case[0]).items()):
        runs = (play(case, symbol, lines, is_native=one, is_in_use=at % 2 == 0) for one in (False, True))
        expected, found = map(asyncio.run, runs)
        assert found.published == expected.published
        assert found.logged == expected.logged
        taken += found.counters.get("live.test.messages.native")
    assert taken > 0
