"""Two attempts deliver the same messages under numbers that meet, in micro-batches of any order."""

import time
from collections import Counter
from decimal import Decimal
from itertools import accumulate, pairwise
from random import Random

import pyarrow as pa
import pytest

from relay.model.kinds.registry import LIQUIDATION, QUOTE, TICK
from relay.model.ranges import Range
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.writer import open_writable_tables
from tests.support.seeds import seeds
from tests.support.stored.feed_rows import feed_rows
from tests.support.stored.lake import FIRST_DAY_NS, lake_in

MS = 10**6
MESSAGES = 40
BATCHES = 8
MARKETS = 40


def with_column(rows, name, values):
    field = rows.schema.field(name)
    return rows.set_column(rows.schema.get_field_index(name), field, pa.array(values, field.type))


def amount_column(kind):
    return "bid_amount" if kind is QUOTE else "amount"


def messages(kind, ticker, random):
    """Return a market's messages. Each has its index plus one as its amount."""
    steps = random.choices([10, 300, 1_000] if kind is QUOTE else [0, 0, 1, 300, 1_000], k=MESSAGES)
    times = [FIRST_DAY_NS + step * MS for step in accumulate(steps)]
    rows = feed_rows(kind.name, [ticker], times, 0)
    rows = with_column(rows, amount_column(kind), map(Decimal, range(1, MESSAGES + 1)))
    if kind is TICK:
        rows = with_column(rows, "exchange_trade_id", [f"id-{at}" for at in range(MESSAGES)])
    return rows


def schedule(kind, rows, random):
    """Return what each micro-batch has of two attempts, which together deliver all messages."""
    end = random.randint(12, MESSAGES)
    start = random.randint(0, min(end, MESSAGES - 4))
    first = FIRST_DAY_NS // 1_000
    shift = random.choice([-1, 1]) * random.randint(12, 30)
    batches = [[] for _ in range(BATCHES)]
    for low, high, base, lag_ns in ((0, end, first, 20 * MS), (start, MESSAGES, first + shift, 23 * MS)):
        numbered = with_column(rows, kind.storage.number, range(base, base + MESSAGES))
        numbered = with_column(numbered, "received_ns", rows["time_ns"].to_numpy() + lag_ns)
        cuts = [low, *sorted(random.choices(range(low, high + 1), k=2)), high]
        for batch, (begin, stop) in zip(sorted(random.choices(range(BATCHES), k=3)), pairwise(cuts), strict=True):
            batches[batch].append(numbered[begin:stop])
    return batches


@pytest.mark.parametrize("kind", [TICK, QUOTE])
@pytest.mark.parametrize("seed", seeds(0, new=5))
def test_no_message_is_lost_or_doubled(tmp_path, seed, kind):
    random = Random(seed)
    tickers = [f"C{index}/USDT:USDT.BYBIT" for index in range(MARKETS)]
    plans = [schedule(kind, messages(kind, ticker, random), random) for ticker in tickers]
    lake = lake_in(tmp_path)
    name = kind.storage.table
    offset = 0
    for index, parts in enumerate(zip(*plans, strict=True)):
        if index in (0, 5):
            writer = open_writable_tables(lake)
        rows = pa.concat_tables([part for own in parts for part in own])
        rows = with_column(rows, "log_offset", range(offset, offset + len(rows)))
        offset += len(rows)
        writer.commit_series(name, [store(FeedBatch(writer.version(name), rows, time.time_ns()), Policy.APPEND)])

    stored = writer.version(name).snapshot().read_many(tickers, Range(0, 2 * FIRST_DAY_NS))
    counts = Counter(zip(stored["ticker"].to_pylist(), map(int, stored[amount_column(kind)].to_pylist()), strict=True))
    expected = Counter((ticker, amount) for ticker in tickers for amount in range(1, MESSAGES + 1))
    assert expected - counts == {}
    assert counts - expected == {}


@pytest.mark.parametrize("frames", [(0, 0, 0, 1, 1, 1), (0, 1, 2, 3, 4, 5)])
def test_one_attempts_alike_liquidations_are_kept_although_their_times_step_back(tmp_path, frames):
    ticker = "BTC/USDT:USDT.BYBIT"
    times = [FIRST_DAY_NS + step * MS for step in (5, 3, 5, 9, 7, 9)]
    rows = with_column(feed_rows(LIQUIDATION.name, [ticker], times, FIRST_DAY_NS // 1_000), "amount", [Decimal(1)] * 6)
    rows = with_column(rows, "received_ns", [FIRST_DAY_NS + (20 + frame) * MS for frame in frames])
    writer = open_writable_tables(lake_in(tmp_path))
    name = LIQUIDATION.storage.table
    for part in (rows[:4], rows[4:]):
        writer.commit_series(name, [store(FeedBatch(writer.version(name), part, time.time_ns()), Policy.APPEND)])
    stored = writer.version(name).snapshot().read(ticker, Range(0, 2 * FIRST_DAY_NS))
    assert sorted(stored["number"].to_pylist()) == rows["number"].to_pylist()


@pytest.mark.parametrize("has_ids", [True, False])
def test_one_attempts_alike_trades_are_kept_although_other_times_step_back(tmp_path, has_ids):
    ticker = "BTC/USDT.BYBIT"
    steps = [0, *[1] * 10, 0, 0, 5, 4]
    rows = feed_rows(TICK.name, [ticker], [FIRST_DAY_NS + step * MS for step in steps], FIRST_DAY_NS // 1_000)
    rows = with_column(rows, "amount", [Decimal(1)] * len(steps))
    rows = with_column(rows, "received_ns", [FIRST_DAY_NS + 20 * MS] * len(steps))
    rows = with_column(rows, "exchange_trade_id", [f"id-{step}" if has_ids else None for step in steps])
    writer = open_writable_tables(lake_in(tmp_path))
    pending = store(FeedBatch(writer.version("ticks"), rows, time.time_ns()), Policy.APPEND)
    assert writer.commit_series("ticks", [pending]) == len(steps)
