"""Reads that wait for a batch give the same rows and times of receipt as reads that are processed at once."""

import asyncio

import pytest

from tests.conformance.test_ingest_lanes import FEEDS, MS, after_calm, data_of


def begin_batches(ingestor):
    ingestor.connections.set_urgent(ingestor.ticker, is_urgent=False)
    ingestor.connections._on_timer()


def read(ingestor, *messages):
    ingestor.connections.socket_messages(ingestor.connections.number, list(messages), ingestor.wall_ns())


def processed(ingestor):
    return ingestor.counters.get("live.test.messages")


def rows_of(ingestor):
    ingestor.flush()
    rows = data_of(ingestor.logged)
    for row in rows:
        row.stamp.ClearField("published_at")
    return rows


@pytest.mark.parametrize("name", FEEDS)
def test_batches_log_what_the_engine_would_also_around_declined_messages(name):
    async def scenario(exchange, ingestor):
        begin_batches(ingestor)
        waited = 0
        for step in range(1, 301):
            messages = []
            for _ in range(exchange.chance.randint(1, 3)):
                ingestor.now_ns += 3 * MS
                # Lanes decline JSON with escapes.
                opening = b'{"\\/":0,' if exchange.chance.random() < 0.1 else b"{"
                messages.append(opening + exchange.message()[1:])
            before = processed(ingestor)
            read(ingestor, *messages)
            await asyncio.sleep(0)
            waited += processed(ingestor) == before
            if step % 15 == 0:
                ingestor.connections._on_timer()
                await asyncio.sleep(0)
                ingestor.turn()
        return waited, (rows_of(ingestor), processed(ingestor), ingestor.connections.alive_ns(ingestor.ticker))

    waited, found = after_calm(name, scenario, is_in_use=False)
    assert waited == 300
    assert after_calm(name, scenario, is_in_use=False, is_native=False) == (0, found)


def answer_a_ping(ingestor):
    ingestor.connections.socket_pong(ingestor.connections.number, 1, ingestor.wall_ns())


def lose_the_connection(ingestor):
    ingestor.connections.socket_ended(ingestor.connections.number, "cut")


def end_the_feed(ingestor):
    ingestor.connections.remove(ingestor.ticker)


@pytest.mark.parametrize("happen", [answer_a_ping, lose_the_connection, end_the_feed])
def test_a_waiting_read_proves_no_time_and_nothing_overtakes_it(happen):
    async def scenario(exchange, ingestor):
        begin_batches(ingestor)
        alive_ns = ingestor.connections.alive_ns(ingestor.ticker)
        ingestor.now_ns += MS
        read(ingestor, exchange.message())
        assert ingestor.connections.alive_ns(ingestor.ticker) == alive_ns
        happen(ingestor)
        assert rows_of(ingestor)[-1].sequence == exchange.number

    after_calm("binance quotes", scenario, is_in_use=False)


def subscribe(ingestor):
    ingestor.connections.set_urgent(ingestor.ticker, is_urgent=True)


def pause(ingestor):
    ingestor.now_ns += 500 * MS


@pytest.mark.parametrize("happen", [subscribe, pause])
def test_a_subscriber_or_a_pause_ends_the_wait_with_the_next_read(happen):
    async def scenario(exchange, ingestor):
        begin_batches(ingestor)
        read(ingestor, exchange.message())
        happen(ingestor)
        read(ingestor, exchange.message())
        assert [row.sequence for row in rows_of(ingestor)[-2:]] == [exchange.number - 1, exchange.number]

    after_calm("binance quotes", scenario, is_in_use=False)


def test_a_burst_does_not_wait_for_the_timer():
    async def scenario(exchange, ingestor):
        begin_batches(ingestor)
        before = processed(ingestor)
        for _ in range(300):
            read(ingestor, exchange.message())
        assert processed(ingestor) - before == 256

    after_calm("binance quotes", scenario, is_in_use=False)
