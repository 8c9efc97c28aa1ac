"""Requests, notifications and triggers are their owner's alone."""

from contextlib import ExitStack, closing

import zmq

from relay.access.owners import new_id
from relay.gateway.admission import Admission
from relay.gateway.engine.router import GatewayEngine, GatewayFacts
from relay.gateway.subscription_queue import SubscriptionQueue
from relay.observability import Counters
from relay.protocol.envelope import EnvelopeLimits, encode
from relay.protocol.v1 import request_pb2, trigger_pb2
from relay.transport import (
    MANUAL_SUBSCRIPTIONS,
    SocketKind,
    SubscriptionCanary,
    accept_subscription,
    new_context,
    open_socket,
)
from relay.transport.authenticator import Authenticator
from relay_client import when
from tests.support.processes import wait_until
from tests.support.servers.keyed_relay import BTC, START_NS, submission

Trigger = trigger_pb2.CEPTriggerRequest
PATTERN = when(BTC).crosses("1").build()


def test_only_the_owner_subscribes_and_receives(relay):
    alice, bob = relay.user(), relay.user()
    private = new_id(alice.mark)
    topics = [f"{prefix}:{private}" for prefix in ("RESPONSE", "HISTORY_READY", "CEP")]
    attempts = {*topics, *(f"@{one}" for one in topics), *(one[:n] for one in topics for n in (0, 1, 4, 20, -1))}
    own, refused = relay.subscribe(alice, *topics)
    assert not refused
    other, refused = relay.subscribe(bob, *attempts)
    assert set(refused) == attempts
    job = relay.socket(zmq.PUSH, "notification", relay.keys.part("job"))
    job.send_multipart([topics[2].encode(), *encode(trigger_pb2.CEPTriggerEvent(trigger_id=private))])
    assert own.recv_multipart()[0].decode() == topics[2]
    assert not relay.barrier(other)


def test_every_request_with_a_foreign_id_is_denied(relay):
    foreign, bob = new_id(relay.user().mark), relay.user()
    for request in (
        submission(bob, request_id=foreign),
        submission(bob, client_id=foreign),
        submission(bob, request_id=new_id("")),
        request_pb2.RequestStatusQuery(request_id=foreign),
        request_pb2.ReplayRequest(topic=f"CEP:{foreign}", start=START_NS),
        Trigger(trigger_id=foreign, pattern=PATTERN),
        Trigger(trigger_id=new_id(bob.mark), client_id=foreign, pattern=PATTERN),
        Trigger(trigger_id=foreign, action=Trigger.CANCEL),
    ):
        answer = relay.ask(bob, request)
        assert answer.error_code == "DENIED"
        assert f"does not belong to {bob.user}" in answer.error_message


def test_two_users_may_choose_the_same_trigger_id_and_see_only_their_own(relay):
    keys, chosen = [relay.user(), relay.user()], new_id("")
    alice, bob = (relay.client(key).triggers for key in keys)
    hers, his = (one.register(PATTERN, trigger_id=chosen) for one in (alice, bob))
    assert (alice.list(), bob.list()) == ([hers], [his])
    assert relay.ask(keys[1], Trigger(action=Trigger.LIST, owner_mark=keys[0].mark)).active == [his.trigger_id]
    assert bob.cancel(chosen)
    assert (alice.list(), bob.list()) == ([hers], [])
    assert relay.client(relay.user(roles=["admin", "triggers"])).triggers.cancel(hers)


def test_a_stray_message_suspends_its_sender(relay):
    key = relay.user()
    relay.socket(zmq.XSUB, "subscribe", key).send(b"stray")
    relay.audited("suspended", who=key.name)
    relay.stream()()


def test_a_stray_message_cannot_shift_a_subscription_to_another_peer(relay):
    """In one process, because the three messages must be in libzmq's queue together and in this order."""
    with new_context() as context, ExitStack() as opened:
        at, counters = ["inproc://gateway"], Counters()
        xpub = opened.enter_context(open_socket(context, SocketKind.XPUB, bind=at, options=[MANUAL_SUBSCRIPTIONS]))
        canary = opened.enter_context(closing(SubscriptionCanary(context, xpub)))
        engine = GatewayEngine(GatewayFacts(1, "test"), EnvelopeLimits(1024, 8), counters.add)
        admission = Admission(Authenticator(context, relay.keys.folder.table()), engine, counters)
        owner, other = (opened.enter_context(open_socket(context, SocketKind.XSUB, connect=at)) for _ in range(2))

        def receivers_after(*messages):
            for peer, message in messages:
                peer.send(message)
                assert xpub.poll(60_000)
            list(
                admission.subscriptions(
                    xpub, canary, lambda one: accept_subscription(xpub, one[0][1:], on=True) or (), range(16)
                )
            )
            xpub.send(b"private")
            return [peer for peer in (owner, other) if peer.poll(0)]

        assert receivers_after((other, b"stray"), (owner, b"\x01private"), (other, b"\x01public")) == []
        assert receivers_after((owner, b"\x01private")) == [owner]

        # The canary's mark behind a stray message must not keep the gateway skipping subscriptions.
        other.send(b"stray")
        assert xpub.poll(60_000)
        canary.is_mark([b"\x01\xffcanary"])
        canary.ask()
        xpub.poll(0)
        receivers_after()
        assert other in receivers_after((other, b"\x01private"))


def test_without_keys_subscriptions_behind_a_stray_message_reach_their_own_peers():
    with new_context() as context, ExitStack() as opened:
        keep = opened.enter_context
        xpub = keep(open_socket(context, SocketKind.XPUB, bind=["tcp://127.0.0.1:*"], options=[MANUAL_SUBSCRIPTIONS]))
        endpoint = xpub.last_endpoint.decode()
        canary = keep(closing(SubscriptionCanary(context, xpub)))
        engine = GatewayEngine(GatewayFacts(1, "test"), EnvelopeLimits(1024, 8), Counters().add)
        queue = SubscriptionQueue(xpub, endpoint, canary, engine)
        peers = {topic: keep(open_socket(context, SocketKind.XSUB, connect=[endpoint])) for topic in (b"a", b"b")}
        for topic, peer in peers.items():
            peer.send(b"stray")
            peer.send(b"\x01" + topic)
            # Best effort to queue everything together; any other order must pass as well.
            peer.poll(100)
            assert xpub.poll(60_000)

        def all_receive():
            list(queue.take(lambda one: accept_subscription(xpub, one[0][1:], on=one[0][0] == 1) or (), range(32)))
            for topic in peers:
                xpub.send(topic)
            return sum(bool(peer.poll(0)) for peer in peers.values()) == len(peers)

        wait_until(all_receive, what="both subscriptions")
        assert [peer.recv() for peer in peers.values()] == list(peers)
