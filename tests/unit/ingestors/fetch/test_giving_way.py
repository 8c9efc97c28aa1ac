"""Fetches share a host's rate limit page by page, in the order of their priorities."""

import asyncio
from collections import Counter

import httpx

from ingestors.engine.budget import BudgetLimits, HostBudget
from ingestors.exchanges.activity import FetchActivity, set_activity
from ingestors.exchanges.host_gate import HostGate
from ingestors.exchanges.market_list import MarketList
from ingestors.exchanges.past.files.downloads import Downloads
from ingestors.exchanges.settings import ExchangeConfig, ExchangeSettings
from relay.observability import Counters
from relay.protocol.fetches import FetchPriority
from tests.support.virtual_time import CLOCK, elapse, virtually


class Host:
    """It allows a request a second."""

    def __init__(self):
        self.gate = HostGate(
            "OKX", HostBudget(BudgetLimits(60, 1), jitter=lambda _: 0), clock=CLOCK, counters=Counters()
        )
        self.sent = []
        self.activities = {}

    def fetch(self, name, pages=10**6):
        return asyncio.create_task(self._fetch(name, pages))

    async def _fetch(self, name, pages):
        if name != "feed":
            self.activities[name] = FetchActivity(FetchPriority[name])
            set_activity(self.activities[name])
        for _ in range(pages):
            async with self.gate.request_slot():
                await self.gate.admit(1)
                self.sent.append(name)
                await elapse(0.1)


@virtually(0.05)
async def test_a_backfill_yields_first_to_a_feed_and_then_to_a_caller():
    host = Host()
    backfills = [host.fetch("BACKFILL") for _ in range(30)]
    await elapse(2.5)
    host.sent.clear()
    caller = host.fetch("REQUEST", 3)
    feed = host.fetch("feed", 2)
    await elapse(0.1)
    assert host.activities["REQUEST"].waits_for == "the rate limit of OKX, behind repairs of live feeds"
    await asyncio.gather(caller, feed)
    await elapse(1)
    assert host.sent == ["feed"] * 2 + ["REQUEST"] * 3 + ["BACKFILL"]
    assert not host.activities["REQUEST"].waits_for
    assert not any(one.done() for one in backfills)


@virtually(0.05)
async def test_no_priority_starves_and_a_cancelled_fetch_sends_nothing_more():
    host = Host()
    fetches = {priority.name: host.fetch(priority.name) for priority in FetchPriority if priority.name != "CHECK"}
    await elapse(300.5)
    counts = [Counter(host.sent)[name] for name in fetches]
    assert counts == sorted(counts, reverse=True)
    assert counts[-1] >= 25
    for name in list(fetches)[:-1]:
        fetches[name].cancel()
    host.sent.clear()
    await elapse(5)
    assert host.sent == ["BACKFILL"] * 5


@virtually(0.05)
async def test_a_check_sends_nothing_while_another_fetch_waits_and_goes_on_afterwards():
    host = Host()
    backfill = host.fetch("BACKFILL", 100)
    await elapse(0.5)
    check = host.fetch("CHECK", 3)
    await elapse(10)
    assert host.activities["CHECK"].waits_for == "the rate limit of OKX, behind back-fills"
    await asyncio.gather(backfill, check)
    assert host.sent == ["BACKFILL"] * 100 + ["CHECK"] * 3


def test_fetches_that_need_one_file_at_the_same_time_download_it_once(tmp_path):
    counters = Counters()
    transport = httpx.MockTransport(lambda _: httpx.Response(200, content=b"rows"))
    downloads = Downloads(ExchangeConfig("OKX", ExchangeSettings(), download_folder=tmp_path), counters, transport)
    activity = FetchActivity(FetchPriority.REQUEST)

    async def both():
        set_activity(activity)
        return await asyncio.gather(*(downloads.get("http://127.0.0.1/day.zip") for _ in range(2)))

    assert [one.path.read_bytes() for one in asyncio.run(both())] == [b"rows"] * 2
    assert (counters.get("archive.files"), activity.downloaded_bytes) == (1, 4)


@virtually(0.05)
async def test_a_fetch_says_that_it_waits_for_the_market_list_which_another_is_fetching():
    markets = MarketList(asyncio.Event().wait, clock=CLOCK)
    activities = [FetchActivity(FetchPriority.REQUEST) for _ in range(2)]

    async def find(activity):
        set_activity(activity)
        await markets.find("BTC/USDT.OKX")

    tasks = [asyncio.create_task(find(activity)) for activity in activities]
    await elapse(1)
    assert [activity.waits_for for activity in activities] == ["", "another fetch's request for the market list"]
    for task in tasks:
        task.cancel()
