"""With the accelerator's lanes and without: the same records give a subscription the same items and batches."""

import random
from concurrent.futures import Future

import pyarrow as pa
import pytest

from relay.model.kinds.registry import QUOTE
from relay.protocol.envelope import encode
from relay.protocol.topics import parse_market_topic
from relay.protocol.v1 import book_pb2, market_pb2
from relay.transport.broadcast import record_of, split_record
from relay_client.connection.buffer import BufferPolicy, ItemBuffer
from relay_client.connection.dispatcher import DispatchTarget, LiveFeeds
from relay_client.engine.feeds.feed_group import FeedGroup
from relay_client.engine.feeds.rules import FeedRules
from relay_client.live.batches import batches
from relay_client.values.feed_events import Loss, Repaired

accelerator = pytest.importorskip("relay_accel")
TICKERS = ("BTC/USDT.BINANCE", "ETH/USDT.BINANCE", "SOL/USDT.BINANCE")


def records(chance, log):
    counts, epoch = dict.fromkeys(TICKERS, 5), 7
    while True:
        ticker = chance.choice(TICKERS)
        counts[ticker] += chance.choice([1] * 400 + [0, 3])
        epoch += chance.random() < 0.001
        tick = market_pb2.Tick(
            trade_id=str(counts[ticker] + 1_000),
            ticker=ticker,
            timestamp=chance.getrandbits(60),
            price=chance.getrandbits(chance.choice([20, 63])),
            price_decimals=chance.randrange(19),
            amount=chance.getrandbits(30),
            quote_amount=chance.choice([None, 0, 12_000, 123]),
            quote_decimals=chance.choice([0, 18, 20, 36]),
            taker_buy=chance.random() < 0.5,
            backfill=chance.random() < 0.01,
            stamp={"publisher_epoch": epoch, "topic_sequence": counts[ticker]},
        )
        log.append(tick)
        if chance.random() < 0.003:
            continue
        body = encode(tick)[1]
        yield record_of(f"{ticker}|tick".encode(), body[: chance.randrange(60)] if chance.random() < 0.002 else body)
        if chance.random() < 0.03:
            heartbeat = market_pb2.Heartbeat(source="INGESTOR", ticker=ticker, last_trade_id=tick.trade_id)
            yield record_of(f"{ticker}|heartbeat".encode(), encode(heartbeat)[1])


def with_quotes(chance, source):
    counts, epoch = dict.fromkeys(TICKERS, 5), 7
    for record in source:
        yield record
        for _ in range(chance.randrange(4)):
            ticker = chance.choice(TICKERS)
            counts[ticker] += chance.choice([1] * 400 + [0, 3])
            epoch += chance.random() < 0.001
            numbers = {name: chance.choice([0, 5, 2**63 - 1]) for name in ("bid_price", "bid_amount", "ask_amount")}
            quote = book_pb2.Quote(
                ticker=ticker,
                timestamp=chance.getrandbits(60),
                sequence=chance.choice([None, 0, 9]),
                price_decimals=chance.randrange(19),
                amount_unit=chance.choice(["", "0.01 BTC"]),
                stamp={"publisher_epoch": epoch, "topic_sequence": counts[ticker]},
                **numbers,
            )
            body = encode(quote)[1]
            body = body[: chance.randrange(len(body))] if chance.random() < 0.002 else body
            yield record_of(f"{ticker}|quote".encode(), body)


def answer_replays(group, log, now_ns):
    for feed, asked in list(group.due_repairs(now_ns)):
        own = [tick for tick in log if asked.topic == f"{tick.ticker}|tick"]
        if asked.by == "sequence":
            numbered = {t.stamp.topic_sequence: t for t in own if t.stamp.publisher_epoch == asked.epoch}
        else:
            numbered = {int(tick.trade_id): tick for tick in own}
        feed.on_records(asked, [tick for n, tick in numbered.items() if asked.first <= n <= asked.last], 0, now_ns)


def play(seed, *, is_native, is_repairing=False, items_max=10**6, policy=BufferPolicy.DROP_OLDEST, kinds=("tick",)):
    chance, live = random.Random(seed), LiveFeeds(lambda _: Future(), lambda _: None)
    log, rules = [], FeedRules(is_repairing=is_repairing, repair_ns=5 * 10**9)
    source, (transmitter, receiver) = records(chance, log), accelerator.Broadcast.heap(1 << 16)
    first, second = (DispatchTarget(FeedGroup(rules), ItemBuffer(items_max, policy)) for _ in "12")
    source = with_quotes(chance, source) if "quote" in kinds else source
    topics = [parse_market_topic(f"{ticker}|{kind}") for kind in kinds for ticker in TICKERS[:2]]
    for topic in topics:
        live.add(first, topic, None, 0)
    for step in range(200):
        if step == 100:
            live.add(second, topics[0], None, step * 10**8)
        if step == 120:
            live.remove(second, topics[:1])
        transmitter.offer_batch([next(source) for _ in range(chance.randint(1, 30))])
        batch = receiver.poll_batch()
        live.dispatch_broadcast(batch if is_native else batch.payloads(), step * 10**8)
        first.group.on_timer(step * 10**8)
        if step % 10 == 0:
            answer_replays(first.group, log, step * 10**8)
        live.flush()
    assert (first.group.lane_ticks > 800) == is_native
    first.end(None)
    return first.buffer


@pytest.mark.parametrize("policy", [BufferPolicy.DROP_OLDEST, BufferPolicy.DROP_NEWEST])
@pytest.mark.parametrize("items_max", [77, 10**6])
@pytest.mark.parametrize("seed", range(3))
def test_items_and_overruns_are_the_same(seed, items_max, policy):
    def chunks(**how):
        buffer = play(seed, items_max=items_max, policy=policy, **how)
        return list(iter(lambda: buffer.take(items_max=13), None))

    assert chunks(is_native=True) == chunks(is_native=False)


@pytest.mark.parametrize("seed", range(10))
def test_lanes_stay_open_during_repairs_and_give_the_same_items(seed):
    native, python = (play(seed, is_native=one, is_repairing=True).take(items_max=10**6) for one in (True, False))
    assert native == python
    assert {Repaired, Loss} & set(map(type, native))


@pytest.mark.parametrize("is_scaled", [False, True])
def test_batches_are_the_same(is_scaled):
    def read(**how):
        buffer = play(1, **how)
        options = {"is_scaled": is_scaled, "max_rows": 101, "max_seconds": 1e6}
        return list(batches(lambda _, count: buffer.take(items_max=count, keeps_runs=True), **options))

    found = read(is_native=True)
    pa.Table.from_batches(found).validate(full=True)
    assert found == read(is_native=False)


@pytest.mark.parametrize("kinds", [("quote",), ("quote", "tick")])
@pytest.mark.parametrize("seed", range(3))
def test_quotes_are_the_same_and_keep_their_places_among_ticks(seed, kinds):
    native, python = (play(seed, is_native=one, kinds=kinds).take(items_max=10**6) for one in (True, False))
    assert native == python


def test_batches_of_quotes_are_the_same():
    def read(**how):
        buffer = play(1, kinds=("quote", "tick"), **how)
        options = {"is_scaled": False, "max_rows": 101, "max_seconds": 1e6, "kind": QUOTE}
        return list(batches(lambda _, count: buffer.take(items_max=count, keeps_runs=True), **options))

    found = read(is_native=True)
    pa.Table.from_batches(found).validate(full=True)
    assert len(found) > 10
    assert found == read(is_native=False)


@pytest.mark.parametrize("first_broadcast", [1, 150, 301])
@pytest.mark.parametrize("doubles_max", [10, 1_000])
def test_a_backlog_on_the_socket_uses_the_lanes_and_is_not_doubled_by_the_broadcast(
    monkeypatch, first_broadcast, doubles_max
):
    monkeypatch.setattr("relay_client.connection.dispatcher._DUPLICATES_MAX", doubles_max)
    live, (transmitter, receiver) = LiveFeeds(lambda _: Future(), lambda _: None), accelerator.Broadcast.heap(1 << 20)
    feed = DispatchTarget(FeedGroup(FeedRules()), ItemBuffer(10**6, BufferPolicy.DROP_OLDEST))
    live.add(feed, parse_market_topic(f"{TICKERS[0]}|tick"), None, 0)

    def bursts(first, end):
        for start in range(first, end, 50):
            for number in range(start, min(start + 50, end)):
                stamp = {"publisher_epoch": 7, "topic_sequence": number}
                tick = market_pb2.Tick(trade_id=str(number), ticker=TICKERS[0], price=1, amount=1, stamp=stamp)
                transmitter.offer_batch([record_of(f"{TICKERS[0]}|tick".encode(), encode(tick)[1])])
            yield receiver.poll_batch()

    live.expect_duplicates(on=True)
    for batch in bursts(1, 301):
        for record in live.deliver_by_lanes(batch, is_on_socket=lambda: True):
            assert live.take(split_record(record), 0)
    assert feed.group.lane_ticks > 250
    for batch in bursts(first_broadcast, 401):
        live.dispatch_broadcast(batch, 0)
    live.flush()
    assert [tick.trade_id for tick in feed.buffer.take(items_max=10**6)] == [str(n) for n in range(1, 401)]
