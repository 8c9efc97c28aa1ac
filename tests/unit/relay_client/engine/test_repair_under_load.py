"""After a stall, a subscription asks for no more than it needs, and waits for a manager that is working."""

from concurrent.futures import Future

import pytest

from relay.protocol.topics import parse_market_topic
from relay.protocol.v1 import market_pb2
from relay_client.connection.buffer import BufferPolicy, ItemBuffer
from relay_client.connection.dispatcher import DispatchTarget, LiveFeeds
from relay_client.engine.feeds.feed_group import FeedGroup
from relay_client.engine.feeds.rules import FeedRules
from relay_client.values.feed_events import Gap, Loss

BTC, SECOND = "BTC/USDT.BINANCE", 10**9


def tick(number):
    return market_pb2.Tick(trade_id=str(number), stamp={"publisher_epoch": 7, "topic_sequence": number})


def receive(group, *numbers, ticker=BTC):
    for number in numbers:
        group.handlers[f"{ticker}|tick".encode()](tick(number), 0)


def subscribed():
    group = FeedGroup(FeedRules())
    group.add(parse_market_topic(f"{BTC}|tick"), start_ns=None, now_ns=0)
    return group


def test_a_probe_is_paged_until_live_ticks_arrive():
    receive(group := subscribed(), 1)
    group.on_subscribed(0, was_interrupted=True)
    [(feed, first)] = group.due_repairs(SECOND)
    feed.on_records(first, [tick(2)], 3, SECOND)
    [(feed, second)] = group.due_repairs(SECOND)
    assert (first.limit, second.first, second.limit) == (50, 3, 5_000)
    receive(group, 3)
    feed.on_records(second, [tick(3)], 4, 0)
    assert not list(group.due_repairs(60 * SECOND))


@pytest.mark.parametrize("kind", ["gap", "tick"])
def test_a_probe_reaches_back_before_the_cut_but_not_to_the_last_message(kind):
    group = subscribed()
    message = tick(1) if kind == "tick" else market_pb2.Gap(ticker=BTC, state="FILLED", stamp=tick(1).stamp)
    group.handlers[f"{BTC}|{kind}".encode()](message, 0)
    for second in (*range(1, 101), 5_000, 5_001):
        heartbeat = market_pb2.Heartbeat(source="INGESTOR", stamp={"published_at": second * SECOND})
        group.handlers[f"{BTC}|heartbeat".encode()](heartbeat, 0)
    group.on_subscribed(0, was_interrupted=True)
    [(_, question)] = group.due_repairs(SECOND)
    assert question.to_wire().published_after == 73 * SECOND


def test_a_loss_is_not_given_up_while_it_waits_behind_another():
    receive(group := subscribed(), 1, 3)
    [(feed, first)] = group.due_repairs(SECOND)
    receive(group, 5)
    group.on_timer(20 * SECOND)
    feed.on_records(first, [tick(2)], 0, 20 * SECOND)
    [(feed, second)] = group.due_repairs(21 * SECOND)
    assert (second.first, second.last) == (4, 4)
    feed.on_records(second, [], 0, 40 * SECOND)
    assert [one.count for one in group.out if isinstance(one, Loss)] == [1]


def without_a_manager(group, seconds):
    for second in range(0, seconds, 5):
        group.on_timer(second * SECOND)
        for feed, question in list(group.due_repairs(second * SECOND)):
            feed.on_failed(question, "no answer", (second + 4) * SECOND, is_final=False)
    return [one for one in group.out if isinstance(one, Loss)]


@pytest.mark.parametrize("is_probe", [False, True])
def test_a_repair_outlasts_a_restart_of_the_manager(is_probe):
    receive(group := subscribed(), *([1] if is_probe else [1, 3]))
    group.on_subscribed(0, was_interrupted=is_probe)
    assert without_a_manager(group, 240) == []
    [(feed, question)] = group.due_repairs(245 * SECOND)
    feed.on_records(question, [], 0, 245 * SECOND)
    [(feed, question)] = group.due_repairs(250 * SECOND)
    feed.on_records(question, [tick(2)], 0, 250 * SECOND)
    assert [one.trade_id for one in group.out if getattr(one, "repaired", False)] == ["2"]
    assert not [one for one in group.out if isinstance(one, Loss)]


def test_a_manager_that_stays_away_ends_in_a_loss():
    receive(group := subscribed(), 1, 3)
    assert [(one.count, one.reason) for one in without_a_manager(group, 330)] == [(1, "no answer")]


def test_the_timeout_of_a_replay_covers_those_that_are_asked_with_it():
    timeouts = []
    live = LiveFeeds(lambda _: timeouts.append(live.repair_timeout_ns) or Future(), lambda _: None)
    feed = DispatchTarget(FeedGroup(FeedRules()), ItemBuffer(1_000, BufferPolicy.DROP_OLDEST))
    for ticker in (f"C{n}/USD.BINANCE" for n in range(101)):
        live.add(feed, parse_market_topic(f"{ticker}|tick"), None, 0)
        receive(feed.group, 1, 3, ticker=ticker)
    live.on_timer(SECOND)
    assert timeouts == [30 * SECOND] * 101


def heartbeat(group, second, **fields):
    stamp = {"publisher_epoch": 7, "published_at": second * SECOND}
    message = market_pb2.Heartbeat(source="INGESTOR", epoch=7, stamp=stamp, **fields)
    group.handlers[f"{BTC}|heartbeat".encode()](message, 0)


def test_a_cut_needs_no_probe_once_ticks_arrive_again():
    receive(group := subscribed(), 1)
    group.on_subscribed(0, was_interrupted=True)
    assert not list(group.due_repairs(0))
    receive(group, 2)
    assert not list(group.due_repairs(60 * SECOND))


@pytest.mark.parametrize(("named", "asked"), [(1, []), (3, [(2, 3)]), (None, [(2, 2**62)])])
def test_a_heartbeat_says_which_gap_messages_a_cut_has_cost(named, asked):
    group = subscribed()
    group.handlers[f"{BTC}|gap".encode()](market_pb2.Gap(ticker=BTC, state="FILLED", stamp=tick(1).stamp), 0)
    heartbeat(group, 1, gap_sequence=1)
    group.on_subscribed(0, was_interrupted=True)
    assert not list(group.due_repairs(SECOND))
    if named:
        heartbeat(group, 2, gap_sequence=named)
    assert [(question.first, question.last) for _, question in group.due_repairs(3 * SECOND)] == asked


@pytest.mark.parametrize(("sequence", "after_s"), [(10, 100), (11, 0)])
def test_a_loss_without_backfill_is_dated_by_the_last_heartbeat_before_it(sequence, after_s):
    receive(group := subscribed(), 1, 2)
    heartbeat(group, 100, last_trade_id="2")
    heartbeat(group, 101, last_trade_id="5")
    message = tick(10)
    message.stamp.topic_sequence = sequence
    group.handlers[f"{BTC}|tick".encode()](message, 0)
    [(_, question)] = group.due_repairs(SECOND)
    assert (question.first, question.to_wire().published_after) == (3, after_s * SECOND)


def test_repairs_wait_for_room_in_the_buffer_and_are_not_given_up_meanwhile():
    asked, tickers = [], [f"C{n}/USDT.BINANCE" for n in range(20)]
    live = LiveFeeds(lambda request: asked.append(request) or Future(), lambda _: None)
    feed = DispatchTarget(FeedGroup(FeedRules()), ItemBuffer(20_000, BufferPolicy.DROP_OLDEST))
    for ticker in tickers:
        live.add(feed, parse_market_topic(f"{ticker}|tick"), None, 0)
        receive(feed.group, 1, 2_002, ticker=ticker)
    live.on_timer(SECOND)
    assert len(asked) == 5
    live.on_timer(2**61)
    assert len(asked) == 5
    assert not [one for one in feed.buffer.take(timeout_s=0, items_max=1_000) if isinstance(one, Loss)]


@pytest.mark.parametrize(
    ("before", "after", "reported"),
    [((), (), []), ((), (10,), []), ((8, 9), (), []), ((1, 2), (), [("3", "9")]), ((1, 2), (10, 11), [("3", "9")])],
)
def test_an_ingestor_that_takes_a_ticker_for_new_leaves_no_silent_hole(before, after, reported):
    group = subscribed()
    receive(group, *before, *after)
    first = market_pb2.Gap(ticker=BTC, state="UNFILLABLE", cause="DISCONNECT", to_trade_id="9")
    group.handlers[f"{BTC}|gap".encode()](first, 0)
    assert [(one.from_trade_id, one.to_trade_id) for one in group.out if isinstance(one, Gap)] == reported
