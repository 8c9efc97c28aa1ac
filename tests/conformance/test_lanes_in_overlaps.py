"""A busy connection is replaced: the lanes spare Python its repeats, and the same rows are logged as without them."""

import asyncio
import heapq
import random
from itertools import count, pairwise

import pytest

from tests.conformance.test_ingest_lanes import MS, after_calm, data_of

NAMES = ["binance quotes", "usdm quotes", "okx quotes", "bybit quotes", "binance trade", "okx trades", "coinbase"]
MESSAGES = 3_000


class Links:
    """Each connection gets a message every millisecond, after its own delay."""

    def __init__(self, exchange, *, pong_ms):
        self.exchange = exchange
        self.ingestor = exchange.ingestor
        self.connections = self.ingestor.connections
        self.pong_ms = pong_ms
        self.delays_ms = {}
        self.parsed = 0
        self._under_way = []
        self._order = count()
        self._parse = self.connections._on_message
        self.connections._on_message = self._count

    def connect(self, delay_ms):
        number = self.connections.number
        self.delays_ms[number] = delay_ms
        self.connections._sockets[number] = _Socket(self, number)
        return number

    async def replace(self, delay_ms):
        plan = self.connections._plan
        plan._hand_over(plan._connections[self.connections.number], due_ns=0)
        self.connections._on_timer()
        await asyncio.sleep(0)
        return self.connect(delay_ms)

    def send(self, number, deliver, data, *, extra_ms=0):
        due_ns = self.ingestor.now_ns + (self.delays_ms[number] + extra_ms) * MS
        heapq.heappush(self._under_way, (due_ns, next(self._order), deliver, number, data))

    def play(self, duration_ms, *, is_silent=False):
        for _ in range(duration_ms):
            self.ingestor.now_ns += MS
            if not is_silent:
                message = self.exchange.message()
                for number in self.delays_ms:
                    self.send(number, self.connections._on_messages, [message])
            while self._under_way and self._under_way[0][0] <= self.ingestor.now_ns:
                *_, deliver, number, data = heapq.heappop(self._under_way)
                deliver(number, data, self.ingestor.wall_ns())
            if self.ingestor.now_ns % (50 * MS) == 0:
                self.connections._on_timer()
                self.ingestor.flush()

    def _count(self, *arguments):
        self.parsed += 1
        self._parse(*arguments)


class _Socket:
    def __init__(self, links, number):
        self._links = links
        self._number = number

    def send_ping(self, ping):
        self._links.send(self._number, self._answer, ping, extra_ms=self._links.pong_ms)

    def send_text(self, data):
        pass

    def close(self):
        pass

    def _answer(self, number, ping, received_ns):
        self._links.connections._on_pong(ping, number, [], received_ns)


def replaced(name, *, old_ms, new_ms, pong_ms=600, cut_ms=None, is_native=True):
    """Return the logged rows, and how many messages Python has parsed. At ``cut_ms`` the old connection is lost."""

    async def scenario(exchange, ingestor):
        links = Links(exchange, pong_ms=pong_ms)
        old = links.connect(old_ms)
        links.play(500)
        await links.replace(new_ms)
        links.play(cut_ms or 0)
        if cut_ms:
            links.connections._on_ended("cut", old, [], 0)
        links.play(MESSAGES - (cut_ms or 0))
        links.play(1_000, is_silent=True)
        assert links.connections._plan.has_ended(old)
        assert not links.connections._delayed_reads
        return data_of(ingestor.logged), links.parsed

    return after_calm(name, scenario, is_native=is_native)


def identity(row):
    return getattr(row, "trade_id", None) or row.sequence


def neighbors(rows):
    """Return the pairs of quotes between which their numbers say that nothing is missing."""
    return {(one.sequence, later.sequence) for one, later in pairwise(rows) if later.number == one.number + 1}


@pytest.mark.parametrize(("old_ms", "new_ms"), [(5, 5), (30, 5), (5, 30)])
@pytest.mark.parametrize("name", NAMES)
def test_python_parses_few_messages_of_an_overlap_and_each_is_logged_once(name, old_ms, new_ms):
    expected, _ = replaced(name, old_ms=old_ms, new_ms=new_ms, is_native=False)
    rows, parsed = replaced(name, old_ms=old_ms, new_ms=new_ms)
    assert list(map(identity, rows)) == list(map(identity, expected))
    assert len(set(map(identity, rows))) == len(rows) > MESSAGES
    assert parsed < MESSAGES / 6


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("name", NAMES[:4])
def test_no_run_skips_a_dropped_repeat_when_the_old_connection_is_lost(name, seed):
    chance = random.Random(seed)
    how = {"old_ms": chance.choice([5, 30, 300]), "new_ms": 10, "cut_ms": chance.randrange(350, 600) + seed % 2 * 700}
    expected, _ = replaced(name, **how, is_native=False)
    rows, _ = replaced(name, **how)
    sent = sorted(set(map(identity, expected)))
    assert sorted(set(map(identity, rows))) == sent
    assert neighbors(rows) <= set(pairwise(sent))


@pytest.mark.parametrize("name", NAMES[:4])
def test_a_late_successor_goes_on_where_a_stalled_connection_has_ended(name):
    async def scenario(exchange, ingestor):
        links = Links(exchange, pong_ms=2_000)
        old = links.connect(5)
        await links.replace(400)
        links.play(350)
        links.delays_ms[old] = 60_000
        links.play(700)
        links.connections._on_ended("cut", old, [], 0)
        links.play(1_000, is_silent=True)
        return data_of(ingestor.logged)

    rows = after_calm(name, scenario)
    sequences = list(map(identity, rows))
    assert sequences == sorted(sequences)
    assert len(set(sequences)) > 1_050
    assert neighbors(rows) <= set(pairwise(sorted(set(sequences))))


@pytest.mark.parametrize("is_native", [True, False])
@pytest.mark.parametrize("late_ms", [30, 110, 300, 800])
def test_undated_quotes_stay_whole_and_in_order_when_pongs_overtake_them(late_ms, is_native):
    rows, _ = replaced("binance quotes", old_ms=late_ms, new_ms=1, pong_ms=-late_ms, is_native=is_native)
    assert len(rows) > MESSAGES
    assert neighbors(rows) == set(pairwise(range(rows[0].sequence, rows[-1].sequence + 1)))
    times = [row.timestamp for row in rows]
    assert times == sorted(times) == [row.received_at for row in rows]


def test_undated_quotes_that_never_follow_a_pong_end_their_run():
    rows, _ = replaced("binance quotes", old_ms=60_000, new_ms=1, pong_ms=-60_000)
    assert len(rows) > MESSAGES
    assert {later - one for one, later in neighbors(rows)} == {1}


def test_undated_quotes_do_not_go_back_when_the_faster_connection_is_lost():
    rows, _ = replaced("binance quotes", old_ms=5, new_ms=400, cut_ms=450)
    sequences = list(map(identity, rows))
    assert sequences == sorted(sequences)
    assert set(sequences) == set(range(sequences[0], sequences[-1] + 1))


@pytest.mark.parametrize(("old_ms", "new_ms", "cut_ms"), [(5, 5, None), (30, 5, None), (5, 30, None), (5, 300, 450)])
def test_quotes_without_a_sequence_or_a_time_are_logged_once_through_an_overlap(old_ms, new_ms, cut_ms):
    how = {"old_ms": old_ms, "new_ms": new_ms, "cut_ms": cut_ms}
    expected, _ = replaced("kraken quotes", **how, is_native=False)
    rows, _ = replaced("kraken quotes", **how)
    assert rows == expected
    positions = [row.position for row in rows]
    assert positions == sorted(positions)
    # After a cut, the new run begins with the present quote.
    assert len(rows) - bool(cut_ms) == len(set(positions)) > MESSAGES
