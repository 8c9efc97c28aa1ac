"""An exchange's adapter, with the answers to ccxt's requests given."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Callable, Iterable
from urllib.parse import parse_qsl, urlsplit

from ingestors.engine.markets.names import StoredName
from ingestors.exchanges.exchange import Exchange, open_exchange
from ingestors.exchanges.market_list import Listings
from ingestors.exchanges.numbers import decode_json
from ingestors.settings import IngestorSettings
from relay.observability import Counters
from tests.support.feeds.ingestors import SteppedClock

Answer = Callable[[str, dict], object]


@contextlib.asynccontextmanager
async def answering(name: str, answer: Answer) -> AsyncIterator[Exchange]:
    """``answer`` gets the path and the parameters, of the query or of the body."""
    settings = IngestorSettings(exchanges=(name,), simulation_url="http://127.0.0.1:1")
    exchange = open_exchange(name, settings, clock=SteppedClock().clock(), jitter=lambda _: 0, counters=Counters())

    async def fetch(url, method="GET", headers=None, body=None):
        parts = urlsplit(url)
        return decode_json(json.dumps(answer(parts.path, json.loads(body) if body else dict(parse_qsl(parts.query)))))

    exchange.adapter.client.fetch = fetch
    exchange.adapter.client.enableRateLimit = False
    try:
        yield exchange
    finally:
        await exchange.close()


def listed(name: str, answer: Answer, stored: Iterable[StoredName] = ()) -> Listings:
    async def run() -> Listings:
        async with answering(name, answer) as exchange:
            exchange.add_stored_names(list(stored))
            return await exchange.markets.all()

    return asyncio.run(run())


def hyperliquid_lists(*tokens: tuple[int, str, str | None]) -> Answer:
    """Each token (index, name, full name) has a market against USDC that is named @index."""
    rows = [{"index": at, "name": name, "fullName": full, "szDecimals": 2} for at, name, full in tokens]
    pairs = [{"name": f"@{at}", "index": at, "tokens": [at, 0]} for at, _, _ in tokens]
    usdc = {"index": 0, "name": "USDC", "szDecimals": 8}
    answers = {
        "spotMetaAndAssetCtxs": [{"universe": pairs, "tokens": [usdc, *rows]}, []],
        "metaAndAssetCtxs": [{"universe": [{"name": "BTC", "szDecimals": 5}]}, [{"markPx": "60000"}]],
        "perpDexs": [None],
    }
    return lambda _, asked: answers[asked["type"]]
