"""What keeps thousands of feeds cheap, and in which order their books start."""

import asyncio
import re
from collections import Counter
from contextlib import nullcontext
from functools import partial
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from ingestors.engine.request_plan import Need
from ingestors.exchanges.snapshot_turns import BookDemand, SnapshotTurns
from ingestors.feeds import feed_log, service
from ingestors.feeds.engine.values import Connected, Disconnected, LostCause
from ingestors.feeds.heartbeats import Heartbeats
from ingestors.feeds.scheduler import FeedScheduler
from ingestors.feeds.witnesses.channel import WatchedChannel
from ingestors.feeds.witnesses.monitor import MuteChannelMonitor
from relay.model.scaled import INT64_MAX
from relay.observability import Counters, garbage
from relay.protocol.v1.market_pb2 import Heartbeat
from tests.support.exchanges.limited_binance import LimitedBinance
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.lane_frames import SYMBOL, levels
from tests.support.feeds.lane_ingestor import START_NS, Ingestor
from tests.support.feeds.limited_ingestor import Recorder
from tests.support.virtual_time import elapse, virtually

SECOND_NS = 10**9
MANY = 1_001


def note(sent, feed, _progress):
    sent.append(feed)


def beats(feeds, seconds, *, is_trades, awaited=()):
    """Return in which of these seconds each feed has its heartbeats."""
    heartbeats = Heartbeats(SimpleNamespace(sink=SimpleNamespace(batched=nullcontext), counters=Counters()))
    sent = []
    for number in range(feeds):
        heartbeat_needed_ns = partial(int, 0 if number in awaited else INT64_MAX)
        name = str(number) if is_trades else f"{number}|quote"
        heartbeats.add(
            name, partial(note, sent, number), heartbeat_needed_ns, lambda: (5 if is_trades else 10) * SECOND_NS
        )
    found = {number: [] for number in range(feeds)}
    for since_s, now_s in zip([seconds[0] - 1, *seconds], seconds, strict=False):
        asyncio.run(heartbeats.send_due(since_s, now_s))
        while sent:
            found[sent.pop()].append(now_s)
    return found


@pytest.mark.parametrize("is_trades", [False, True])
@pytest.mark.parametrize(("feeds", "count"), [(1, 20), (200, 20), (400, 10), (1_000, 4)])
def test_idle_feeds_share_two_hundred_heartbeats_a_second(is_trades, feeds, count):
    assert set(map(len, beats(feeds, range(1, 21), is_trades=is_trades).values())) == {count}


def test_resting_trades_end_their_minutes_on_time_and_awaited_ones_do_not_rest():
    found = beats(MANY, range(51, 62), is_trades=True, awaited={7})
    assert found.pop(7) == list(range(51, 62))
    assert set(map(tuple, found.values())) == {(55, 60)}


def test_the_resting_feeds_of_another_kind_have_a_second_of_their_own():
    [(earlier, later)] = set(map(tuple, beats(MANY, range(20), is_trades=False).values()))
    assert later - earlier == 10
    assert earlier % 5


def test_ten_thousand_steady_feeds_are_spread_over_seconds_and_keep_their_interval():
    found = beats(10_000, range(60), is_trades=False).values()
    assert {later - earlier for seconds in found for earlier, later in pairwise(seconds)} == {10}
    assert max(Counter(second for seconds in found for second in seconds).values()) == 2_500


def test_late_rounds_do_not_grow_and_every_steady_feed_still_has_its_turn():
    found = beats(10_000, range(0, 60, 5), is_trades=False).values()
    assert max(Counter(second for seconds in found for second in seconds).values()) == 2_500
    assert min(map(len, found)) >= 2


def test_full_collections_skip_thousands_of_feeds_until_most_have_ended(monkeypatch):
    calls = []
    steps = {name: partial(calls.append, name) for name in ("collect", "freeze", "unfreeze")}
    monkeypatch.setattr(garbage, "gc", SimpleNamespace(**steps, get_objects=list))
    feeds = garbage.LongLivedObjects()
    for _ in range(2_000):
        feeds.on_added()
    for _ in range(1_000):
        feeds.on_ended()
    assert calls == ["collect", "freeze"] * 2
    for _ in range(1_000):
        feeds.on_ended()
    for _ in range(5_000):
        feeds.on_added()
        feeds.on_ended()
    assert calls[4:] == ["unfreeze"]


def test_the_memory_of_frozen_feeds_may_move_to_huge_pages(monkeypatch):
    if not Path("/sys/kernel/mm/transparent_hugepage").exists():
        pytest.skip("the kernel has no transparent huge pages")
    frozen = [[] for _ in range(100_000)]
    monkeypatch.setattr(garbage, "gc", SimpleNamespace(collect=int, freeze=int, get_objects=lambda: frozen))
    feeds = garbage.LongLivedObjects()
    for _ in range(1_000):
        feeds.on_added()
    mappings = re.findall(
        r"^(\w+)-(\w+) .*?^VmFlags:(.*?)$", Path("/proc/self/smaps").read_text(), re.MULTILINE | re.DOTALL
    )
    advised = [range(int(start, 16), int(end, 16)) for start, end, flags in mappings if "hg" in flags.split()]
    assert all(any(id(one) in addresses for addresses in advised) for one in frozen[::1_000])


def test_a_pause_or_a_step_of_the_clock_leaves_no_heartbeat_out():
    assert set(map(tuple, beats(MANY, [58, 62, 63, 33, 34], is_trades=True).values())) == {(62, 33)}


async def logged_heartbeats(feeds, happen, kind="tick", *, is_native=False):
    """Run one feed among others for 110 s; its connection has a frame 0.4 s before each heartbeat."""
    ingestor = Ingestor("BTC/USDT.OKX", kind, is_native=is_native)
    ingestor.has_readers = False
    ingestor.turn()
    await asyncio.sleep(0)
    heartbeats = Heartbeats(SimpleNamespace(sink=ingestor, counters=Counters()))
    feed = ingestor.feed
    heartbeats.add(
        feed.output.feed_name, lambda _: ingestor.heartbeat(), feed.heartbeat_needed_ns, feed.idle_heartbeat_ns
    )
    for number in range(feeds):
        heartbeats.add(str(number), lambda _: None, lambda: INT64_MAX, lambda: 5 * SECOND_NS)
    for second in range(110):
        ingestor.now_ns = second * SECOND_NS + 700_000_000
        ingestor.receive(b"pong")
        happen(ingestor, second)
        ingestor.turn()
        ingestor.flush()
        for name in ingestor.agenda.take_changed():
            heartbeats.activate(name)
        ingestor.now_ns += 400_000_000
        now_s = ingestor.wall_ns() // SECOND_NS
        await heartbeats.send_due(now_s - 1, now_s)
    return [Heartbeat.FromString(value[2:]) for _, value in ingestor.records if value[:2] == b"\x01\x1e"]


def send_trade(ingestor, number):
    time_ms = ingestor.wall_ns() // 10**6 - 20
    row = f'"instId":"{SYMBOL}","tradeId":"{number}","px":"1","sz":"1","side":"buy","ts":"{time_ms}"'
    head = f'"arg":{{"channel":"trades-all","instId":"{SYMBOL}"}}'
    ingestor.receive(f'{{{head},"data":[{{{row}}}]}}'.encode())


@in_loop
async def test_busy_trades_that_nobody_awaits_rest_too_and_prove_the_same_quiet_time():
    pytest.importorskip("relay_accel")

    def trade(ingestor, second):
        ingestor.feed.has_live_readers = False
        if 1 <= second <= 42:
            send_trade(ingestor, second)

    busy = await logged_heartbeats(0, trade)
    resting = await logged_heartbeats(MANY, trade, is_native=True)
    sent_s = [(one.sent_at - START_NS) // SECOND_NS for one in resting]
    assert [second for second in sent_s if second >= 10] == list(range(10, 111, 10))
    assert (resting[-1].last_trade_id, resting[-1].quiet_until) == ("42", busy[-1].quiet_until)


@in_loop
async def test_a_lane_takes_nothing_from_a_connection_that_has_ended():
    pytest.importorskip("relay_accel")
    ingestor = Ingestor("BTC/USDT.OKX", "tick", is_native=True)
    ingestor.turn()
    await asyncio.sleep(0)
    send_trade(ingestor, 1)
    send_trade(ingestor, 2)
    # The plan forgets a connection's number when it ends.
    ingestor.connections.number += 1
    send_trade(ingestor, 3)
    ingestor.flush()
    assert (ingestor.feed.last_polling_id(), ingestor.counters.get("live.ticks.native")) == (2, 1)


@pytest.mark.parametrize("period_s", [1, 5, 15, 60])
@pytest.mark.parametrize("traded_s", [11, 41])
@in_loop
async def test_the_bar_of_a_resting_feed_ends_when_it_would_without_rest(period_s, traded_s):
    def trade(ingestor, second):
        if second == traded_s:
            send_trade(ingestor, 7)

    end_ns = ((START_NS // SECOND_NS + traded_s) // period_s + 1) * period_s * SECOND_NS
    busy = await logged_heartbeats(0, trade)
    resting = await logged_heartbeats(MANY, trade)
    ends = [next(one.sent_at for one in found if one.exchange_time_reached >= end_ns) for found in (busy, resting)]
    assert ends[0] == ends[1]
    assert resting[-1].last_trade_id == "7"
    assert len(resting) < len(busy) / 2


@in_loop
async def test_trades_that_nobody_awaits_rest_for_ten_seconds_until_somebody_does():
    def change(ingestor, second):
        if second in (0, 61):
            ingestor.feed.has_live_readers = second > 0
            ingestor.feed.on_activated()

    sent_s = [(one.sent_at - START_NS) // SECOND_NS for one in await logged_heartbeats(MANY, change)]
    assert [second for second in sent_s if 10 <= second <= 80] == [10, 20, 30, 40, 50, 60, 65, 70, 75, 80]


@in_loop
async def test_quotes_do_not_rest_while_a_trigger_awaits_them():
    def change(ingestor, second):
        send_book(ingestor, second + 1)
        ingestor.feed.has_live_readers = second >= 60

    sent_s = [(one.sent_at - START_NS) // SECOND_NS for one in await logged_heartbeats(MANY, change, "quote")]
    assert len([second for second in sent_s if 20 < second <= 60]) == 4
    assert [second for second in sent_s if second > 60] == list(range(61, 111))


@in_loop
async def test_the_log_shows_a_short_outage_of_a_resting_feed_without_a_trade():
    def outage(ingestor, second):
        if second == 21:
            ingestor.feed.on_event(Disconnected(ingestor.ticker, LostCause.DISCONNECT))
        if second == 23:
            ingestor.feed.on_event(Connected(ingestor.ticker))

    found = await logged_heartbeats(MANY, outage)
    assert [(one.sent_at - START_NS) // SECOND_NS for one in found if one.state != Heartbeat.UP] == [22, 23]


def test_the_busiest_book_is_next_and_a_cancelled_one_costs_no_turn():
    async def scenario():
        turns = SnapshotTurns()
        answer = asyncio.Event()
        books = [BookDemand(0) for _ in range(12)]
        clock = SimpleNamespace(ns=0)
        started = []

        async def fetch(number):
            async with turns.turn(books[number], lambda: clock.ns):
                started.append(number)
                await answer.wait()

        tasks = [asyncio.create_task(fetch(number)) for number in range(12)]
        await asyncio.sleep(0)
        assert started == [0, 1, 2, 3]
        for number, size in {11: 900, 9: 800, 5: 700}.items():
            books[number].size = size
        clock.ns = SECOND_NS
        tasks[0].cancel()
        tasks[11].cancel()
        answer.set()
        await asyncio.gather(*tasks, return_exceptions=True)
        return started[4:]

    assert asyncio.run(scenario()) == [9, 5, 4, 6, 7, 8, 10]


@in_loop
async def test_a_resting_feed_is_not_visited_until_its_turn_or_until_it_is_stirred():
    heartbeats = Heartbeats(SimpleNamespace(sink=SimpleNamespace(batched=nullcontext), counters=Counters()))
    awaited = set()
    asked = set()
    sent = []

    def heartbeat_needed_ns(name):
        asked.add(name)
        return 0 if name in awaited else INT64_MAX

    for name in map(str, range(MANY)):
        heartbeats.add(name, partial(note, sent, name), partial(heartbeat_needed_ns, name), lambda: 5 * SECOND_NS)
    await heartbeats.send_due(50, 51)
    asked.clear()
    awaited.add("7")
    heartbeats.activate("7")
    for second in (52, 53, 54):
        await heartbeats.send_due(second - 1, second)
    assert (asked, sent) == ({"7"}, ["7"] * 3)


@in_loop
async def test_steady_feeds_get_their_heartbeats_without_being_scheduled():
    heartbeats = Heartbeats(SimpleNamespace(sink=SimpleNamespace(batched=nullcontext), counters=Counters()))
    names = list(map(str, range(MANY + 1)))
    asked = []
    sent = []
    for name in names:
        heartbeats.add(name, partial(note, sent, name), lambda: asked.append(1) or INT64_MAX, lambda: 10 * SECOND_NS)
    await heartbeats.send_due(50, 51)
    asked.clear()
    heartbeats.remove(names.pop())
    for second in range(52, 72):
        await heartbeats.send_due(second - 1, second)
    assert (asked, sent) == ([], names * 2)


@in_loop
async def test_a_first_subscriber_stirs_a_resting_feed():
    ingestor = Ingestor("BTC/USDT.OKX", "tick", is_native=False)
    for _ in range(3):
        ingestor.turn()
        ingestor.flush()
        ingestor.agenda.take_changed()
    assert ingestor.agenda.take_changed() == []
    ingestor.feed.on_subscribers_changed()
    assert ingestor.agenda.take_changed() == [ingestor.ticker]


async def running_book():
    ingestor = Ingestor("BTC/USDT.BYBIT", "book", is_native=False)
    ingestor.turn()
    await asyncio.sleep(0)
    ingestor.turn()
    send_book(ingestor, 2, is_snapshot=True)
    return ingestor


def send_book(ingestor, sequence, **options):
    sides = [["1", str(sequence)]], [["2", "1"]]
    ingestor.receive(levels(ingestor.dialect, sequence, *sides, ingestor.wall_ns() // 1_000, **options))


@pytest.mark.parametrize(
    ("kind", "is_in_use", "is_held"),
    [
        ("book", True, True),
        ("quote", True, False),
        ("quote", False, True),
        ("tick", True, False),
        ("tick", False, True),
    ],
)
@in_loop
async def test_records_that_only_the_sink_reads_wait_for_the_second(kind, is_in_use, is_held, monkeypatch):
    ingestor = Ingestor("BTC/USDT.OKX", kind, is_native=False)
    ingestor.feed.has_live_readers = is_in_use
    flushes = []
    monkeypatch.setattr(ingestor.feed, "flush", lambda: flushes.append(kind) or True)
    ingestor.agenda.due()
    assert ingestor.agenda.flush() == len(flushes) == (not is_held)
    for _ in range(2):
        ingestor.agenda.flush_deferred()
        assert flushes == [kind]


def test_many_waiting_feeds_are_flushed_in_batches_and_an_ended_one_is_not(monkeypatch):
    monkeypatch.setattr("ingestors.feeds.scheduler._FLUSHED_AT_ONCE", 2)
    scheduler = FeedScheduler()
    feeds = [Mock(gate=Mock(lane=None)) for _ in range(7)]
    for feed in feeds:
        scheduler.add("ticker", feed)
    scheduler.due()
    flushed = []
    for _ in scheduler.flush_excess():
        flushed.append(sum(feed.flush.call_count for feed in feeds))
        scheduler.remove("ticker", feeds[5])
    scheduler.flush_deferred()
    assert flushed == [2, 3, 4]
    assert [feed.flush.call_count for feed in feeds] == [1, 1, 1, 1, 1, 0, 1]


@in_loop
async def test_a_silent_channel_is_looked_at_twice_a_minute_and_when_it_is_stirred(monkeypatch):
    ingestor = await running_book()
    looked_s = []
    monkeypatch.setattr(ingestor.feed, "heard", lambda: looked_s.append(ingestor.now_ns // SECOND_NS) or 1)
    witnesses = MuteChannelMonitor(lambda _: None, ingestor, Counters())
    unused = dict.fromkeys(("prices", "deliver", "resubscribe", "passed_ns", "clock_lead_ns", "note"))
    witnesses.add(WatchedChannel(ingestor, "book", ingestor.feed, "BYBIT", begins_empty=False, **unused))
    for second in range(100):
        ingestor.now_ns = second * SECOND_NS
        if second == 37:
            witnesses.activate(ingestor.feed.output.feed_name)
        await witnesses.check_due()
    assert [second for second in looked_s if second >= 37] == [37, 60, 90]


def test_the_warnings_of_many_feeds_are_counted(monkeypatch):
    lines = []
    monkeypatch.setattr(feed_log, "_LOG", SimpleNamespace(warning=lambda _, **fields: lines.append(fields)))
    warnings = feed_log.FeedLog()
    for number in range(2_000):
        warnings.warn("book_withheld", ticker=number)
    warnings.on_timer(SECOND_NS)
    warnings.warn("book_withheld", ticker="next")
    assert lines[19:] == [{"ticker": 19}, {"more_feeds": 1_980}, {"ticker": "next"}]


def test_the_wait_for_a_snapshot_follows_the_real_pace_while_snapshots_arrive():
    async def scenario():
        turns = SnapshotTurns((1, 1))

        async def fetch():
            async with turns.turn(BookDemand(0), lambda: 0):
                await asyncio.Event().wait()

        tasks = [asyncio.create_task(fetch()) for _ in range(604)]
        await asyncio.sleep(0)
        for count in range(64):
            turns.on_fetched(count * SECOND_NS // 2)
        waits = [turns.wait_ns(Need.FEED, 36_000, seconds * SECOND_NS) // SECOND_NS for seconds in (32, 90)]
        for task in tasks:
            task.cancel()
        return waits

    assert asyncio.run(scenario()) == [300, 1]


@virtually(0.05)
async def test_the_timers_of_many_feeds_let_the_loop_run_and_begin_with_the_feeds_in_use(monkeypatch):
    def on_timer(feed, _now_ns):
        steps.append(feed.has_live_readers)
        feed.idle_while = ""
        asyncio.get_running_loop().call_soon(steps.append, "loop")

    steps = []
    monkeypatch.setattr(service, "_TIMERS_AT_ONCE", 2)
    with LimitedBinance(4).serving() as server:
        async with Recorder(server, {"tick": 4}) as recorder:
            await elapse(3)
            for index, attempt in enumerate(recorder.service.attempts.values()):
                attempt.feed.on_timer = partial(on_timer, attempt.feed)
                attempt.feed.has_live_readers = index == 3
                attempt.feed.idle_while = None
                attempt.feed.on_activated()
            await elapse(0.2)
    assert steps[:6] == [True, False, "loop", "loop", False, False]


@virtually(0.05)
async def test_an_attempt_reports_its_state_until_it_works_and_again_from_a_fault_on():
    problems = []
    with LimitedBinance(1).serving() as server:
        recorder = Recorder(server, {"tick": 1})
        attempts = recorder.service.attempts.values()
        recorder.service.run = partial(
            recorder.service.run, report_state=lambda: problems.extend(one.problem() for one in attempts)
        )
        async with recorder:
            await elapse(10)
            [attempt] = attempts
            assert problems.count("") == 1
            attempt.on_event(Disconnected(attempt.feed.output.feed_name, LostCause.DISCONNECT))
            await elapse(2)
            assert problems[-1].startswith("no connection")
            attempt.on_event(Connected(attempt.feed.output.feed_name))
            await elapse(10)
            assert problems.count("") == 2


@virtually(0.05)
async def test_the_service_wakes_four_times_a_second_only_while_every_feed_is_steady():
    with LimitedBinance(3).serving() as server:
        async with Recorder(server, {"tick": 3}) as recorder:
            shared = recorder.service._shared
            shared.sink.take_subscriptions = wake_ups = Mock(return_value=[])

            async def wake_ups_a_second():
                await elapse(1)
                wake_ups.reset_mock()
                await elapse(4)
                return round(wake_ups.call_count / 4)

            await elapse(5)
            attempts = list(recorder.service.attempts.values())
            assert await wake_ups_a_second() == 20
            for attempt in attempts:
                attempt.set_in_use(is_in_use=False)
            assert await wake_ups_a_second() == 4
            shared.forwarder.outstanding = 1
            assert await wake_ups_a_second() == 20
            shared.forwarder.outstanding = 0
            attempts[0].set_in_use(is_in_use=True)
            assert await wake_ups_a_second() == 20
        assert not shared.urgent


@virtually(0.05)
async def test_a_problem_says_no_connection_once():
    with LimitedBinance(1).serving() as server:
        async with Recorder(server, {"tick": 1}) as recorder:
            await elapse(5)
            [attempt] = recorder.service.attempts.values()
            attempt.on_event(Disconnected(attempt.feed.output.feed_name, LostCause.DISCONNECT))
            attempt.feed.fault = "HTTP 503"
            assert attempt.problem() == "no connection to the exchange: HTTP 503"
            attempt.feed.fault = "no connection to example.invalid: refused"
            assert attempt.problem() == attempt.feed.fault
