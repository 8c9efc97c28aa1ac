"""One user cannot use up the exchanges' budget; each refusal names the limit and how to raise it."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import zmq

from relay.access.owners import new_id
from relay.access.policy import RequestRate
from relay.access.table import LOCAL, UserLimits
from relay.errors import AccessError, RetryableError
from relay.protocol.envelope import decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1 import recording_pb2, request_pb2, trigger_pb2, work_pb2
from relay_client import when
from tests.support.processes import wait_until
from tests.support.servers.keyed_relay import BTC, ETH, submission


def test_the_33rd_running_request(relay):
    key, other = relay.user(), relay.user()
    requests = [submission(key) for _ in range(33)]
    answers = [relay.ask(key, request) for request in requests]
    assert [answer.error_code for answer in answers] == [""] * 32 + ["QUOTA"]
    assert f"relay keys limit {key.user} running=64" in answers[-1].error_message
    assert relay.ask(key, requests[0]).status == request_pb2.SubmitResponse.DUPLICATE
    assert not relay.ask(other, submission(other)).error_code
    relay.audited("refused", who=key.user)
    relay.keys.update(key.user, limits={"running": 64})
    relay.settle()
    assert not relay.ask(key, requests[-1]).error_code


def test_the_501st_ticker_over_all_connections(relay):
    key = relay.user()
    first, refused = relay.subscribe(key, *(f"C{n}/USD.NOWHERE|{kind}" for n in range(500) for kind in ("tick", "gap")))
    assert not refused
    [refusal] = relay.subscribe(key, "C0/USD.NOWHERE|tick", f"{BTC}|tick")[1].values()
    assert f"relay keys limit {key.user} live_tickers=1000" in refusal.error_message
    first.close()
    wait_until(lambda: not relay.subscribe(key, f"{BTC}|tick")[1], what="the tickers to be released")


def test_rows_triggers_and_subscriptions(relay):
    key = relay.user(limits={"rows_per_day": 15, "triggers": 2, "live_tickers": 1, "subscriptions": 2})
    assert not relay.ask(key, submission(key)).error_code
    assert "rows_per_day=15; retry in" in relay.ask(key, submission(key)).error_message
    requests = [
        trigger_pb2.CEPTriggerRequest(trigger_id=new_id(key.mark), pattern=when(ticker).crosses("1").build())
        for ticker in (BTC, ETH, BTC, BTC)
    ]
    limits = [re.findall(r"limit (\w+)=", relay.ask(key, request).error_message) for request in requests]
    assert limits == [[], ["live_tickers"], [], ["triggers"]]
    [refusal] = relay.subscribe(key, f"{BTC}|tick", f"{BTC}|gap")[1].values()
    assert "subscriptions=2" in refusal.error_message


def test_over_the_request_rate_the_sdk_waits(relay):
    key = relay.user(limits={"requests_per_second": 10, "request_burst": 1})
    dealer = relay.socket(zmq.DEALER, "request", key)
    for _ in range(50):
        dealer.send_multipart(encode(submission(key, "A/B.NOWHERE")))
    answers = [decode(dealer.recv_multipart(), Channel.CLIENT_REPLY).message for _ in range(50)]
    refusal = next(answer for answer in answers if answer.error_code == "OVERLOADED")
    assert refusal.retry_after_ms == 100
    assert "requests_per_second=20" in refusal.error_message
    client = relay.client(key)
    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(lambda _: client.triggers.list(), range(8))) == [[]] * 8


def test_a_key_that_ignores_refusals_is_suspended(relay):
    key = relay.user()
    dealer, frames = relay.socket(zmq.DEALER, "request", key, sndhwm=0), encode(submission(key, "A/B.NOWHERE"))
    for _ in range(10_000):
        with suppress(zmq.Again):
            dealer.send_multipart(frames, zmq.NOBLOCK)
    relay.audited("suspended", who=key.name)
    with pytest.raises(AccessError, match="suspended"):
        relay.client(key).triggers.list()
    assert sum(entry.get("who") == key.name for entry in relay.keys.folder.audit.entries()) < 20


def test_one_connection_too_many(relay):
    key = relay.user(limits={"connections": 1})
    first = relay.client(key)
    assert first.triggers.list() == []
    with pytest.raises(AccessError, match=f"relay keys limit {key.user} connections="):
        relay.client(key).triggers.list()
    assert first.triggers.list() == []


def test_the_event_port_suspends_such_a_key_too(relay):
    key = relay.user()
    dealer = relay.socket(zmq.DEALER, "events", key, sndhwm=0)
    for _ in range(100_000):
        with suppress(zmq.Again):
            dealer.send(b"", zmq.NOBLOCK)
    relay.audited("suspended", who=key.name, port="events")


def test_a_flood_is_recognized_after_the_burst_and_512_refusals():
    rate, handled = RequestRate(UserLimits()), 0
    while not rate.is_flooding(0):
        handled += 1
        if not rate.refusal(LOCAL, 0):
            rate.charge(LOCAL, 0)
    assert handled == 612
    assert not rate.is_flooding(60 * 10**9)


def test_the_sdk_is_not_suspended_for_a_large_batch(relay):
    key = relay.user(limits={"requests_per_second": 1, "request_burst": 5})
    client, listing = relay.client(key), trigger_pb2.CEPTriggerRequest(action=trigger_pb2.CEPTriggerRequest.LIST)
    assert client.triggers.list() == []
    for call in [client._context.ask(listing, 2) for _ in range(1_500)]:
        with suppress(RetryableError):
            call.future.result()
    assert client.triggers.list() == []


def offer_slots(relay, exchange, count):
    """Return an ingestor's socket that has offered so many live slots."""
    ingestor = relay.socket(zmq.DEALER, "work", relay.keys.part("ingestor"))
    for slot in range(count):
        offer = work_pb2.WorkerReady(
            ingestor_id=exchange.lower(),
            ingestor_epoch=1,
            slot_id=slot,
            offer_sequence=1,
            exchange=exchange,
            slot_type=work_pb2.WorkerReady.REALTIME,
        )
        ingestor.send_multipart(encode(offer))
    return ingestor


def next_feed(ingestor):
    while True:
        message = decode(ingestor.recv_multipart(), Channel.WORK_TO_INGESTOR).message
        if isinstance(message, work_pb2.DataRequest):
            return message.ticker


def reason_down(subscriber, about):
    while True:
        message = decode(subscriber.recv_multipart()[1:], Channel.MARKET_DATA).message
        if about in getattr(message, "reason", ""):
            return message.reason


def test_one_user_among_several_leaves_slots_for_a_colleague(relay):
    greedy, colleague = relay.user(), relay.user()
    ingestor = offer_slots(relay, "SHARED", 8)
    topics = [f"C{n}/USD.SHARED|{kind}" for n in range(10) for kind in ("tick", "heartbeat")]
    subscriber, refused = relay.subscribe(greedy, *topics)
    assert not refused
    assert len({next_feed(ingestor) for _ in range(6)}) == 6
    assert "the 2 that are free are kept" in reason_down(subscriber, f"{greedy.user} has 6 of the 8 slots")
    relay.subscribe(colleague, "OWN/USD.SHARED|tick")
    assert next_feed(ingestor) == "OWN/USD.SHARED"


def test_the_limit_of_feeds_counts_each_kind_over_subscriptions_and_recordings(relay):
    key = relay.user(limits={"feeds": 2})
    ingestor = offer_slots(relay, "COUNTED", 8)
    first, _ = relay.subscribe(key, "A/USD.COUNTED|tick", "A/USD.COUNTED|ohlc:60", "A/USD.COUNTED|quote")
    assert [next_feed(ingestor), next_feed(ingestor)] == ["A/USD.COUNTED"] * 2
    recording = recording_pb2.Recording(name="B/USD.COUNTED", kinds=["tick"])
    relay.ask(key, recording_pb2.RecordingRequest(action=recording_pb2.RecordingRequest.ADD, recording=recording))

    def problems():
        [state] = relay.ask(key, recording_pb2.RecordingRequest()).states
        return [one.reason for one in state.problems]

    wait_until(lambda: any(f"relay keys limit {key.user} feeds=4" in one for one in problems()), what="the reason")
    first.close()
    assert next_feed(ingestor) == "B/USD.COUNTED"


def test_no_client_can_subscribe_in_the_name_of_another(relay):
    key, other = relay.user(), relay.user()
    assert relay.subscribe(key, f"HOLDER:{other.mark}:{BTC}")[1]
