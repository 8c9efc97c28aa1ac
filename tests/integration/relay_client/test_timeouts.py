"""A call's timeout covers its reads. Without one, a read takes as long as it needs."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from relay.errors import RetryableError
from relay.reader import scans
from relay.tables.read import series_snapshot
from relay.tables.time_limits import time_left_s
from relay.tables.writer import open_writable_tables
from relay_client import AsyncClient
from tests.support.client_world import ready_world
from tests.support.processes import wait_until
from tests.support.servers.reader import running_reader
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, add_ticks

BTC = "BTC/USDT.BINANCE"
SPAN = {"start": FIRST_DAY_NS, "end": FIRST_DAY_NS + DAY_NS, "unit": "ns"}
SHORT = {"timeout": 0.1}
CALLS = {
    "completeness": lambda client: client.completeness(BTC, **SPAN, **SHORT),
    "ticks": lambda client: client.ticks([BTC], **SPAN, **SHORT),
    "history": lambda client: client.history(BTC, fetch=False, **SPAN, **SHORT),
    "samples": lambda client: client.book_samples(BTC, **SPAN, **SHORT),
    "inventory": lambda client: client.inventory(**SHORT),
    "replay": lambda client: list(client.replay(f"{BTC}|tick", **SPAN, **SHORT)),
    "sql": lambda client: client.sql("SELECT * FROM missing", **SHORT),
}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with ready_world(tmp_path_factory.mktemp("timeouts")) as running:
        add_ticks(open_writable_tables(running.tables), range(10))
        yield running


@pytest.fixture
def busy(world, monkeypatch):
    """A client, and the event for which the scans of its reader wait."""
    is_free = threading.Event()
    scan = scans.scan
    monkeypatch.setattr(scans, "scan", lambda *given: is_free.wait() and scan(*given))
    with running_reader(world.tables) as endpoint, world.client(reader_endpoint=endpoint) as client:
        client.probe()
        yield client, is_free
        is_free.set()


@pytest.mark.parametrize("name", CALLS)
def test_a_call_ends_while_the_reader_is_busy_and_the_next_one_works(busy, name):
    client, is_free = busy
    with pytest.raises(RetryableError):
        CALLS[name](client)
    is_free.set()
    found = client.ticks(BTC, **SPAN, timeout=600)
    assert (len(found), found.warning) == (10, "")


def test_so_does_an_asynchronous_one(busy):
    async def ask():
        async with AsyncClient(settings=busy[0]._context.settings) as client:
            await client.probe()
            await client.completeness(BTC, **SPAN, **SHORT)

    with pytest.raises(RetryableError):
        asyncio.run(ask())


def test_a_direct_read_ends_at_its_next_row_group(world, monkeypatch):
    groups = series_snapshot.row_groups

    def slowly(*given):
        wait_until(lambda: not time_left_s(), what="the end of the call's time")
        return groups(*given)

    with world.client(reader_endpoint="off") as client:
        client.ticks(BTC, **SPAN)
        monkeypatch.setattr(series_snapshot, "row_groups", slowly)
        with pytest.raises(RetryableError, match="of this call are over"):
            client.ticks(BTC, **SPAN, timeout=1)


def test_the_default_timeout_does_not_end_a_read(world, busy):
    other, is_free = busy
    endpoint = other._context.settings.reader_endpoint
    with world.client(reader_endpoint=endpoint, request_timeout_seconds=2) as client, ThreadPoolExecutor() as pool:
        reading = pool.submit(client.ticks, BTC, **SPAN)
        wait([reading], timeout=2.2)
        is_free.set()
        assert len(reading.result()) == 10
