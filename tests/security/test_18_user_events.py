"""Threat 18: events in another user's name, and addresses that a producer announces."""

import socket
from contextlib import closing

import pytest
import zmq

from relay.errors import AccessError
from relay.protocol.envelope import encode
from relay.protocol.user_events import user_topic
from relay.protocol.v1.trigger_pb2 import CEPTriggerRequest
from relay.protocol.v1.user_event_pb2 import ProducerHello, UserEvent
from relay.transport import SocketKind, new_context, open_socket
from relay.transport.curve import client_options
from relay_client import EventType, Priority
from tests.support.event_world import EventWorld
from tests.support.keys import Keys
from tests.support.processes import free_port, wait_until

LOG = EventType.STRATEGY_LOG


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    made = Keys(tmp_path_factory.mktemp("keys") / "keys")
    made.add("alice", roles=["read"])
    made.bob = made.add("bob", roles=["events", "triggers"])
    made.strategy = made.add("strategy", roles=["events"], recipients=["alice"])
    made.add("slow", roles=["events"], limits={"events_per_second": 20})
    made.add("leaver", roles=["events"], recipients=["alice"])
    return made


@pytest.fixture(scope="module")
def world(tmp_path_factory, keys):
    with closing(EventWorld(tmp_path_factory.mktemp("events"), RELAY_KEYS=str(keys.path))) as running:
        yield running


def test_nobody_sends_to_or_reads_from_a_foreign_inbox(world, keys):
    for sender, reason in (("bob", "may not send events to alice"), ("alice", "lacks the role events")):
        with pytest.raises(AccessError, match=reason), world.producer("alice", key=keys.file(sender)) as events:
            events.send(LOG)
    with world.client(key=keys.file("strategy")) as client, pytest.raises(AccessError, match="may not read"):
        next(client.events(user="alice"))
    with world.client(key=keys.file("bob")) as client, pytest.raises(AccessError, match="alice"):
        client._context.ask(CEPTriggerRequest(trigger_id=client.client_id, notify_user="alice"), 60).future.result()


def test_only_an_admin_reads_the_events_from_before_the_keys(tmp_path):
    with closing(EventWorld(tmp_path)) as without_keys, without_keys.producer() as events:
        events.send(LOG, "early")
    keys = Keys(tmp_path / "keys")
    keys.add("operator", roles=["read", "admin"])
    keys.add("alice")
    with closing(EventWorld(tmp_path, RELAY_KEYS=str(keys.path))) as world:
        with world.client(key=keys.file("alice")) as alice, pytest.raises(AccessError, match="needs the role admin"):
            next(alice.events(user="local"))
        with world.client(key=keys.file("operator")) as operator:
            assert [event.payload for event in operator.events(user="local", follow=False)] == ["early"]
            with pytest.raises(AccessError, match="may not read the events of alice"):
                next(operator.events(user="alice"))


def test_both_paths_reach_a_recipient_and_only_gateways_subscribe_to_a_producer(world, keys):
    with world.producer("alice", key=keys.file("strategy")) as events, world.client(1, key=keys.file("alice")) as alice:
        stream = alice.events()
        wait_until(lambda: events.has_session, what="the subscription")
        for priority in Priority:
            assert events.send(LOG, priority=priority) == stream.next(timeout=60).event_id
        options = client_options(keys.bob, keys.strategy.public)
        with (
            new_context() as context,
            open_socket(context, SocketKind.SUB, options=options) as other,
            other.get_monitor_socket(zmq.EVENT_HANDSHAKE_FAILED_AUTH) as refusals,
        ):
            other.connect(f"tcp://127.0.0.1:{events._delivery.port}")
            assert refusals.poll(60_000)


def test_an_announced_address_and_a_foreign_user_on_the_fast_path_are_ignored(world, keys):
    port, server = free_port(), [(zmq.CURVE_SERVER, 1), (zmq.CURVE_SECRETKEY, bytes.fromhex(keys.bob.secret))]
    with (
        world.client(key=keys.file("bob")) as bob,
        bob.events() as stream,
        socket.create_server(("127.0.0.2", port)) as bystander,
        new_context(key=keys.bob) as context,
        open_socket(context, SocketKind.XPUB, bind=[f"tcp://127.0.0.1:{port}"], options=server) as xpub,
        open_socket(context, SocketKind.DEALER, server="gateway") as dealer,
    ):
        dealer.connect(f"tcp://127.0.0.1:{bob.probe().events_port}")
        hello = encode(ProducerHello(user_id="bob", port=port, address="127.0.0.2"))
        wait_until(lambda: dealer.send_multipart(hello) or xpub.poll(500), what="the gateway's subscription")
        assert xpub.recv() == b"\x01" + user_topic("bob")
        for user in ("alice", "bob"):
            xpub.send_multipart([user_topic("bob"), *encode(UserEvent(user_id=user, event_id=user))])
        assert stream.next(timeout=60).event_id == "bob"
        bystander.setblocking(False)
        with pytest.raises(BlockingIOError):
            bystander.accept()


def test_a_producer_over_its_rate_is_slowed_down_and_loses_nothing(world, keys):
    with world.producer(key=keys.file("slow")) as events:
        for n in range(50):
            events.send(LOG, n)
    with world.client(key=keys.file("slow")) as client:
        assert sorted(event.payload for event in client.events(follow=False)) == list(range(50))
    wait_until(
        lambda: any("events_per_second=20" in one.read_text() for one in keys.path.rglob("*") if one.is_file()),
        what="the refusal in the audit log",
    )


def test_the_advice_for_a_new_recipient_keeps_the_others(world, keys):
    advice = "--recipients alice,bob"
    with pytest.raises(AccessError, match=advice), world.producer("bob", key=keys.file("strategy")) as events:
        events.send(LOG)


def test_a_revoked_producer_loses_the_fast_path_before_its_lease_ends(world, keys):
    with world.producer("alice", key=keys.file("leaver")) as events, world.client(key=keys.file("alice")) as alice:
        stream = alice.events()
        wait_until(lambda: events.has_session, what="the subscription")
        keys.revoke("leaver")
        wait_until(lambda: isinstance(events._delivery._link.error, AccessError), what="the revocation")
        late = events.send(LOG, priority=Priority.INFORMATIONAL)
        wait_until(lambda: not events.has_session, what="the gateway to leave")
        assert late not in [one.event_id for one in iter(lambda: stream.next(timeout=0.1), None)]
