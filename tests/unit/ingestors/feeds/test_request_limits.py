"""Books, polls and witnesses within a host's limit of requests, in virtual time."""

import asyncio
from types import SimpleNamespace

import pytest

from ingestors.engine.budget import HostBudget
from ingestors.exchanges.coinbase.errors import DEFAULT_LIMITS
from ingestors.exchanges.definition import BestPrices
from ingestors.exchanges.host_gate import HostGate
from ingestors.feeds.engine.roles import Active
from ingestors.feeds.engine.witness import BestLevels
from ingestors.feeds.witnesses.channel import WatchedChannel
from ingestors.feeds.witnesses.monitor import MuteChannelMonitor
from relay.observability import Counters
from relay.protocol.recordings import planned_wait_seconds, snapshot_wait_notice
from relay.protocol.v1.book_pb2 import Quote
from tests.support.exchanges.limited_binance import BTC, LimitedBinance
from tests.support.feeds.limited_ingestor import Recorder
from tests.support.feeds.live import listing
from tests.support.virtual_time import CLOCK, elapse, now, run_virtually, seconds_until, virtually


@virtually(0.1)
async def test_the_busiest_books_are_deep_first_and_the_others_start_shallow_and_are_deepened():
    with LimitedBinance(130).serving() as server:
        async with Recorder(server, {"book": 130}) as recorder:
            await elapse(45)
            depths = recorder.depths()
            assert {depths[symbol] for symbol in server.busiest[:40]} == {1_000}
            assert set(depths.values()) == {100, 1_000}
            assert await seconds_until(lambda: set(recorder.depths().values()) == {1_000}, most=90, every=1) <= 90
            assert {one.feed.interruptions for one in recorder.service.attempts.values()} == {1}
    assert (server.outside, server.refused) == (0, 0)


@virtually(0.1)
async def test_a_busy_book_is_refreshed_in_time_while_others_wait_beside_another_program_and_the_wait_is_right():
    with LimitedBinance(100).serving() as server:
        server.weight_max = 2_400
        server.other_weight = 960
        async with Recorder(server, {"book": 100}) as recorder:
            await elapse(45)
            waiting = next(symbol for symbol, depth in recorder.depths().items() if not depth)
            told = planned_wait_seconds(recorder.problem(waiting))
            took = await seconds_until(lambda: all(recorder.depths().values()), most=300, every=1)
    assert told == pytest.approx(took, rel=1 / 3)
    assert sum(symbol == BTC for _, symbol, _ in server.snapshots) > 1
    assert (server.outside, server.refused) == (0, 0)


@virtually(0.1)
async def test_beside_a_program_with_40_percent_of_the_weight_snapshots_get_four_fifths_of_the_rest():
    with LimitedBinance(160).serving() as server:
        server.other_weight = 2_400
        async with Recorder(server, {"book": 160}):
            await elapse(60)
    assert sum(levels // 20 for _, _, levels in server.snapshots) >= 0.8 * 3_600
    assert server.refused == 0


async def _seconds_without_books(*, are_shadows):
    with LimitedBinance(40).serving() as server:
        async with Recorder(server, {"book": 40}, are_shadows=are_shadows) as recorder:
            await seconds_until(lambda: all(recorder.depths().values()), most=60, every=1)
            server.close_all()
            await elapse(1)
            recorder.take_over()
            assert all(isinstance(one.role, Active) for one in recorder.service.attempts.values())
            await elapse(0.1)
            return await seconds_until(lambda: all(recorder.depths().values()), most=120, every=1)


def test_when_all_connections_close_the_books_of_standbys_that_take_over_are_back_as_soon_as_others():
    usual = run_virtually(_seconds_without_books(are_shadows=False), step=0.1)
    assert 0 < run_virtually(_seconds_without_books(are_shadows=True), step=0.1) <= usual + 1 < 60


@pytest.mark.parametrize("seconds", [30, 44, 89, 149, 179, 209, 3_000])
def test_the_wording_of_a_wait_is_off_by_less_than_a_sixth(seconds):
    assert planned_wait_seconds(snapshot_wait_notice(seconds)) == pytest.approx(seconds, rel=1 / 6)


@virtually(0.1)
async def test_polls_of_open_interest_and_snapshots_both_keep_a_rate():
    with LimitedBinance(300, is_usdm=True).serving() as server:
        async with Recorder(server, {"book": 60, "derivative": 300}) as recorder:
            assert await seconds_until(lambda: all(recorder.depths().values()), most=60, every=1) <= 60
            await elapse(45 - now())
    assert min(len(server.polls.get(symbol, ())) for symbol in server.busiest) >= 1
    assert (server.outside, server.refused) == (0, 0)


@virtually(0.05)
async def test_where_each_market_needs_a_request_150_silent_ones_stay_proved_beside_history():
    gate = HostGate("X", HostBudget(DEFAULT_LIMITS, jitter=lambda _: 0), clock=CLOCK, counters=Counters())
    pages = []
    notes = []

    async def fetch(listings):
        await gate.admit(1)
        await elapse(0.2)
        return [Quote(ticker=str(listings[0].ticker), bid_price=1, bid_amount=1, ask_price=2, ask_amount=1)]

    async def fetch_history():
        while True:
            await gate.admit(1)
            pages.append(now())

    best = BestLevels.of((1, 1, 2, 1), (0, 0))
    feed = SimpleNamespace(
        heard=lambda: 1,
        best=best,
        is_stale=False,
        is_waiting=False,
        on_witnessed=lambda *_, **__: None,
    )
    witnesses = MuteChannelMonitor(lambda _: None, CLOCK, Counters())
    prices = BestPrices(fetch, markets_max=1, pause_ns=0)
    for number in range(150):
        market = listing(f"C{number}/USD.X")
        witnesses.add(
            WatchedChannel(market, "quote", feed, "X", prices, False, None, None, CLOCK.wall_ns, int, notes.append)
        )
    history = asyncio.create_task(fetch_history())
    for _ in range(120):
        await witnesses.check_due()
        await elapse(1)
    history.cancel()
    witnesses.close()
    assert notes == []
    assert len(pages) >= 2 * DEFAULT_LIMITS.weight_per_minute // 4
