"""User events through real gateways and a real manager."""

import asyncio
import random
import runpy
from contextlib import closing
from decimal import Decimal
from pathlib import Path

import numpy as np
import pytest
import zmq
from click.testing import CliRunner

from relay.errors import RetryableError, SettingsError, StorageError
from relay.protocol.envelope import decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1 import user_event_pb2 as wire
from relay_client import AsyncClient, ClientSettings, EventType, Priority, UserEvents, cli
from relay_client.events.outbox import Outbox
from tests.support.event_world import EventWorld
from tests.support.processes import free_port, wait_until

LOG = EventType.STRATEGY_LOG


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with closing(EventWorld(tmp_path_factory.mktemp("events"))) as running:
        yield running


def waiting(world, user, **options):
    with world.client(1) as client:
        return [event.payload for event in client.events(user=user, follow=False, **options)]


def test_events_wait_for_an_absent_user_until_they_are_acknowledged(world):
    with world.producer("away") as events:
        events.send(LOG, "gone", priority=Priority.INFORMATIONAL)
        for n in range(250):
            events.send(LOG, n, event_id=f"e{n}")
        events.flush()
        events.send(LOG, "repeat", event_id="e0")
    assert events.counters() == {"stored": 251, "published": 0, "dropped": 1}
    stored = waiting(world, "away", acknowledge=False)
    assert sorted(stored) == list(range(250))
    with world.client() as client:
        stream = client.events(user="away")
        assert [next(stream).payload for _ in range(3)] == stored[:3]
    assert waiting(world, "away") == stored[2:]
    assert waiting(world, "away") == waiting(world, "awa", since="2020-01-01") == []
    assert waiting(world, "away", since="2020-01-01") == stored
    assert waiting(world, "away", newest=2) == stored[-2:]


def test_a_session_at_another_gateway_opens_the_fast_path_and_critical_events_are_still_stored(world):
    with world.producer("here") as events, world.client(1) as client:
        with client.events(user="here") as stream:
            wait_until(lambda: events.has_session, what="the subscription")
            for priority in Priority:
                events.send(LOG, {"price": Decimal("0.10")}, priority=priority)
                event = stream.next(timeout=60)
                assert (event.priority, event.payload) == (priority, {"price": "0.10"})
                assert event.is_stored == (priority is Priority.CRITICAL)
        wait_until(lambda: not events.has_session, what="the end of the subscription")


def test_a_burst_of_normal_events_overflows_into_the_outbox(world):
    with world.producer("burst") as events, world.client() as client, client.events(user="burst") as stream:
        wait_until(lambda: events.has_session, what="the subscription")
        # From 250 unread events on the session stops listening, and direct events that are on their way are lost.
        for n in range(240):
            events.send(LOG, n)
        assert sorted(stream.next(timeout=60).payload for _ in range(240)) == list(range(240))


def test_a_session_sees_events_that_another_acknowledges_first(world):
    async def slow_session(events):
        async with AsyncClient(settings=world.settings()) as client, client.events(user="two") as stream:
            await anext(stream)
            for n in range(300):
                events.send(LOG, n, priority=Priority.CRITICAL)
            events.flush()
            assert len(waiting(world, "two")) == 301
            return [(await anext(stream)).payload for _ in range(300)]

    with world.producer("two") as events:
        events.send(LOG)
        assert asyncio.run(slow_session(events)) == list(range(300))


def test_the_largest_payloads_arrive_and_invalid_ones_are_refused(world):
    with world.producer("large") as events:
        for wrong in (b"x" * 65_537, float("nan"), object(), "\ud800"):
            with pytest.raises(SettingsError, match="invalid event"):
                events.send(LOG, wrong)
        for _ in range(20):
            events.send(LOG, b"\xff" * 65_536)
    assert waiting(world, "large") == [b"\xff" * 65_536] * 20
    assert {one.name: one.value for one in EventType} == dict(wire.EventType.items())


def test_an_outbox_file_outlives_an_outage_and_one_in_memory_reports_its_loss(world, tmp_path):
    down, path = ClientSettings(request_port=free_port(), subscribe_port=free_port()), tmp_path / "outbox"
    durable, volatile = (UserEvents(user="late", outbox=one, settings=down) for one in (path, None))
    durable.send(LOG, 1), volatile.send(LOG, 2)
    with pytest.raises(StorageError, match="its own file"):
        Outbox(path)
    durable.close(timeout=0.01)
    with pytest.raises(RetryableError, match="1 events are still in the outbox"):
        volatile.close(timeout=0.01)
    with closing(Outbox(path, events_max=1)) as full, pytest.raises(RetryableError, match="full"):
        full.add(wire.UserEvent())
    gateways = [f"127.0.0.1:{port}" for port in (down.request_port, world.ports[0]["request"])]
    with world.producer("late", gateways=gateways, outbox=path) as restarted:
        restarted.flush()
    assert waiting(world, "late") == [1]


def test_an_outbox_may_be_named_from_the_home_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    Outbox("~/outbox.db").close()
    assert (tmp_path / "outbox.db").exists()


def test_an_outbox_file_serves_another_user_only_when_it_is_empty(world, tmp_path):
    down, path = ClientSettings(request_port=free_port(), subscribe_port=free_port()), tmp_path / "outbox"
    first = UserEvents(user="former", outbox=path, settings=down)
    first.send(LOG, 1, event_id="fill")
    first.close(timeout=0.01)
    with pytest.raises(SettingsError, match="found 1 unsent for former"):
        world.producer("latter", outbox=path)
    for user in ("former", "latter"):
        with world.producer(user, outbox=path) as events:
            events.send(LOG, 2, event_id="fill")
            events.flush()
    assert (waiting(world, "former"), waiting(world, "latter")) == ([1], [2])


def test_the_example_and_the_command(world, monkeypatch, capsys):
    for name in ("request", "subscribe"):
        monkeypatch.setenv(f"RELAY_CLIENT_{name.upper()}_PORT", str(world.ports[0][name]))
    runpy.run_path(str(Path(__file__).parents[3] / "examples" / "user_events.py"))
    assert "67000.10" in capsys.readouterr().out
    with UserEvents() as events:
        events.send(LOG, b"\x1b[2J\nforged")
    for arguments in (["--keep"], []):
        assert CliRunner().invoke(cli.events, arguments).output.endswith("STRATEGY_LOG  \\x1b[2J\\nforged\n")
    assert "no events" in CliRunner().invoke(cli.events).output


def test_every_mutated_request_is_answered(world):
    rng = random.Random(1)
    samples = [
        wire.UserEvent(user_id="fuzz", event_id="e", timestamp=2**40),
        wire.InboxQuery(user_id="fuzz", after=2**63, limit=5, query_id=1),
    ]
    with world.client() as client, zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        dealer.rcvtimeo, dealer.linger = 60_000, 0
        dealer.connect(f"tcp://127.0.0.1:{client.probe().events_port}")
        for _ in range(500):
            body = bytearray(encode(rng.choice(samples))[1])
            body[rng.randrange(1, len(body))] = rng.randrange(256)
            dealer.send_multipart([b"\x01", body])
            assert isinstance(
                decode(dealer.recv_multipart(), Channel.USER_EVENT).message, wire.EventAck | wire.InboxPage
            )


def test_an_event_takes_a_type_of_its_own_and_numpy_numbers(world):
    numbers = {"count": np.int64(3), "weights": np.array([0.1, np.nan], np.float32), np.int8(1): np.bool_(True)}
    with world.producer("quant") as events:
        events.send("rebalanced", numbers)
        events.flush()
        events.send("ORDER_FILLED", np.int32(7))
        for wrong in ("", "two words"):
            with pytest.raises(SettingsError, match="event type"):
                events.send(wrong)
    with world.client() as client:
        found = [(event.type, event.payload) for event in client.events(user="quant", follow=False)]
    assert found == [
        ("rebalanced", {"count": 3, "weights": [Decimal("0.1"), None], "1": True}),
        (EventType.ORDER_FILLED, 7),
    ]
