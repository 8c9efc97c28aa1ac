"""What keeps thousands of feeds cheap, and in which order their books start."""

import asyncio
from collections import Counter
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace

import pytest

from ingestors.exchanges.snapshot_turns import SnapshotTurns
from ingestors.live.heartbeats import Heartbeats
from relay.observability import Counters


def beats(feeds, seconds, *, is_trades, awaited=()):
    """Return in which of these seconds each feed has its heartbeats."""
    heartbeats = Heartbeats(SimpleNamespace(sink=SimpleNamespace(batched=nullcontext), counters=Counters()))
    sent = []
    for number in range(feeds):
        is_awaited = partial(awaited.__contains__, number)
        heartbeats.add(str(number), partial(sent.append, number), is_awaited, is_trades=is_trades)
    found = {number: [] for number in range(feeds)}
    for since_s, now_s in zip([seconds[0] - 1, *seconds], seconds, strict=False):
        asyncio.run(heartbeats.send_due(since_s, now_s))
        while sent:
            found[sent.pop()].append(now_s)
    return found


@pytest.mark.parametrize("is_trades", [False, True])
def test_a_few_feeds_never_rest(is_trades):
    assert set(map(len, beats(200, range(1, 21), is_trades=is_trades).values())) == {20}


def test_resting_trades_end_their_minutes_on_time_and_awaited_ones_do_not_rest():
    found = beats(300, range(51, 62), is_trades=True, awaited={7})
    assert found.pop(7) == list(range(51, 62))
    assert set(map(tuple, found.values())) == {(55, 60)}


def test_other_resting_feeds_take_turns():
    found = beats(300, range(20), is_trades=False)
    assert {later - earlier for earlier, later in found.values()} == {10}
    assert set(Counter(second for seconds in found.values() for second in seconds).values()) == {30}


def test_a_pause_or_a_step_of_the_clock_leaves_no_heartbeat_out():
    assert set(map(tuple, beats(300, [58, 62, 63, 33, 34], is_trades=True).values())) == {(62, 33)}


def test_the_busiest_book_is_next_and_a_cancelled_one_costs_no_turn():
    async def scenario():
        turns = SnapshotTurns()
        answer = asyncio.Event()
        missed = dict.fromkeys(range(12), 0)
        started = []

        async def fetch(number):
            async with turns.turn(lambda: missed[number]):
                started.append(number)
                await answer.wait()

        tasks = [asyncio.create_task(fetch(number)) for number in missed]
        await asyncio.sleep(0)
        assert (started, turns.count) == ([0, 1, 2, 3], 12)
        missed |= {11: 9, 9: 8, 5: 7}
        tasks[0].cancel()
        tasks[11].cancel()
        answer.set()
        await asyncio.gather(*tasks, return_exceptions=True)
        return started[4:], turns.count

    assert asyncio.run(scenario()) == ([9, 5, 4, 6, 7, 8, 10], 0)
