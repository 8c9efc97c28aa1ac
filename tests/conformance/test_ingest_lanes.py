"""With the accelerator's lanes and without: the same messages give the same publications and log records."""

import asyncio
import random
import re
from collections import deque
from decimal import Decimal
from functools import partial

import pytest

from ingestors.exchanges.definition import BookSync, LocalNumbers
from ingestors.feeds.engine.values import BookChange, Trades
from ingestors.feeds.lanes import ANY_CONNECTION, SocketRead
from relay.model.contracts import AmountUnit
from relay.protocol.topics import snapshot_topic
from relay.protocol.v1 import book_pb2, market_pb2
from tests.support.feeds import lane_frames
from tests.support.feeds.declared_frames import DeclaredFrames
from tests.support.feeds.lane_ingestor import Ingestor
from tests.support.seeds import seeds

pytest.importorskip("relay_accel._native")

MS = 10**6
SPOT, PERPETUAL = "BTC/USD.", "BTC/USD:USD."
DECLARED = {
    "BITGET": SPOT,
    "GATE": SPOT,
    "KUCOIN": SPOT,
    "BITSTAMP": SPOT,
    "MEXC": PERPETUAL,
    "KRAKENFUTURES": PERPETUAL,
}
FEEDS = {
    "binance trade": (SPOT + "BINANCE", "tick", {}),
    "binance aggTrade": (PERPETUAL + "BINANCE", "tick", {}),
    "coinbase": (SPOT + "COINBASE", "tick", {}),
    "kraken": (SPOT + "KRAKEN", "tick", {}),
    "okx trades": (SPOT + "OKX", "tick", {}),
    "okx contracts": (PERPETUAL + "OKX", "tick", {"unit": AmountUnit(Decimal("0.01"))}),
    "okx inverse": ("BTC/USD:BTC.OKX", "tick", {"unit": AmountUnit(Decimal(100), is_inverse=True)}),
    "bybit trades": (SPOT + "BYBIT", "tick", {}),
    "binance quotes": (SPOT + "BINANCE", "quote", {}),
    "usdm quotes": (PERPETUAL + "BINANCE", "quote", {}),
    "okx quotes": (PERPETUAL + "OKX", "quote", {"unit": AmountUnit(Decimal("0.01"))}),
    "bybit quotes": (SPOT + "BYBIT", "quote", {}),
    "binance book": (SPOT + "BINANCE", "book", {}),
    "usdm book": (PERPETUAL + "BINANCE", "book", {}),
    "okx book": (SPOT + "OKX", "book", {}),
    "bybit book": (SPOT + "BYBIT", "book", {}),
    "bybit fast book": (PERPETUAL + "BYBIT", "book", {"own": {"book_channel": "fast"}}),
    **{
        f"{exchange.lower()} {kind}": (market + exchange, kind, {})
        for exchange, market in DECLARED.items()
        for kind in ("tick", "quote", "book")
    },
    "kraken book": (SPOT + "KRAKEN", "book", {}),
    "kraken quotes": (SPOT + "KRAKEN", "quote", {}),
    "coinbase book": (SPOT + "COINBASE", "book", {}),
    "coinbase quotes": (SPOT + "COINBASE", "quote", {}),
    "gate contracts": (PERPETUAL + "GATE", "tick", {"unit": AmountUnit(Decimal("0.01"))}),
    "upbit tick": (SPOT + "UPBIT", "tick", {}),
}
ALIKE = [f"{exchange.lower()} {kind}" for exchange in DECLARED for kind in ("tick", "book")] + ["upbit tick"]
ALIKE += ["bitget quote", "gate quote", "kucoin quote"]
"""Once their messages are parsed, these feeds take the same path as others, so they need fewer combinations."""
ODD_NUMBERS = ("0", "0.0", "1e-7", "-1", ".5", "5.", "007", "92233720368547758.08", "0." + "0" * 18 + "1", "9" * 13)
TRADE_TIME = rb"\d{12,}[.e]?\d*"
NONCE = "0e2d5c0a-8f4b-4a57-9d1e-3c6b7a8f9e01"


class Exchange:
    """One market, which is calm until ``is_stormy``."""

    def __init__(self, name, seed, **how):
        ticker, self.kind, more = FEEDS[name]
        self.chance = random.Random(seed)
        self.ingestor = Ingestor(ticker, self.kind, exchange=self, **more, **how)
        self.number = 100
        self.middle = 6_000_000
        self.sides = [{self.middle + sign * at: "1" for at in range(1, 60)} for sign in (-1, 1)]
        self.late_ns = 0
        self.is_stormy = False
        self.sent = []
        side = self.ingestor.side
        # A trade with such an id is repeated only with the time of its original.
        self.has_local_numbers = isinstance(side.ordering, LocalNumbers)
        self.has_book = isinstance(side.ordering, BookSync)
        is_written_by_hand = isinstance(side.dialect, str) or ticker.endswith(("OKX", "BYBIT", "KRAKEN", "COINBASE"))
        self.frames = None if is_written_by_hand else DeclaredFrames(side.make_protocol().forms)
        self.unsent = []
        self.changed_us = 0

    def happens(self, share):
        return self.is_stormy and self.chance.random() < share

    def decimal(self):
        if self.happens(0.004):
            return self.chance.choice(ODD_NUMBERS)
        decimals_max = 9 if self.is_stormy and not self.has_book else 4
        return f"{self.chance.uniform(1, 9e4):.{self.chance.randint(0, decimals_max)}f}"

    def time_us(self):
        wrong_ns = self.chance.choice([-5_000, -900, 900, 1_500, 700_000]) * MS if self.happens(0.004) else 0
        return (self.ingestor.wall_ns() - 20 * MS - self.late_ns + wrong_ns) // 1000

    def message(self):
        dialect = self.ingestor.dialect
        if self.happens(0.004):
            self.number += self.chance.choice([1, 3] if self.has_local_numbers else [-2, -1, 1, 3])
        if self.kind == "tick":
            return self.trades()
        self.number += 1
        sides = self.next_changes() if self.has_book else [[[self.decimal(), self.decimal()]] for _ in "ba"]
        self.changed_us = self.time_us()
        if self.frames:
            return self.frames.levels(lane_frames.SYMBOL, self.number, sides, self.changed_us * 1000)
        return lane_frames.levels(dialect, self.number, *sides, self.changed_us, checksum=self.checksum())

    def checksum(self):
        """Its amounts have more decimals than the listing says, as those of some real markets do."""
        if self.ingestor.dialect != "kraken book":
            return 0
        return lane_frames.kraken_checksum(*self.whole_book(), decimals=(2, 8))

    def trades(self):
        dialect = self.ingestor.dialect
        has_lists = self.frames.has_trade_lists if self.frames else not dialect.startswith(("binance", "coinbase"))
        count = self.chance.randint(1, 3) if has_lists else 1
        numbers = range(self.number + 1, self.number + 1 + count)
        rows = [(number, self.decimal(), self.decimal(), self.chance.choice(["buy", "sell"])) for number in numbers]
        self.number += count
        if self.frames:
            rows = [(*row[:3], row[3] == "buy") for row in rows]
            return self.frames.trades(lane_frames.SYMBOL, rows, self.time_us() * 1000)
        return lane_frames.trades(dialect, rows, self.time_us())

    def next_changes(self):
        if not (self.frames and self.frames.has_single_levels):
            return self.changes()
        if not self.unsent:
            bids, asks = self.changes()
            single = [[[level], []] for level in bids] + [[[], [level]] for level in asks]
            self.unsent = sorted(single, key=lambda sides: max(sides)[0][1] == "0")
        return self.unsent.pop()

    def changes(self):
        """The price wanders, and now and then the book is crossed until the next delta."""
        if self.is_stormy:
            self.middle += self.chance.randint(-2, 2) + 6 * self.happens(0.02)
        is_crossed = self.happens(0.01)
        found = []
        for sign, side in zip((-1, 1), self.sides, strict=True):
            changes = {price: "0" for price in side if sign * (price - self.middle) <= 0}
            for _ in range(self.chance.randrange(12 if self.kind == "book" else 3)):
                changes[self.middle + sign * self.chance.randint(1, 80)] = self.chance.choice(["0.0", self.decimal()])
            changes[self.middle + sign * (-1 if is_crossed else 1)] = (
                "1" if self.kind == "book" else self.chance.choice("123456789")
            )
            side.update(changes)
            found.append([[f"{price / 100:.2f}", amount] for price, amount in changes.items()])
        return found

    def whole_book(self):
        is_level = lambda amount: amount not in ODD_NUMBERS  # noqa: E731
        return [[[f"{p / 100:.2f}", a] for p, a in side.items() if is_level(a)] for side in self.sides]

    async def snapshot(self, listing):
        bids, asks = map(lane_frames.compact, self.whole_book())
        time_ns = self.time_us() * 1000 if listing.ticker.settle else 0
        received_ns = self.ingestor.wall_ns()
        # Bitstamp has no sequence, and joins by time.
        sequence = self.changed_us if listing.ticker.exchange == "BITSTAMP" else self.number
        return BookChange(str(listing.ticker), bids, asks, time_ns, received_ns, True, sequence, limit=30)

    def streamed_snapshot(self):
        sides = self.whole_book()
        if self.frames:
            return self.frames.snapshot(lane_frames.SYMBOL, self.number, sides, self.time_us() * 1000)
        how = {"is_snapshot": True, "checksum": self.checksum()}
        return lane_frames.levels(self.ingestor.dialect, self.number, *sides, self.time_us(), **how)

    async def recent(self, _listing):
        return []

    def damaged(self, data):
        at = self.chance.randrange(len(data))
        noise = bytes(self.chance.choices(b'019.,:"{}[]\\ -eTZ\xff\x00', k=self.chance.randrange(2)))
        damaged = data[:at] + noise + data[at + self.chance.randrange(2) :]
        is_redated = self.has_local_numbers and re.findall(TRADE_TIME, damaged) != re.findall(TRADE_TIME, data)
        return data if is_redated else damaged

    async def wait(self, duration_ns, *, answers=True):
        for _ in range(max(1, duration_ns // (250 * MS))):
            self.ingestor.now_ns += min(duration_ns, 250 * MS)
            self.ingestor.turn(answers=answers)
            for _ in range(3):
                await asyncio.sleep(0)

    async def step(self):
        ingestor = self.ingestor
        await self.wait(30 * MS)
        is_streamed = self.has_book and ingestor.side.ordering.fetch is None
        if is_streamed and ingestor.feed.status()["state"] == "CONNECTING":
            ingestor.receive(self.streamed_snapshot())
        self.sent.append(self.message())
        if self.happens(0.01):
            ingestor.receive(self.damaged(self.sent[-1]))
        ingestor.receive(self.sent[-1])
        if self.happens(0.01):
            ingestor.receive(self.chance.choice(self.sent[-3:]))
        if self.chance.random() < 0.05:
            self.chance.choice([ingestor.heartbeat, ingestor.flush])()

    async def trouble(self):
        ingestor = self.ingestor
        if self.happens(0.003):
            self.late_ns = self.chance.choice([1_500, 2_740, 4_000]) * MS
            await self.wait(self.late_ns, answers=False)
        self.late_ns = max(0, self.late_ns - 40 * MS)
        if self.happens(0.002):
            await self.wait(self.chance.choice([12_000, 12_000, 310_000]) * MS)
            ingestor.heartbeat()
        if self.happens(0.001):
            ingestor.connections._on_ended("cut", ingestor.connections.number, [], 0)
            await self.wait(2_000 * MS)
        if self.happens(0.005) and self.kind != "tick":
            ingestor.feed.on_subscription(snapshot_topic(f"{ingestor.ticker}|{self.kind}", NONCE).encode(), is_on=True)


async def play(name, seed, **how):
    exchange = Exchange(name, seed, **how)
    for step in range(1_200 if name in ALIKE else 2_000):
        exchange.is_stormy = step > 300
        await exchange.trouble()
        await exchange.step()
    exchange.ingestor.feed.stop()
    return exchange.ingestor


def native_share(ingestor):
    counted = sum(ingestor.counters.get(f"live.{kind}.native") for kind in ("ticks", "quote", "book"))
    return counted / ingestor.feed.output.emitted


@pytest.mark.parametrize("seed", seeds(0, new=39))
@pytest.mark.parametrize("name", FEEDS)
def test_every_combination_publishes_and_logs_the_same(name, seed):
    expected = asyncio.run(play(name, seed, is_native=False, is_batched=False))
    others = (
        [(True, True), (True, False), (False, True)]
        if FEEDS[name][1] == "tick" and name not in ALIKE
        else [(True, True)]
    )
    for is_native, is_batched in others:
        found = asyncio.run(play(name, seed, is_native=is_native, is_batched=is_batched))
        assert found.published == expected.published
        assert found.logged == expected.logged
        assert found.feed.logged.trade_id == expected.feed.logged.trade_id
        assert found.feed.output.emitted == expected.feed.output.emitted > 100
        assert (native_share(found) > 0.1) == is_native


def test_a_book_is_published_alike_when_a_late_connection_is_replaced():
    test_every_combination_publishes_and_logs_the_same("coinbase book", 1373923014)


def test_quotes_are_published_alike_when_an_old_state_is_sent_again_after_a_newer_one():
    test_every_combination_publishes_and_logs_the_same("okx quotes", 594128384)


def test_a_negative_counted_trade_id_is_refused_with_and_without_lanes():
    test_every_combination_publishes_and_logs_the_same("gate contracts", 909660547)


@pytest.mark.parametrize("seed", seeds(1, new=19))
@pytest.mark.parametrize("name", [name for name in FEEDS if name not in ALIKE])
def test_a_steady_lane_publishes_and_logs_what_the_engine_would(name, seed):
    expected, found = (asyncio.run(play(name, seed, is_native=one, is_in_use=False)) for one in (False, True))
    assert found.published == expected.published
    assert found.logged == expected.logged
    assert found.feed.logged.trade_id == expected.feed.logged.trade_id
    assert found.feed.output.emitted == expected.feed.output.emitted


@pytest.mark.parametrize("name", ["binance quotes", "okx quotes", "binance book", "okx book", "gate book"])
def test_a_steady_lane_is_logged_and_witnessed_without_its_engine(name):
    async def scenario(exchange, ingestor):
        feed = ingestor.feed
        ingestor.flush()
        ingestor.agenda.take_changed()
        ingestor.agenda.take_heard()
        emitted = feed.output.emitted
        before = feed.heard()
        logged = len(ingestor.logged)
        for _ in range(3):
            ingestor.now_ns += MS
            ingestor.receive(exchange.message())
            ingestor.flush()
            assert (ingestor.agenda.take_changed(), ingestor.agenda.take_heard()) == ([], [feed.output.feed_name])
        assert (len(ingestor.logged), feed.output.emitted) == (logged + 3, emitted)
        seen = feed.heard(), feed.best
        assert seen[0] != before
        ingestor.heartbeat()
        assert ((feed.heard(), feed.best), feed.output.emitted) == (seen, emitted + 3)
        assert (ingestor.agenda.take_changed(), ingestor.agenda.take_heard()) == ([], [])

    after_calm(name, scenario, is_in_use=False)


def test_the_witnesses_hear_of_a_steady_lanes_update_that_gives_no_quote():
    async def scenario(exchange, ingestor):
        ingestor.flush()
        ingestor.agenda.take_heard()
        before = ingestor.feed.heard(), ingestor.feed.best, len(ingestor.logged)
        ingestor.now_ns += MS
        ingestor.connections._on_message = lambda *_: pytest.fail("the lane declined")
        deep = [[["1.00", "5"]], []]
        ingestor.receive(exchange.frames.levels(lane_frames.SYMBOL, exchange.number + 1, deep, ingestor.wall_ns()))
        ingestor.flush()
        assert ingestor.agenda.take_heard() == [ingestor.feed.output.feed_name]
        assert (ingestor.feed.heard(), ingestor.feed.best, len(ingestor.logged)) == (before[0] + MS, *before[1:])

    after_calm("krakenfutures quote", scenario, is_in_use=False)


@pytest.mark.parametrize("is_native", [False, True])
def test_a_trade_that_rest_has_given_with_a_cut_time_is_not_numbered_again(is_native):
    async def scenario(exchange, ingestor):
        second_ns = (ingestor.wall_ns() // 10**9 + 1) * 10**9
        await exchange.wait(1_500 * MS)
        protocol = ingestor.side.make_protocol()
        protocol.subscribe([ingestor.feed.market.listing])
        trade = [(exchange.number + 1, "1", "2", True)]
        [page] = protocol.on_message(exchange.frames.trades(lane_frames.SYMBOL, trade, second_ns), second_ns)
        [last] = protocol.on_message(exchange.sent[-1], second_ns)
        emitted = ingestor.feed.output.emitted
        ingestor.feed.on_event(Trades(page.ticker, [*last.trades, *page.trades], is_snapshot=True))
        ingestor.receive(exchange.frames.trades(lane_frames.SYMBOL, trade, second_ns + 400 * MS))
        ingestor.heartbeat()
        return ingestor.feed.output.emitted - emitted

    assert after_calm("bitstamp tick", scenario, is_native=is_native) == 1


@pytest.mark.parametrize("is_native", [False, True])
@pytest.mark.parametrize("name", ["usdm quotes", "okx quotes", "bybit quotes", "bitget quote", "gate quote"])
def test_a_quote_whose_time_steps_back_gets_the_time_of_the_one_before(name, is_native):
    async def scenario(exchange, ingestor):
        rows = len(data_of(ingestor.logged))
        for late_ms in (0, 100, 0):
            exchange.late_ns = late_ms * MS
            await exchange.step()
        ingestor.heartbeat()
        return [row.timestamp for row in data_of(ingestor.logged)[rows:]][-3:]

    before, stepped_back, after = after_calm(name, scenario, is_native=is_native)
    assert before == stepped_back < after


def test_an_update_that_misses_krakens_checksum_ends_the_book_and_is_not_published():
    async def scenario(exchange, ingestor):
        assert ingestor.counters.get("live.book.native") > 30
        exchange.message()
        exchange.sides[0][exchange.middle - 2] = "77.7"
        rows = len(data_of(ingestor.logged))
        ingestor.receive(lane_frames.levels("kraken book", 0, [], [], exchange.time_us(), checksum=exchange.checksum()))
        ingestor.heartbeat()
        return data_of(ingestor.logged)[rows:]

    [row] = after_calm("kraken book", scenario)
    assert "differs from the exchange's checksum" in row.reason


@pytest.mark.parametrize("name", ["kraken book", "kraken quotes", "coinbase book", "coinbase quotes"])
def test_a_lane_without_sequences_takes_no_message_of_a_replaced_connection(name):
    async def scenario(exchange, ingestor):
        connections = ingestor.connections
        message = exchange.message()
        read = SocketRead(
            ingestor.wall_ns(), ingestor.wall_ns(), positions=connections._plan.positions(connections.number)
        )
        numbers = ANY_CONNECTION, connections.number
        return [connections.lanes.publish([message], 0, read._replace(connection=one))[0] for one in numbers]

    assert after_calm(name, scenario) == [0, 1]


def test_a_late_quote_is_withheld_after_a_connection_was_replaced():
    test_every_combination_publishes_and_logs_the_same("okx quotes", 32)


def after_calm(name, scenario, **how):
    """Run a scenario on a feed whose lane is open."""

    async def run():
        exchange = Exchange(name, 0, **{"is_native": True} | how)
        for _ in range(60):
            await exchange.step()
        exchange.ingestor.heartbeat()
        return await scenario(exchange, exchange.ingestor)

    return asyncio.run(run())


def data_of(messages):
    return [one for one in messages if not isinstance(one, market_pb2.Heartbeat | market_pb2.Gap)]


@pytest.mark.parametrize("name", FEEDS)
def test_a_calm_feed_needs_python_for_next_to_no_message(name):
    async def scenario(exchange, ingestor):
        for _ in range(200):
            await exchange.wait(30 * MS)
            messages = []
            for _ in range(5):
                ingestor.now_ns += MS
                messages.append(exchange.message())
            ingestor.receive(*messages)
        ingestor.heartbeat()
        return ingestor

    found = after_calm(name, scenario)
    assert found.published == after_calm(name, scenario, is_native=False).published
    assert native_share(found) > 0.9


@pytest.mark.parametrize("name", ["binance trade", "binance quotes", "okx book"])
def test_a_topic_that_nobody_reads_is_logged_and_not_published(name):
    async def scenario(exchange, ingestor):
        ingestor.has_readers = False
        ingestor.feed.on_subscribers_changed()
        counts = []
        # While the relay's subscriptions are on their way, any topic may have a reader.
        for ingestor.knows_readers in (True, False):
            before = len(ingestor.published)
            for _ in range(10):
                ingestor.now_ns += MS
                ingestor.receive(exchange.message())
            counts.append(len(ingestor.published) - before)
        before = len(data_of(ingestor.logged))
        ingestor.heartbeat()
        rows = data_of(ingestor.logged)[before:]
        return counts, sum(getattr(row, "kind", 0) == 0 for row in rows)

    assert after_calm(name, scenario) == ([0, 10], 20)


@pytest.mark.parametrize("name", ["bybit trades", "binance quotes"])
def test_a_lane_without_the_exchanges_numbers_ends_with_its_lease(name):
    async def scenario(exchange, ingestor):
        ingestor.lease_end_ns = ingestor.now_ns + 5 * MS
        ingestor.feed.on_subscribers_changed()
        before = len(ingestor.published)
        ingestor.now_ns += 5 * MS
        ingestor.receive(exchange.message())
        return len(ingestor.published) - before

    assert after_calm(name, scenario) == 0


@pytest.mark.parametrize("name", ["usdm quotes", "usdm book"])
def test_late_states_are_stored_by_the_lane_and_not_published(name):
    """Otherwise an ingestor that has fallen behind would get slower, and never catch up."""

    async def scenario(exchange, ingestor):
        exchange.late_ns = 4_000 * MS
        await exchange.wait(exchange.late_ns)
        await exchange.step()
        await exchange.step()
        ingestor.heartbeat()
        published = len(ingestor.published)
        logged = len(data_of(ingestor.logged))
        ingestor.connections._on_message = lambda *_: pytest.fail("the lane declined")
        ingestor.receive(*(exchange.message() for _ in range(5)))
        assert len(ingestor.published) == published
        ingestor.heartbeat()
        return data_of(ingestor.logged)[logged:]

    rows = after_calm(name, scenario)
    assert len(rows) == 5
    assert all(isinstance(row, book_pb2.Quote | book_pb2.BookUpdate) for row in rows)


@pytest.mark.parametrize("is_native", [False, True])
@pytest.mark.parametrize("late_on_the_way_s", [0, 4])
def test_undated_quotes_survive_the_ingestors_own_backlog_and_no_other(late_on_the_way_s, is_native):
    async def scenario(exchange, ingestor):
        connections = ingestor.connections
        number = connections.number
        waiting = deque()
        before = len(data_of(ingestor.logged))
        published = len(ingestor.published)
        for step in range(400):
            ingestor.now_ns += 25 * MS
            ingestor.turn(answers=False)
            # A stall of the link makes what the exchange sent meanwhile arrive at once.
            read_ns = ingestor.wall_ns() + max(0, late_on_the_way_s * 40 - step) * 25 * MS
            if connections.ping is not None:
                waiting.append((read_ns, partial(connections._on_pong, connections.ping, number, [], read_ns)))
                connections.ping = None
            waiting.append((read_ns, partial(connections._on_messages, number, [exchange.message()], read_ns)))
            if step % 2 and waiting[0][0] <= ingestor.wall_ns():
                waiting.popleft()[1]()
        while waiting:
            waiting.popleft()[1]()
        ingestor.heartbeat()
        return data_of(ingestor.logged)[before - 1 :], len(ingestor.published) - published

    rows, published = after_calm("binance quotes", scenario, is_native=is_native)
    assert published < 200
    assert [row.number - rows[0].number for row in rows] == list(range(1 if late_on_the_way_s else 401))


@pytest.mark.parametrize("is_native", [False, True])
def test_a_heartbeat_names_the_time_of_the_newest_published_tick(is_native):
    async def scenario(_exchange, ingestor):
        return ingestor.logged

    logged = after_calm("coinbase", scenario, is_native=is_native)
    assert logged[-1].last_trade_time == max(tick.timestamp for tick in data_of(logged))


def test_ticks_are_logged_once_when_the_fast_path_fails():
    def fail(_records):
        raise OSError("the ring is damaged")

    async def scenario(exchange, ingestor):
        ingestor.publish_records = fail
        for _ in range(20):
            await exchange.step()
        ingestor.heartbeat()
        return ingestor

    ingestor = after_calm("coinbase", scenario)
    ticks = data_of(ingestor.logged)
    assert [(tick.stamp.topic_sequence, int(tick.trade_id)) for tick in ticks] == [*enumerate(range(101, 181), 1)]
    assert ingestor.counters.get("live.publish.dropped") == 20
