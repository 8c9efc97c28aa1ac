"""A user gets only the tickers and the kinds of request that were granted."""

import pytest

from relay.access.owners import new_id
from relay.errors import AccessError
from relay.protocol.v1 import request_pb2, trigger_pb2
from relay_client import when
from tests.support.keyed_relay import BTC, ETH, START_NS, submission, tick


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
