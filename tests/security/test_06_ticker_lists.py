"""A user gets only the tickers and the kinds of request that were granted."""

import socket
from contextlib import closing

import pytest

from relay.access.owners import new_id
from relay.errors import AccessError
from relay.protocol.v1 import request_pb2, trigger_pb2
from relay_client import when
from tests.support.accelerator import accelerator
from tests.support.processes import free_port, wait_until
from tests.support.servers.keyed_relay import BTC, ETH, START_NS, KeyedRelay, submission, tick


def test_no_form_of_subscription_reaches_a_foreign_ticker(relay):
    foreign = {f"{BTC}|tick", f"@{BTC}|tick", f"@@{BTC}|tick", f"{BTC}|", BTC, "B", ETH, "BINANCE|ticker24h"}
    sub, refused = relay.subscribe(relay.user(tickers=["*.KRAKEN"]), *foreign, f"{ETH}|tick", "KRAKEN|ticker24h")
    assert set(refused) == foreign
    relay.stream()()
    relay.publisher(ETH).send_multipart(tick(ETH))
    assert sub.recv_multipart() == tick(ETH)


def test_no_request_reaches_a_foreign_ticker(relay):
    key = relay.user(tickers=["*.KRAKEN"])
    for request in (
        submission(key, BTC),
        submission(key, "BINANCE:BTC/USDT"),
        request_pb2.ReplayRequest(topic=f"{BTC}|tick", start=START_NS),
        request_pb2.StatsQuery(exchange="BINANCE"),
        trigger_pb2.CEPTriggerRequest(trigger_id=new_id(key.mark), pattern=when(BTC).crosses("1").build()),
    ):
        assert "outside the ticker list" in relay.ask(key, request).error_message
    assert not relay.ask(key, submission(key, ETH)).error_code


def test_the_sdk_raises_for_a_refused_subscription_and_keeps_the_others(relay):
    client = relay.client(relay.user(tickers=["*.KRAKEN"]))
    allowed, refused = client.subscribe(ETH), []
    for _ in range(2):
        refused.append(client.subscribe(BTC))
        with pytest.raises(AccessError, match="outside the ticker list"):
            list(refused[-1])
    relay.publisher(ETH).send_multipart(tick(ETH))
    assert next(iter(allowed)).ticker == ETH


def test_each_role_is_demanded(relay):
    key = relay.user(roles=["events"])
    answers = {
        "submit": relay.ask(key, submission(key)),
        "read": relay.ask(key, request_pb2.ReplayRequest(topic=f"{BTC}|tick", start=START_NS)),
        "triggers": relay.ask(key, trigger_pb2.CEPTriggerRequest(action="LIST")),
        "subscribe": relay.subscribe(key, f"{BTC}|tick")[1][f"{BTC}|tick"],
    }
    for role, answer in answers.items():
        assert f"relay keys allow {key.user} {role}" in answer.error_message


def test_multicast_carries_only_the_named_topics_and_the_rest_stays_on_tcp(tmp_path):
    accelerator()
    group, port, heard = "239.255.77.1", free_port(), b""
    settings = {"udp_group": f"{group}:{port}", "udp_topics": "BTC/*", "client_broadcast": False}
    with closing(KeyedRelay(tmp_path, **settings)) as relay, socket.socket(type=socket.SOCK_DGRAM) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.settimeout(60)
        listener.bind((group, port))
        listener.setsockopt(
            socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group) + socket.inet_aton("127.0.0.1")
        )
        relay.wait_ready()
        relay.subscribe(relay.user(), f"@{ETH}|tick")
        ticks = relay.client(relay.user(), "auto").subscribe([ETH, BTC])
        wait_until(lambda: ticks.transport == "udp", what="multicast")
        pub = relay.publisher(ETH, BTC)
        for ticker in (ETH, BTC):
            pub.send_multipart(tick(ticker))
            assert ticks.next(timeout=60).ticker == ticker
        while tick(BTC)[0] not in heard:
            heard += listener.recv(65_536)
        assert ETH.encode() not in heard


def test_without_named_topics_udp_is_off(relay):
    offered = relay.ask(relay.user(), request_pb2.Probe(nonce=new_id(""))).transports
    assert not [one for one in offered if one.kind == one.UDP]
    assert "udp_off" in relay.gateway.log.read_text()
