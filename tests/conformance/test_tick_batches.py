"""Every reader of the log gets from tick batches what it gets from one record for each tick."""

import pickle
import random
from concurrent.futures import Future
from dataclasses import replace
from itertools import pairwise

import pyarrow as pa
import pytest

from relay.eventlog import TICK_TOPIC, platform_topics
from relay.manager.feeds.engine.repair import RepairQuery, parse_replay_request
from relay.manager.feeds.recent_scans import RecentScans
from relay.manager.feeds.repairs import replay
from relay.model.kinds.registry import TICK
from relay.protocol.envelope import encode_record
from relay.protocol.record_batch import encode_record_batch as record_batch_of
from relay.protocol.tick_batch import BATCH_PREFIX, HEADER, ROW, TickRow, batch_rows, tick_of_row
from relay.protocol.topics import parse_market_topic
from relay.protocol.v1 import market_pb2
from relay_client import Tick
from relay_client.connection.repair_requests import RepairRequests
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.engine.feeds.rules import FeedRules
from relay_client.engine.feeds.tick_feed import TickFeed
from relay_client.live.batches import Batcher, ticks_to_record_batch
from relay_client.values.tick_runs import RepairedRun
from spark_jobs.bars.engine.values import BarRules
from spark_jobs.bars.period_leases import WantedPeriods
from spark_jobs.bars.step import BarParameters, bars_step
from spark_jobs.runtime.records import RECORD_SCHEMA
from tests.support.memory_log import MemoryEventLog
from tests.support.stored.sink import decode_ticks

TICKERS = ("BTC/USDT.BINANCE", "ETH/USDT.BINANCE")
START_NS, EPOCH = 1_700_000_000 * 10**9, 9


def batch(rows):
    return HEADER.pack(BATCH_PREFIX, EPOCH) + b"".join(ROW.pack(*row) for row in rows)


def logs(seed):
    """Return (key, value, offset) in both formats: with repeats, late trades, huge sums and invalid rows."""
    chance, numbers, now_ns, batched, single = random.Random(seed), dict.fromkeys(TICKERS, 500), START_NS, [], []
    for offset in range(80):
        ticker, rows = chance.choice(TICKERS), []
        numbers[ticker] += chance.choice([0] * 8 + [-20, 30])
        for _ in range(chance.choice([0, 1, 7, 100])):
            now_ns, numbers[ticker] = now_ns + chance.randrange(3) * 10**7, numbers[ticker] + 1
            time_ns = now_ns - chance.choice([0] * 50 + [10**7, 3 * 10**9])
            price = chance.randrange(1, 10**7) * (chance.random() > 0.002)
            amount = chance.getrandbits(63 if seed % 2 else 20) + 1
            stamp, decimals = (now_ns, numbers[ticker]), (chance.choice([2] * 40 + [3, 12]), 8)
            rows.append(
                TickRow(
                    numbers[ticker],
                    time_ns,
                    price,
                    amount,
                    now_ns,
                    *stamp,
                    chance.choice([-1, 0, 5]),
                    *decimals,
                    chance.randrange(4),
                )
            )
        heartbeat = encode_record(market_pb2.Heartbeat(source="INGESTOR", ticker=ticker, exchange_time_reached=now_ns))
        batched.append((ticker.encode(), batch(rows) if rows else heartbeat, offset))
        values = [encode_record(tick_of_row(ticker, EPOCH, row)) for row in rows] or [heartbeat]
        single += [(ticker.encode(), value, offset) for value in values]
    return batched, single


def table(records):
    rows = [(TICK_TOPIC, 0, offset, key, value, 0) for key, value, offset in records]
    return pa.table(list(zip(*rows, strict=True)), schema=RECORD_SCHEMA)


def archived(records):
    rows = decode_ticks(table(records), seen_at_us=0)
    order = [("log_offset", "ascending"), ("trade_number", "ascending")]
    return rows.ticks.sort_by(order), set(rows.quarantine["offset"].to_pylist())


def folded(records):
    shard, result = bars_step(b"", BarParameters(BarRules(), WantedPeriods((1, 5)).current(), 0), table(records))
    return shard.encode(), result


def test_the_layout_is_pinned():
    row = TickRow(1, 2, 3, 4, 5, 6, 7, -1, 8, 9, 3)
    words = "".join(f"{n:02x}" + "00" * 7 for n in (9, 1, 2, 3, 4, 5, 6, 7))
    assert batch([row]).hex() == f"0304{words}{'ff' * 8}080903"
    assert list(batch_rows(batch([row]))) == [row]


@pytest.mark.parametrize("seed", range(6))
def test_archive_and_bars_are_the_same(seed):
    batched, single = logs(seed)
    assert archived(batched) == archived(single)
    assert folded(batched) == folded(single)
    assert len(folded(batched)[1].final) > 10


@pytest.mark.parametrize("seed", range(6))
def test_record_batches_give_the_bars_of_single_ticks(seed):
    """Some ticks state their quote amount, as those of contracts do, and a few have an id that is no number."""
    chance = random.Random(seed)
    batched, single = [], []
    for key, value, offset in logs(seed)[0]:
        if not value.startswith(BATCH_PREFIX):
            batched.append((key, value, offset))
            single.append((key, value, offset))
            continue
        ticks = [tick_of_row(key.decode(), EPOCH, row) for row in batch_rows(value)]
        for tick in ticks:
            tick.exchange_trade_id = f"x{tick.trade_id}"
            tick.trade_id = chance.choice([tick.trade_id] * 500 + ["", "x", "1" * 19])
            if offset % 3 == 0:
                tick.quote_amount = chance.getrandbits(62)
                tick.quote_decimals = chance.choice([4] * 30 + [0, 9, 19])
        batched.append((key, record_batch_of(TICK.type_id, [tick.SerializeToString() for tick in ticks]), offset))
        single += [(key, encode_record(tick), offset) for tick in ticks]
    assert folded(batched) == folded(single)
    assert len(folded(batched)[1].final) > 10


@pytest.mark.parametrize("seed", range(4))
def test_a_damaged_batch_is_stored_whole_or_quarantined(seed):
    chance, records = random.Random(seed), []
    value = batch(TickRow(n, START_NS, 5, 5, START_NS, START_NS, n, -1, 2, 2, 0) for n in range(3))
    for offset in range(500):
        at = chance.randrange(len(value))
        key = chance.choice([TICKERS[0].encode()] * 20 + [None, b"\xff", b"btc"])
        records.append((key, value[:at] + chance.randbytes(chance.choice([1] * 8 + [0, 2])) + value[at + 1 :], offset))
    ticks, quarantined = archived([*records, (None, None, 500), (TICKERS[0].encode(), BATCH_PREFIX, 501)])
    whole = {one["values"] for one in ticks["log_offset"].value_counts().to_pylist() if one["counts"] == 3}
    assert whole ^ quarantined == set(range(502))
    assert folded(records)[1].gauges.tickers == 1


@pytest.mark.parametrize("limit", [33, 5_000])
@pytest.mark.parametrize(
    ("by", "first", "last"), [("time", START_NS, 2**62), ("trade_id", 520, 800), ("sequence", 520, 800)]
)
def test_replays_have_the_same_pages(by, first, last, limit):
    def pages(records):
        log = MemoryEventLog()
        log.ensure_topics(platform_topics(prefix="", partitions=1, retention_hours=1))
        for key, value, _ in records:
            log.append(TICK_TOPIC, key=key, value=value)
        wanted = RepairQuery(parse_market_topic(f"{TICKERS[0]}|tick"), by, first, last, EPOCH, limit=limit)
        while True:
            answer = replay(log, TICK_TOPIC, wanted)
            yield answer.status, list(answer.records)
            if not answer.next_from:
                return
            wanted = replace(wanted, **{"cursor" if by == "time" else "first": answer.next_from})

    batched, single = (list(pages(records)) for records in logs(0))
    assert batched == single
    assert sum(len(records) for _, records in batched) > 200


def consecutive(chance, *, is_plain):
    """Return batches of trades 1 to 1,000 with sequences from 11, some of them logged twice."""
    rows = [
        TickRow(
            *(n, START_NS + n, chance.getrandbits(30) + 1, chance.getrandbits(35), START_NS, START_NS, n + 10, -1),
            *(chance.choice([2, 3]), 8 if is_plain else chance.choice([8, 17])),
            chance.randrange(2) + 2 * (not is_plain and n % 301 == 0),
        )
        for n in range(1, 1_001)
    ]
    starts = sorted({*range(0, 1_000, 100), *chance.sample(range(1_000), 10)})
    batches = [batch(rows[start:end]) for start, end in pairwise([*starts, 1_000])]
    return rows, [*batches[:5], batches[3], batch(rows[90:140]), *batches[5:]]


@pytest.mark.parametrize("seed", range(8))
def test_a_repair_by_batches_delivers_what_one_by_ticks_does(seed):
    chance, topic = random.Random(seed), f"{TICKERS[0]}|tick"
    (rows, batches), log = consecutive(chance, is_plain=seed % 2), MemoryEventLog()
    log.ensure_topics(platform_topics(prefix="", partitions=1, retention_hours=1))
    for value in batches:
        log.append(TICK_TOPIC, key=TICKERS[0].encode(), value=value)
    live = sorted({0, 999, *chance.sample(range(1_000), 3)})

    def repaired(*, takes_batches):
        out, counters = [], FeedCounters()
        feed = TickFeed(topic, rules=FeedRules(), out=out, counters=counters, is_scaled=False)
        for index in live:
            feed.take(tick_of_row(TICKERS[0], EPOCH, rows[index]._replace(flags=0)), 0)

        def ask(request):
            answer = Future()
            request.limit, request.takes_batches = 250, takes_batches and request.takes_batches
            answer.set_result(replay(log, TICK_TOPIC, parse_replay_request(request)))
            return answer

        requests = RepairRequests(ask, lambda _: None, lambda _: None)
        while question := feed.next_request(10**9):
            requests.ask([(feed, question)], room=100_000, now_ns=0)
        return [one for one in out if isinstance(one, Tick | RepairedRun)], counters

    (items, counters), expected = repaired(takes_batches=True), repaired(takes_batches=False)
    ticks = [tick for one in items for tick in (one.ticks() if isinstance(one, RepairedRun) else [one])]
    assert (ticks, counters) == expected
    assert sorted(int(one.trade_id) for one in ticks) == list(range(1, 1_001))
    assert sum(len(one) for one in items if isinstance(one, RepairedRun)) > 300
    assert pickle.loads(pickle.dumps(ticks)) == ticks
    for is_scaled in (False, True):
        batcher = Batcher(TICK, is_scaled=is_scaled)
        batcher.add(items)
        assert batcher.flush() == ticks_to_record_batch(expected[0], is_scaled=is_scaled)


def test_a_repair_from_record_batches_gives_each_tick_once_however_it_is_paged():
    rows, _ = consecutive(random.Random(1), is_plain=True)
    ticks = [tick_of_row(TICKERS[0], EPOCH, row) for row in rows]
    log = MemoryEventLog()
    log.ensure_topics(platform_topics(prefix="", partitions=1, retention_hours=1))
    for start in range(0, 1_000, 100):
        value = record_batch_of(TICK.type_id, [one.SerializeToString() for one in ticks[start : start + 100]])
        log.append(TICK_TOPIC, key=TICKERS[0].encode(), value=value)
    out = []
    feed = TickFeed(f"{TICKERS[0]}|tick", rules=FeedRules(), out=out, counters=FeedCounters(), is_scaled=False)
    feed.take(ticks[0], 0)
    feed.take(ticks[-1], 0)

    def ask(request):
        answer = Future()
        request.limit = 130
        answer.set_result(replay(log, TICK_TOPIC, parse_replay_request(request)))
        return answer

    requests = RepairRequests(ask, lambda _: None, lambda _: None)
    while question := feed.next_request(10**9):
        requests.ask([(feed, question)], room=100_000, now_ns=0)
    assert sorted(int(one.trade_id) for one in out if isinstance(one, Tick)) == list(range(1, 1_001))


def test_a_recent_scan_answers_only_what_it_holds_in_full():
    batches, log, recent = consecutive(random.Random(1), is_plain=True)[1], MemoryEventLog(), RecentScans()
    log.ensure_topics(platform_topics(prefix="", partitions=1, retention_hours=1))
    for value in batches:
        log.append(TICK_TOPIC, key=TICKERS[0].encode(), value=value)
    recent.add(log.read(TICK_TOPIC, key=TICKERS[0].encode())[:-1])
    wanted = RepairQuery(parse_market_topic(f"{TICKERS[0]}|tick"), "sequence", 50, 700, EPOCH, takes_batches=True)
    assert recent.answer(wanted) == replay(log, TICK_TOPIC, wanted)
    assert recent.answer(replace(wanted, last=1_010)) is None
    paged = replace(wanted, last=1_010, limit=300)
    assert recent.answer(paged) == replay(log, TICK_TOPIC, paged)
    assert 250 < recent.answer(paged).next_from <= 350
    assert recent.answer(replace(wanted, epoch=EPOCH + 1)) is None
