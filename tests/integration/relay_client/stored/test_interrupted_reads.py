"""A read that is cancelled, timed out or left early loses nothing and reports no false end."""

import asyncio
import itertools
from contextlib import aclosing

import pytest

from relay.errors import PeerError
from relay_client import AsyncClient, Tick
from tests.integration.relay_client.live.test_live import WITH_TICKS
from tests.integration.relay_client.stored.test_stored_ticks import END, START, store, tick
from tests.support.client_world import BTC
from tests.support.processes import wait_until


async def impatiently(iterator, count: int) -> list[int]:
    """Return the ids of the next ticks, cancelling the reads after 1 to 5 turns of the loop."""
    found, turns = [], itertools.cycle(range(1, 6))
    async with asyncio.timeout(60):
        while len(found) < count:
            reading = asyncio.ensure_future(anext(iterator))
            for _ in range(next(turns)):
                await asyncio.sleep(0)
            reading.cancel()
            await asyncio.wait([reading])
            if not reading.cancelled() and isinstance(item := reading.result(), Tick):
                found.append(int(item.trade_id))
    return found


@pytest.mark.parametrize("view", [aiter, lambda one: one.items()], ids=["data", "items"])
def test_cancelled_reads_start_a_subscription_and_lose_nothing(world, live, view):
    async def use():
        async with AsyncClient(settings=world.settings()) as client:
            subscription = client.subscribe(BTC)
            iterator = view(subscription)
            first = asyncio.create_task(impatiently(iterator, 1))
            await asyncio.to_thread(live.until_subscribed, *WITH_TICKS)
            live.trade([1])
            assert await first == [1]
            live.trade([2, 3, 4])
            wait_until(lambda: len(subscription._core.buffer) >= 3, what="buffered ticks")
            assert await impatiently(iterator, 3) == [2, 3, 4]
            await subscription.close()

    asyncio.run(use())


@pytest.mark.parametrize("view", [aiter, lambda one: one.items()], ids=["data", "items"])
def test_cancelled_reads_of_a_paced_replay_lose_nothing(world, view):
    store(world, *(tick(n) for n in (1, 2, 3)))

    async def use():
        async with AsyncClient(settings=world.settings()) as client:
            times = [item.time_ns async for item in client.replay(BTC, start=START, end=END)]
            paced = client.replay(BTC, start=START, end=END, speed=(times[-1] - times[0]) / 0.1e9)
            assert await impatiently(view(paced), 3) == [1, 2, 3]
            assert await paced.next() is None

    asyncio.run(use())


def test_a_subscription_that_has_not_begun_repeats_its_error_and_can_be_changed(world, live):
    async def use():
        async with AsyncClient(settings=world.settings()) as client, asyncio.timeout(60):
            unknown = client.subscribe("NO/SUCH.BINANCE")
            for _ in range(2):
                with pytest.raises(PeerError, match="expected a known ticker"):
                    await anext(unknown)
            await unknown.close()
            async with aclosing(unknown.items()) as items:
                assert [item async for item in items] == []
            changed = client.subscribe(f"{BTC}|ohlc:60")
            changed.remove(f"{BTC}|ohlc:60")
            await changed.add(BTC)
            await asyncio.to_thread(live.until_subscribed, *WITH_TICKS)
            live.trade([1])
            assert (await anext(changed)).trade_id == "1"

    asyncio.run(use())


def test_polling_and_leaving_a_loop_lose_nothing(world, live):
    with world.client() as client, client.subscribe(BTC) as subscription:
        live.until_subscribed(*WITH_TICKS)
        assert subscription.next(timeout=0) is None
        live.trade([1])
        wait_until(lambda: subscription.next(timeout=0), what="a polled tick")
        live.trade([2, 3, 4])
        wait_until(lambda: len(subscription._core.buffer) >= 3, what="buffered ticks")
        live.trade([5])
        for expected in "2345":
            assert next(item for item in subscription.items() if isinstance(item, Tick)).trade_id == expected
