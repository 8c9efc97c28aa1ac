"""Scheduling and flow control of the reader."""

import pytest

from relay.errors import RetryableError
from relay.protocol.v1.read_pb2 import ReadMore, ReadPart, ReadRequest
from relay.reader.reads import SILENCE_NS, WINDOW, Read, ReadQueue


def queued(users):
    queue = ReadQueue(buffer_bytes_max=20)
    for n, user in enumerate(users):
        queue.add(Read(b"peer", user, ReadRequest(read_id=n), 0, user_pages_max=2))
    return queue


def test_users_take_turns_within_their_limits():
    assert [read.user for read in iter(queued("aaab").start_next, None)] == list("aba")
    with pytest.raises(RetryableError, match="64 of 64"):
        queued("a" * 65)


def test_parts_need_credit_and_a_silent_client_frees_its_memory():
    queue = queued("ab")
    queue.finish(queue.start_next(), ReadPart(parts=20), [memoryview(b"x")] * 20, 0)
    assert len(list(queue.sendable_parts(0))) == WINDOW
    for received, indexes in ((19, []), (2, [WINDOW, WINDOW + 1])):
        queue.grant_credit(b"peer", "a", ReadMore(received=received), 0)
        assert [header.index for _, header, _ in queue.sendable_parts(0)] == indexes
    with pytest.raises(RetryableError):
        queue.grant_credit(b"peer", "b", ReadMore(received=3), 0)
    assert queue.start_next() is None
    queue.grant_credit(b"peer", "b", ReadMore(read_id=1), SILENCE_NS)
    assert list(queue.sendable_parts(SILENCE_NS + 1)) == []
    assert queue.start_next().user == "b"
