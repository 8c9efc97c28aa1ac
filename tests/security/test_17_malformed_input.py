"""Mutated messages crash neither a decoder nor a process."""

import random
from contextlib import suppress

import pytest
import zmq

from relay.access.owners import new_id
from relay.protocol.envelope import VERSION_FRAME, EnvelopeError, decode, encode
from relay.protocol.registry import Channel, channel_types
from relay.protocol.v1 import request_pb2, trigger_pb2
from relay_client import when
from tests.support.seeds import new_seeds
from tests.support.servers.keyed_relay import BTC, submission, tick


def mutations(bodies, count, seed=17):
    chance = random.Random(seed)
    for _ in range(count):
        body = bytearray(chance.choice(bodies))
        at = chance.randrange(len(body))
        body[at : at + chance.getrandbits(2)] = chance.randbytes(chance.getrandbits(2))
        yield [VERSION_FRAME, bytes(body)]


def filled(kind):
    message = kind()
    for field in kind.DESCRIPTOR.fields:
        for value in (BTC, 1):
            with suppress(TypeError, AttributeError, ValueError):
                setattr(message, field.name, value)
    return encode(message)[1]


@pytest.mark.parametrize("channel", Channel)
@pytest.mark.parametrize(
    ("seed", "count"), [(17, 5_000), *(pytest.param(seed, 10**6, marks=pytest.mark.soak) for seed in new_seeds(10))]
)
def test_a_decoder_returns_a_message_or_its_own_error(channel, seed, count):
    decoded = 0
    for frames in mutations([filled(kind) for kind in channel_types(channel).values()], count, seed):
        with suppress(EnvelopeError):
            decoded += bool(decode(frames, channel))
    assert 0 < decoded < count


def test_the_checks_of_a_restricted_user_survive_mutations(relay):
    key = relay.user(tickers=["*.KRAKEN"], limits={"request_burst": 10**6})
    requests = (
        submission(key),
        request_pb2.ReplayRequest(topic=f"{BTC}|tick"),
        request_pb2.ReplayRequest(topic=f"CEP:{new_id(key.mark)}"),
        trigger_pb2.CEPTriggerRequest(trigger_id=new_id(key.mark), pattern=when(BTC).crosses("1").build()),
    )
    dealer = relay.socket(zmq.DEALER, "request", key)
    for frames in mutations([encode(one)[1] for one in requests], 2_000):
        dealer.send_multipart(frames)
        decode(dealer.recv_multipart(), Channel.CLIENT_REPLY)
    sub, _ = relay.subscribe(key)
    for _, topic in mutations([tick()[0], f"CEP:{new_id('')}".encode()], 500):
        sub.subscribe(topic)
    assert {type(one) for one in relay.barrier(sub)} == {request_pb2.Refusal}
