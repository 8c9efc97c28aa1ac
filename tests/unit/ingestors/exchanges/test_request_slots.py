"""A burst of requests waits before the HTTP library, and leaves room for the other priority classes."""

import asyncio
from collections import Counter
from types import SimpleNamespace

import httpx

from ingestors.clock import system_clock
from ingestors.engine.budget import BudgetLimits, HostBudget
from ingestors.engine.request_plan import Need
from ingestors.exchanges.ccxt.errors import guard
from ingestors.exchanges.host_gate import needed_as
from ingestors.exchanges.http import Dialect, HostClient
from relay.observability import Counters


def test_a_thousand_fills_are_sent_sixteen_at_a_time_and_a_snapshot_passes_them():
    open_requests, most, answered = Counter(), Counter(), []

    async def scenario():
        may_answer = asyncio.Event()

        async def answer(request):
            path = request.url.path
            open_requests[path] += 1
            most[path] = max(most[path], open_requests[path])
            if path == "/fill":
                await may_answer.wait()
            open_requests[path] -= 1
            answered.append(path)
            return httpx.Response(200, json=[])

        client = HostClient(
            base_url="http://exchange.invalid",
            name="test",
            dialect=Dialect(lambda _: None),
            budget=HostBudget(BudgetLimits(10**7, 10**6), jitter=lambda _: 0),
            clock=system_clock(),
            counters=Counters(),
            transport=httpx.MockTransport(answer),
        )
        fills = asyncio.gather(*(client.get("/fill") for _ in range(1_000)))
        await asyncio.sleep(0)
        with needed_as(Need.FEED):
            await client.get("/snapshot")
        may_answer.set()
        await fills
        await client.close()

    asyncio.run(scenario())
    assert most == {"/fill": 16, "/snapshot": 1}
    assert answered == ["/snapshot", *["/fill"] * 1_000]


def test_the_requests_of_ccxt_are_sent_sixteen_at_a_time_too():
    class Library:
        open_requests = most = 0

        async def fetch(self, *_):
            self.open_requests += 1
            self.most = max(self.most, self.open_requests)
            await asyncio.sleep(0)
            self.open_requests -= 1
            return []

    async def scenario():
        library = Library()
        config = SimpleNamespace(name="test", url=lambda _: "", proxy_url="", timeout_seconds=10)
        context = SimpleNamespace(clock=system_clock(), config=config, jitter=lambda _: 0, counters=Counters())
        guard(library, context, limits=BudgetLimits(10**7, 10**6), weight_of=lambda _: 1)
        await asyncio.gather(*(library.fetch("http://exchange.invalid/fill") for _ in range(100)))
        return library.most

    assert asyncio.run(scenario()) == 16
