"""A revoked or expired key loses its connections and cannot come back."""

import pytest
import zmq

from relay.errors import AccessError
from relay.protocol.envelope import decode
from relay.protocol.registry import Channel
from relay_client import when
from tests.support.processes import wait_until
from tests.support.servers.keyed_relay import BTC, ETH


def test_a_revoked_key_loses_stream_requests_and_reconnects_while_others_go_on(relay):
    key, check_stream = relay.user(), relay.stream()
    client = relay.client(key)
    subscription = client.subscribe(ETH)
    assert client.triggers.list() == []
    sub, monitor = relay.monitored(zmq.SUB, "subscribe", key, zmq.EVENT_DISCONNECTED)
    sub.subscribe(f"{BTC}|tick")
    relay.barrier(sub)
    relay.keys.revoke(key.name)
    monitor.recv_multipart()
    check_stream()
    assert not sub.poll(0)
    with pytest.raises(AccessError, match="revoked"):
        list(subscription)
    with pytest.raises(AccessError, match="revoked"):
        client.triggers.list()
    assert not relay.is_admitted(zmq.SUB, "subscribe", key)
    relay.audited("connection_refused", who=key.name)


@pytest.mark.parametrize(
    ("kind", "port", "role"),
    [(zmq.PUB, "fast_path", "ingest"), (zmq.PUSH, "notification", "job"), (zmq.DEALER, "events", "events")],
)
def test_expiry_also_drops_a_connection_that_never_sent_anything(relay, kind, port, role):
    key = relay.user(roles=[role])
    _, monitor = relay.monitored(kind, port, key, zmq.EVENT_DISCONNECTED)
    relay.audited("connected", who=key.name)
    assert not monitor.poll(0)
    relay.keys.update(key.user, keys={"laptop": {"public": key.public, "expires": "2020-01-01T00:00:00Z"}})
    monitor.recv_multipart()
    assert not relay.is_admitted(kind, port, key)
    relay.audited("connection_refused", who=key.name)


def test_a_narrower_ticker_list_applies_to_subscriptions_in_force(relay):
    key = relay.user()
    sub, _ = relay.subscribe(key, f"{BTC}|tick")
    relay.keys.update(key.user, tickers=["*.KRAKEN"])
    assert decode(sub.recv_multipart()[1:], Channel.MARKET_DATA).message.error_code == "DENIED"
    relay.stream()()
    assert not relay.barrier(sub)


def test_a_removed_user_loses_their_triggers(relay):
    key, admin = relay.user(), relay.client(relay.user(roles=["admin", "triggers"]))
    trigger = relay.client(key).triggers.register(when(ETH).crosses("1").build(), listen=False)

    def is_listed():
        return trigger.trigger_id in [one.trigger_id for one in admin.triggers.list()]

    assert is_listed()
    relay.keys.revoke(key.user)
    wait_until(lambda: not is_listed(), what="the cancellation")
