"""The manager's ports admit only the parts that need them."""

import pytest
import zmq

from relay.access.admin import PARTS
from relay.protocol.envelope import decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1 import work_pb2
from tests.support.servers.keyed_relay import submission


@pytest.mark.parametrize(
    ("kind", "port", "admitted"),
    [
        (zmq.SUB, "manager_publish", {"gateway"}),
        (zmq.DEALER, "manager_request", {"gateway", "job"}),
        (zmq.PUSH, "notification", {"job"}),
    ],
)
def test_who_is_admitted(relay, kind, port, admitted):
    keys = {name: relay.keys.part(name) for name in PARTS} | {"nobody": None, "client": relay.user()}
    assert {name for name, key in keys.items() if relay.is_admitted(kind, port, key)} == admitted


def test_a_job_cannot_submit_past_the_gateway(relay):
    key = relay.keys.part("job")
    job = relay.socket(zmq.DEALER, "manager_request", key)
    job.send_multipart(encode(submission(key)))
    job.send_multipart(encode(work_pb2.LeaderQuery()))
    assert decode(job.recv_multipart(), Channel.MANAGER_REPLY).message.is_leader
