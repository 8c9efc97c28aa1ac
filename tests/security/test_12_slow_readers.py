"""Subscribers that do not read cost the others nothing."""

import zmq

from tests.support.processes import wait_until
from tests.support.servers.keyed_relay import BTC


def test_100_sleepers_beside_a_stream(relay):
    key, check_stream = relay.user(limits={"connections": 100}), relay.stream()
    sleepers = [relay.socket(zmq.SUB, "subscribe", key, rcvhwm=1, rcvbuf=4096) for _ in range(100)]
    for sleeper in sleepers:
        sleeper.subscribe(f"{BTC}|tick")
    wait_until(lambda: check_stream(1) or all(one.poll(0) for one in sleepers), what="all subscriptions")
    before = relay.memory()
    for _ in range(30):
        check_stream(500, padding="x" * 1_000)
    assert relay.memory() - before < 100 * 3 * 2**20
