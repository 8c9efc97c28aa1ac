"""Ingestors of one machine stay within an address's limits together."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

from ingestors.clock import system_clock
from ingestors.engine.budget import BudgetLimits, HostBudget
from ingestors.feeds.engine.connections.address import AddressBudget
from ingestors.feeds.engine.connections.reconnect import ConnectPriority
from ingestors.neighbors import sync_budgets_with_neighbors
from relay.model.periods import MINUTE_NS
from tests.simulation.exchange import LIMITS
from tests.support.processes import eventually

_LIMITS = replace(
    LIMITS, connections_max=3, subscriptions_max=3, connects_max=4, messages_per_second_max=8, is_rate_shared=True
)


def _exchange():
    gate = SimpleNamespace(budget=HostBudget(BudgetLimits(600, 10), jitter=lambda _: 0))
    return SimpleNamespace(gate=gate, segments={}, addresses={"host": AddressBudget(_LIMITS)})


def _requests_in_a_minute(budget):
    count = now_ns = 0
    while (now_ns := now_ns + budget.wait_ns(1, now_ns)) < MINUTE_NS:
        budget.take(1, now_ns)
        count += 1
    return count


def test_connections_are_counted_together_and_rates_are_split_until_the_other_has_gone(tmp_path):
    async def run():
        clock = system_clock()
        old, new = _exchange(), _exchange()
        address = new.addresses["host"]
        now_ns = clock.monotonic_ns()
        for key in (1, 2):
            old.addresses["host"].connect(key, ConnectPriority(), now_ns)
            old.addresses["host"].subscribe(key)
        tasks = [
            asyncio.create_task(sync_budgets_with_neighbors(tmp_path, name, {"X": exchange}, clock=clock))
            for name, exchange in (("old", old), ("new", new))
        ]
        await eventually(lambda: new.gate.budget.sharers == 2, what="the other ingestor to be known")
        assert address.subscribe(1) == ""
        await eventually(
            lambda: address.connect(1, ConnectPriority(), now_ns), what="the other ingestor to know of this one"
        )
        assert not address.connect(2, ConnectPriority(), now_ns)
        assert "3 connections" in address.obstacle(now_ns)
        assert "3 subscriptions" in address.subscribe(2)
        assert sum(address.send(now_ns, is_ping=bool(index % 2)) for index in range(20)) == 4
        assert _requests_in_a_minute(new.gate.budget) <= (600 + 10) // 2
        tasks[0].cancel()
        await eventually(lambda: new.gate.budget.sharers == 1, what="the other ingestor to be forgotten", deadline_s=30)
        assert (address.connect(2, ConnectPriority(), now_ns), address.subscribe(2)) == (True, "")
        tasks[1].cancel()

    asyncio.run(run())


def test_the_others_recent_connects_count_in_the_window():
    old, new = AddressBudget(_LIMITS), AddressBudget(_LIMITS)
    for key in range(_LIMITS.connects_max):
        old.connect(key, ConnectPriority(), 0)
        old.disconnect(key, 0)
    for _ in range(5):
        new.share([], [old.use.ended()])
    assert not new.connect(1, ConnectPriority(), _LIMITS.connects_window_ns - 1)
    assert new.connect(1, ConnectPriority(), _LIMITS.connects_window_ns)


def test_a_ban_and_an_empty_bucket_outlast_a_reboot(tmp_path):
    async def run(exchange, *, wall_ns, monotonic_ns):
        clock = replace(system_clock(), wall_ns=lambda: wall_ns, monotonic_ns=lambda: monotonic_ns)
        task = asyncio.create_task(sync_budgets_with_neighbors(tmp_path, "one", {"X": exchange}, clock=clock))
        await eventually(lambda: list(tmp_path.glob(f"*-{wall_ns}.json")), what="the note")
        task.cancel()
        await asyncio.wait([task])

    old, new = _exchange(), _exchange()
    old.gate.budget.take(610, 100 * MINUTE_NS)
    old.gate.budget.ban(10 * MINUTE_NS, 100 * MINUTE_NS)
    asyncio.run(run(old, wall_ns=500 * MINUTE_NS, monotonic_ns=100 * MINUTE_NS))
    asyncio.run(run(new, wall_ns=501 * MINUTE_NS, monotonic_ns=MINUTE_NS))
    assert new.gate.budget.ban_remaining_ns(MINUTE_NS) == 9 * MINUTE_NS
    assert new.gate.budget.wait_ns(1, MINUTE_NS) > 0


def test_a_ban_ends_although_the_wall_clock_is_behind_after_a_reboot(tmp_path):
    async def run(exchange, *, wall_ns):
        """Let a minute pass at each turn, for half an hour."""
        minutes = []

        async def sleep_ns(_):
            minutes.append(1)
            if len(minutes) == 30:
                raise asyncio.CancelledError

        def now_ns():
            return len(minutes) * MINUTE_NS

        clock = replace(system_clock(), wall_ns=lambda: wall_ns + now_ns(), monotonic_ns=now_ns, sleep_ns=sleep_ns)
        await asyncio.wait(
            [asyncio.create_task(sync_budgets_with_neighbors(tmp_path, "one", {"X": exchange}, clock=clock))]
        )

    old, new = _exchange(), _exchange()
    old.gate.budget.ban(10 * MINUTE_NS, 30 * MINUTE_NS)
    asyncio.run(run(old, wall_ns=500 * MINUTE_NS))
    asyncio.run(run(new, wall_ns=300 * MINUTE_NS))
    assert new.gate.budget.ban_remaining_ns(0) == 10 * MINUTE_NS
