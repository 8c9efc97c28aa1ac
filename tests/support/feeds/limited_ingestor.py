"""The product's live side against an exchange that enforces its limits, without a manager, a gateway or a log."""

import asyncio
import random

import httpx

from ingestors.exchanges.definition import AdapterContext
from ingestors.exchanges.exchange import open_exchange
from ingestors.exchanges.registry import definition_of
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.values import Connected, Disconnected, Refused, Stalled
from ingestors.feeds.markets import open_live
from ingestors.feeds.service import LiveService
from ingestors.neighbors import sync_budgets_with_neighbors
from ingestors.settings import IngestorSettings
from ingestors.slots.engine.job_state import JobKey
from relay.observability import Counters
from relay.protocol.stamps import Stamper
from relay.protocol.topics import feed_name
from relay.protocol.v1.work_pb2 import DataRequest, FeedCut
from tests.support.feeds.in_memory import NullForwarder, NullSink
from tests.support.virtual_time import CLOCK, seconds_until

KINDS = ("tick", "quote", "book")
_SIMULATION_URL = "http://127.0.0.1:1"
"""Never reached: sockets and requests are answered in memory."""


class Process:
    """An ingestor's settings and REST side for one exchange."""

    def __init__(self, server, seed=1):
        self.server = server
        self.settings = IngestorSettings(exchanges=(server.name,), simulation_url=_SIMULATION_URL, **server.settings)
        self.parts = {"clock": CLOCK, "jitter": random.Random(seed).randrange, "counters": Counters()}
        transport = httpx.MockTransport(getattr(server, "rest", lambda _: httpx.Response(200, json=[])))
        self.exchange = open_exchange(server.name, self.settings, transport=transport, **self.parts)

    def protocols(self):
        """Return a protocol of each live kind."""
        definition = definition_of(self.server.name).of_segment(self.server.segment)
        context = AdapterContext(self.settings.config_of(self.server.name), **self.parts)
        host = self.exchange.segments.get(self.server.segment, self.exchange).host
        return [open_side(context, host).make_protocol() for open_side in definition.live.values()]

    def open(self, kind, **more):
        server = self.server
        return open_live(
            server.name, self.settings, self.exchange, kind=kind, segment=server.segment, **more, **self.parts
        )


class Subscriber(Process):
    """One ingestor's connections for all markets, without feeds.

    Attributes:
        up: kind and ticker of the confirmed subscriptions.
        interruptions: how often one of them was lost.
        interrupted: the tickers that have lost one.
    """

    def __init__(self, server, kinds=KINDS, *, folder=None, name="first", seed=1):
        super().__init__(server, seed)
        self.up = {kind: set() for kind in kinds}
        self.interruptions = 0
        self.interrupted = set()
        self._folder = folder
        self._connections = {kind: self.open(kind).connections for kind in kinds}
        self._sharing = asyncio.create_task(
            sync_budgets_with_neighbors(folder, name, {server.name: self.exchange}, clock=CLOCK)
        )
        asyncio.get_running_loop().call_soon(self.add, server.listings)

    async def seconds_until_up(self, kinds=None, *, most=900):
        count = len(self.server.listings)
        return await seconds_until(lambda: all(len(self.up[kind]) == count for kind in kinds or self.up), most=most)

    def resubscribe(self, only=None):
        for kind, connections in self._connections.items():
            for ticker in sorted(self.up[kind]) if only is None else [str(only.ticker)]:
                connections.resubscribe(ticker)

    def fault(self, kind, listing):
        return self._connections[kind].fault(str(listing.ticker))

    async def stop(self):
        for connections in self._connections.values():
            await connections.close()
        self._sharing.cancel()
        await asyncio.wait([self._sharing])
        await self.exchange.close()

    async def kill(self):
        """End without a last word to the other ingestors."""
        notes = {path: path.read_bytes() for path in self._folder.glob("*.json")}
        await self.stop()
        for path, note in notes.items():
            path.write_bytes(note)

    def add(self, listings):
        for kind, connections in self._connections.items():
            for listing in listings:
                connections.add(listing, lambda event, up=self.up[kind]: self._on_event(up, event))

    def _on_event(self, up, event):
        if isinstance(event, Connected):
            up.add(event.ticker)
        elif isinstance(event, Disconnected | Stalled | Refused):
            self.interruptions += event.ticker in up
            self.interrupted |= up & {event.ticker}
            up.discard(event.ticker)


class _Nowhere(NullSink, NullForwarder):
    """A fast path without readers, a forwarder and a log."""

    knows_readers = True
    has_readers = False

    def __getattr__(self, _name):
        return lambda *_, **__: None

    def prepare(self, _topic):
        return 1


class Recorder(Process):
    """One ingestor's feeds, as a recording runs them. Use it with ``async with``.

    Args:
        counts: how many markets of each kind, in the order of the exchange's list.
        are_shadows: they are standbys.
    """

    def __init__(self, server, counts, *, are_shadows=False):
        super().__init__(server)
        segment = server.segment
        nowhere = _Nowhere()
        clocks = CLOCK.wall_ns, CLOCK.monotonic_ns
        shared = FeedDependencies(nowhere, Stamper(7), nowhere, "", *clocks, self.parts["counters"], is_batched=True)
        source = f"{server.name}:{segment}" if segment else server.name
        markets = {feed_name(source, kind): self.open(kind, shared=shared) for kind in counts}
        rules = GapFillRules()
        self.service = LiveService(shared=shared, log=nowhere, markets=markets, source_id="a", rules=rules, clock=CLOCK)
        quote = "USDT:USDT" if segment else "USDT"
        self.requests = {
            (kind, f"{asset}USDT"): DataRequest(
                job_id=f"{asset} {kind}",
                ticker=f"{asset}/{quote}.{server.name}",
                attempt=1,
                realtime={"kind": kind, "is_shadow": are_shadows},
            )
            for kind, count in counts.items()
            for asset in server.assets[:count]
        }
        self._tasks = []

    async def __aenter__(self):
        self.service.start()
        self._tasks = [asyncio.create_task(self.service.run(one, lambda *_: None)) for one in self.requests.values()]
        return self

    async def __aexit__(self, *_):
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        await self.service.close()
        await self.exchange.close()

    def take_over(self):
        """Give each standby its feed, as the manager does when the other attempt has lost its connection."""
        for (kind, _), request in self.requests.items():
            self.service.take_over(JobKey(request.job_id, request.attempt), feed_name(request.ticker, kind), FeedCut())

    def depths(self):
        """Return by symbol how many levels each book has from its snapshot; 0 while it is not valid."""
        found = {}
        for (kind, symbol), request in self.requests.items():
            if kind == "book":
                feed = self.service._feed_of(feed_name(request.ticker, kind))
                found[symbol] = feed._driver.engine.limit if feed and feed._journal.levels is not None else 0
        return found

    def problem(self, symbol):
        return self.service.problem(self.requests["book", symbol])
