"""Pages of past trades from exchanges with odd habits: complete time has all its trades, each once."""

import asyncio
from dataclasses import dataclass
from random import Random
from types import SimpleNamespace

import numpy as np
import pytest
from msgspec.structs import replace

from ingestors.exchanges.past.port import PastTask
from ingestors.exchanges.past.trade_pages import TradePages
from ingestors.feeds.engine.values import LiveTrade
from relay.model.ranges import Range, subtract, union
from relay.protocol.codes import ErrorCode
from tests.support.feeds.live import listing
from tests.support.seeds import seeds

S = 10**9
MS = 10**6
DAY = 86_400 * S
START = 1_790_000_000 * S
ROWS = 10


def trades_at(times):
    return [
        LiveTrade(0, time_ns, 100, 1 + index, 0, 0, True, 0, native_id=str(index), exchange_id=str(index))
        for index, time_ns in enumerate(times)
    ]


@dataclass
class Exchange:
    """`cursor` is "id", "offset", "ignored" or "" for none. `takes` is which rows of a range fill a page."""

    trades: list
    now_ns: int = START + DAY
    lead_ns: int = 0
    cursor: str = "id"
    is_inclusive: bool = True
    has_whole_seconds: bool = False
    takes: str = "newest"
    kept_ns: int | None = None
    requests: int = 0

    async def page(self, _listing, window, cursor):
        self.requests += 1
        end_ns = window.end_ns + S * self.is_inclusive
        rows = [one for one in self.trades if window.start_ns <= one.time_ns < end_ns]
        if self.takes == "newest of all":
            rows = self.trades
        if cursor and not self.cursor:
            return []
        if cursor and self.cursor == "id":
            rows = [one for one in rows if int(one.native_id) < int(cursor.before_id)]
        if cursor and self.cursor == "offset":
            rows = rows[: max(0, len(rows) - cursor.offset)]
        rows = rows[:ROWS] if self.takes == "oldest" else rows[-ROWS:]
        return [replace(one, time_ns=one.time_ns // S * S) for one in rows] if self.has_whole_seconds else rows

    async def recent(self, _listing):
        return self.trades[-4:]

    def fetch(self, *ranges):
        """Return the lack and the proved ranges, after checking the records against the truth."""
        records = []

        async def emit(record):
            records.append(record)

        async def server_time_ns(enough_ns):
            return self.now_ns + self.lead_ns

        async def run():
            exchange = SimpleNamespace(name="TEST", server_time_ns=server_time_ns)
            task = PastTask(exchange, listing("A/USD.TEST"), lambda call: call(), emit)
            source = TradePages(self.page, self.recent, lambda: self.now_ns, S, self.kept_ns, "use its downloads")
            return await (await source.plan(task, ranges)).run()

        lack = asyncio.run(run())
        self.records = records
        for record in (one for one in records if one.spans):
            [span] = record.spans
            inside = [one for one in self.trades if span.start <= one.time_ns < span.end]
            assert list(record.exchange_ids) == [one.native_id for one in inside]
        spans = [Range(span.start, span.end) for record in records for span in record.spans]
        assert sum(one.end_ns - one.start_ns for one in spans) == sum(one.end_ns - one.start_ns for one in union(spans))
        return lack, list(union(spans))


def random_market(chance):
    times = []
    time_ns = START
    for _ in range(150):
        time_ns += chance.choice([1, 1, 300, 1_000, 1_000, 40_000]) * MS
        times += [time_ns] * chance.choice([1, 1, 1, 2, 3 * ROWS])
    return trades_at(times)


def random_holes(chance, trades):
    ends = sorted(chance.sample(sorted({one.time_ns for one in trades})[12:], 6))
    return [Range(start, end) for start, end in zip(ends[::2], ends[1::2], strict=True)]


@pytest.mark.parametrize("seed", seeds(*range(24), new=40))
def test_holes_are_filled_whatever_the_bounds_mean_and_however_many_trades_share_an_instant(seed):
    chance = Random(seed)
    trades = trades_at([START - 100 * S, *(one.time_ns for one in random_market(chance))])
    habits = {"cursor": ("id", "offset")[seed % 2], "is_inclusive": seed % 4 < 2, "has_whole_seconds": seed % 8 < 4}
    holes = random_holes(chance, trades)
    lack, proved = Exchange(trades, **habits).fetch(*holes)
    assert (lack, [part for hole in holes for part in subtract(hole, proved)]) == (None, [])


@pytest.mark.parametrize(
    "habit",
    [{"cursor": ""}, {"cursor": "ignored"}, {"takes": "oldest"}, {"takes": "newest of all", "cursor": ""}],
    ids=str,
)
@pytest.mark.parametrize("seed", seeds(*range(6), new=10))
def test_an_api_that_works_otherwise_than_declared_leaves_time_missing_and_says_so(habit, seed):
    chance = Random(seed)
    trades = random_market(chance)
    whole = Range(START + 30 * S, trades[-40].time_ns // S * S)
    lack, proved = Exchange(trades, **habit).fetch(whole)
    assert subtract(whole, proved)
    assert lack.code == ErrorCode.NO_DATA


def test_a_busy_hour_takes_little_more_than_one_request_for_each_page():
    exchange = Exchange(trades_at(range(START, START + 3_600 * S, S)), is_inclusive=False)
    assert exchange.fetch(Range(START + 10 * S, START + 3_000 * S))[0] is None
    assert exchange.requests <= 2_990 / (ROWS - 1) + 2


def test_the_time_before_the_oldest_trade_that_is_served_stays_missing():
    lack, proved = Exchange(trades_at(range(START, START + 100 * S, S))).fetch(Range(START - 50 * S, START + 50 * S))
    assert proved == [Range(START + S, START + 50 * S)]
    assert lack.text == "TEST's pages of trades reach back only to 2026-09-21T14:13:20Z; use its downloads"


def test_the_first_trades_of_a_listing_are_kept_and_only_their_first_instant_is_not_proved():
    first_ns = START + 100 * MS
    trades = trades_at([first_ns, first_ns, first_ns + MS, first_ns + 5 * MS, START + 3 * S, START + 60 * S])
    exchange = Exchange(trades)
    _, proved = exchange.fetch(Range(START - 50 * S, START + 50 * S))
    assert proved == [Range(first_ns + MS, START + 50 * S)]
    assert sorted(one for record in exchange.records for one in record.exchange_ids) == list("01234")


@pytest.mark.parametrize("is_inclusive", [True, False])
def test_an_instant_with_more_trades_than_can_be_paged_costs_only_itself(is_inclusive):
    times = [*range(START, START + 100 * S, 2 * S), *[START + 51 * S] * 3 * ROWS]
    exchange = Exchange(trades_at(sorted(times)), cursor="", is_inclusive=is_inclusive)
    whole = Range(START + 10 * S, START + 90 * S)
    lack, proved = exchange.fetch(whole)
    assert subtract(whole, proved) == [Range(START + 50 * S, START + 52 * S)]
    assert lack.text.startswith("TEST's pages lack some of the trades of 2026-09-21T14:14:11Z")
    ids = [one for record in exchange.records for one in record.exchange_ids]
    assert len(ids) == len(set(ids)) == 40 + ROWS - is_inclusive


def test_time_that_the_exchange_does_not_keep_is_not_asked_for():
    exchange = Exchange(trades_at([START]), kept_ns=DAY // 2)
    lack, proved = exchange.fetch(Range(START, START + 100 * S))
    assert (lack.code, proved, exchange.requests) == (ErrorCode.BEFORE_LISTING, [], 0)
    assert lack.text.endswith("use its downloads")


def test_a_quiet_market_is_proved_without_its_next_trade_but_the_last_minute_is_left_to_the_feed():
    exchange = Exchange(trades_at([START, START + S]), now_ns=START + 600 * S)
    lack, proved = exchange.fetch(Range(START + 10 * S, exchange.now_ns))
    assert proved == [Range(START + 10 * S, exchange.now_ns - 65 * S)]
    assert (lack.code, lack.expected_ns) == (ErrorCode.NOT_CLOSED_YET, exchange.now_ns + 65 * S)


def test_a_local_clock_that_is_ahead_proves_no_future():
    exchange = Exchange(trades_at([START, START + S]), now_ns=START + 60 * S, lead_ns=600 * S)
    lack, proved = exchange.fetch(Range(START + 10 * S, START + 300 * S))
    assert (lack.code, proved) == (ErrorCode.NO_DATA, [])


def test_trades_of_different_scales_and_block_trades_keep_their_values():
    trades = trades_at(range(START, START + 6 * S, S))
    trades[2] = replace(trades[2], price=1_005, price_decimals=1, is_block=True)
    exchange = Exchange(trades)
    exchange.fetch(Range(START + S, START + 4 * S))
    [record] = exchange.records
    assert (np.frombuffer(record.prices, "<i8").tolist(), record.price_decimals) == ([1_000, 1_005, 1_000], 1)
    assert list(record.block_numbers) == [1]
