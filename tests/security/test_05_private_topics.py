"""Requests, notifications and triggers are their owner's alone."""

import psutil
import zmq

from relay.access.owners import new_id
from relay.protocol.envelope import encode
from relay.protocol.v1 import request_pb2, trigger_pb2
from relay_client import when
from tests.support.keyed_relay import BTC, START_NS, submission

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


def test_a_stray_message_cannot_shift_a_subscription_to_another_peer(relay):
    alice, stray, bystander = relay.user(), relay.user(), relay.user()
    private = new_id(alice.mark)
    sender = relay.socket(zmq.XSUB, "subscribe", stray)
    sender.send(b"\x01HEARTBEAT")
    sender.recv_multipart()
    (own, _), (other, _) = relay.subscribe(alice), relay.subscribe(bystander, "")
    gateway = psutil.Process(relay.gateway.pid)
    gateway.suspend()
    try:
        # The backlog keeps the stray message and the two subscriptions in libzmq's queue together.
        for _ in range(900):
            sender.send(b"\x01HEARTBEAT")
        sender.send(b"stray")
        own.subscribe(f"CEP:{private}")
        other.subscribe("METADATA_UPDATE")
    finally:
        gateway.resume()
    relay.audited("suspended", who=stray.name)
    relay.barrier(own)
    job = relay.socket(zmq.PUSH, "notification", relay.keys.part("job"))
    job.send_multipart([f"CEP:{private}".encode(), *encode(trigger_pb2.CEPTriggerEvent(trigger_id=private))])
    assert own.recv_multipart()[0].decode() == f"CEP:{private}"
    assert not any(isinstance(one, trigger_pb2.CEPTriggerEvent) for one in relay.barrier(other))
