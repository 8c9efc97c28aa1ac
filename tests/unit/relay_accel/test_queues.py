"""Rings used as queues: blocking calls, iteration, peeking, dead peers, counters and typed channels."""

from __future__ import annotations

import asyncio
import ctypes
import pickle
import queue
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tests.support.accelerator import accelerator

accel = accelerator()
MESSAGES = [b"%d" % number * (number % 9) for number in range(3000)]


@pytest.fixture
def folder(tmp_path):
    return str(tmp_path / "segments")


@pytest.fixture(params=["Ring", "Channel", "MpscRing"])
def ring(request, folder):
    with getattr(accel, request.param).create("ring", 4096, directory=folder) as created:
        yield created


def killed_after(ring, statements):
    code = f"import os, pickle, sys; ring = pickle.load(sys.stdin.buffer); {statements}; os.kill(os.getpid(), 9)"
    done = subprocess.run([sys.executable, "-c", code], input=pickle.dumps(ring), check=False)
    assert done.returncode == -signal.SIGKILL


def fill(producer):
    while (outcome := producer.offer(b"")) == accel.Outcome.ACCEPTED:
        pass
    return outcome


def put_all(ring):
    with ring.producer() as producer:
        for message in MESSAGES:
            producer.put(message, timeout=60)


async def collect(consumer):
    return [message async for message in consumer]


@pytest.mark.parametrize("read", [list, lambda consumer: asyncio.run(collect(consumer))])
@pytest.mark.parametrize("is_named", [True, False])
def test_iteration_yields_everything_and_ends_when_the_producer_closes(read, is_named, folder):
    ring = accel.Ring.create("ring", 4096, directory=folder) if is_named else accel.Ring.heap(4096)
    with ThreadPoolExecutor() as pool, ring.consumer() as consumer:
        pool.submit(put_all, ring)
        assert read(consumer) == MESSAGES


@pytest.mark.parametrize("is_named", [True, False])
def test_an_async_iterator_goes_on_after_a_timeout(is_named, folder):
    async def read(messages):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(messages), 0.001)
        producer.put(b"later")
        return await anext(messages)

    ring = accel.Ring.create("ring", 4096, directory=folder) if is_named else accel.Ring.heap(4096)
    with ring.producer() as producer, ring.consumer() as consumer:
        assert asyncio.run(read(aiter(consumer))) == b"later"


def test_a_codecs_eof_error_is_not_the_end_of_an_async_iterator(ring):
    async def read(messages):
        with pytest.raises(EOFError):
            await anext(messages)
        return await anext(messages)

    with ring.producer() as producer, ring.consumer() as consumer:
        producer.put(b"")
        producer.put(pickle.dumps("whole"))
        messages = aiter(accel.Subscriber(consumer, SimpleNamespace(decode=pickle.loads)))
        assert asyncio.run(read(messages)) == "whole"


def test_peeking_and_releasing_reads_everything_across_wraps(ring):
    found = []
    with ThreadPoolExecutor() as pool, ring.consumer() as consumer:
        pool.submit(put_all, ring)
        while len(found) < len(MESSAGES) and consumer.wait(60):
            found += consumer.peek_batch(50).payloads()
            consumer.release()
        assert (found, consumer.backlog) == (MESSAGES, 0)
        with pytest.raises(ValueError, match="at most the 0 peeked"):
            consumer.release(1)


def test_what_a_killed_consumer_had_not_released_is_delivered_again(ring):
    ring.producer().offer_batch([b"a", b"b", b"c"])
    killed_after(ring, "end = ring.consumer(); end.peek_batch(); end.release(1)")
    assert ring.consumer().poll_batch().payloads() == [b"b", b"c"]


def test_timeouts_raise_as_in_the_standard_library(ring):
    producer, consumer = ring.producer(), ring.consumer()
    assert (producer.empty(), producer.full()) == (True, False)
    with pytest.raises(queue.Empty):
        consumer.get(timeout=0.01)
    fill(producer)
    assert (consumer.empty(), producer.full()) == (False, True)
    with pytest.raises(queue.Full):
        producer.put(b"", timeout=0.01)


def test_ready_keeps_waiting_on_a_quiet_ring(ring, monkeypatch):
    monkeypatch.setattr(accel.aio, "_SLEEP_S_MAX", 0.001)
    assert asyncio.run(accel.ready(ring.consumer(), timeout=0.05)) is False


def test_a_payload_that_can_never_fit_is_not_waited_for(ring):
    producer = ring.producer()
    assert producer.wait_for_room(producer.payload_length_max)
    assert not producer.wait_for_room(producer.payload_length_max + 1)
    with pytest.raises(ValueError, match="expected at most"):
        producer.put(bytes(4096))
    with pytest.raises(OverflowError, match="type_id: expected 1 to 2147483647, got 2147483648"):
        producer.offer(b"", type_id=2**31)


def test_a_full_ring_with_a_killed_consumer_is_closed_until_another_comes(ring):
    killed_after(ring, "end = ring.consumer()")
    producer = ring.producer()
    assert fill(producer) == accel.Outcome.CLOSED
    assert not producer.wait_for_room(8)
    with pytest.raises(BrokenPipeError):
        producer.put(b"")
    with ring.consumer():
        assert producer.offer(b"") == accel.Outcome.BACK_PRESSURED


def test_a_killed_producer_is_an_error_after_its_last_message(folder):
    ring = accel.Ring.create("ring", 4096, directory=folder)
    killed_after(ring, "end = ring.producer(); end.put(b'last')")
    consumer = ring.consumer()
    assert next(consumer) == b"last"
    with pytest.raises(ConnectionResetError):
        next(consumer)


@pytest.mark.parametrize("wait", [lambda end: end.wait(30), lambda end: asyncio.run(accel.ready(end, timeout=30))])
def test_waiting_gets_past_the_claim_of_a_killed_producer(wait, folder):
    ring = accel.MpscRing.create("ring", 4096, directory=folder)
    producer, consumer = ring.producer(), ring.consumer()
    killed_after(ring, "claim = ring.producer().claim(8)")
    producer.put(b"after")
    assert wait(consumer)
    assert consumer.peek_batch().payloads() == consumer.poll_batch().payloads() == [b"after"]


def test_only_the_creator_unlinks(folder):
    with accel.Ring.create("ring", 4096, directory=folder):
        with accel.Ring.open("ring", directory=folder):
            pass
        assert accel.segment_names(directory=folder) == ["ring"]
    assert accel.segment_names(directory=folder) == []


def test_a_fixed_ring_knows_its_size():
    ring = accel.FixedRing.heap(8, 2)
    ends = ring.producer(), ring.consumer()
    for size in range(3):
        assert {(end.size(), end.empty(), end.full()) for end in ends} == {(size, size == 0, size == 2)}
        ends[0].push(bytes(8))


def test_errors_say_what_the_file_is(folder, tmp_path):
    accel.Ring.create("ticks", 4096, directory=folder)
    for kind in (accel.Channel, accel.Broadcast):
        with pytest.raises(accel.SegmentError, match="found a Ring"):
            kind.open("ticks", directory=folder)
    file = tmp_path / "segments" / "ticks"
    for length, text in [(100, "truncated to 100 bytes"), (0, "segment ticks: .* found 0 bytes")]:
        file.write_bytes(file.read_bytes()[:length])
        with pytest.raises(accel.AccelError, match=text):
            accel.Ring.open("ticks", directory=folder)


def test_a_transport_counts_and_keeps_unread_messages(folder):
    with accel.Transport(directory=folder, term_length=4096) as first:
        publisher = first.publisher("orders")
        assert sum(iter(lambda: publisher.try_offer(bytes(120)), False)) == 64
    with accel.Transport(directory=folder, counters=first.counters) as second:
        assert list(second.subscriber("orders")) == [bytes(120)] * 64
    assert accel.segment_names(directory=folder) == []
    assert " ".join(first.counters.report().split()) == (
        "IPC ipc.messages.published 64 ipc.messages.received 64 "
        "ipc.bytes.published 7680 ipc.bytes.received 7680 ipc.back_pressured 1"
    )


def test_an_undecodable_message_takes_no_other_with_it(ring):
    codec, tick = accel.records.TICK_MESSAGES, accel.records.TickMessage(1, 2, 3, 4, accel.records.BookSide.BID)
    publisher, subscriber = accel.Publisher(ring.producer(), codec), accel.Subscriber(ring.consumer(), codec)
    assert [publisher.offer(tick), publisher.offer_raw(b"short"), publisher.offer(tick)] == [0, 0, 0]
    assert subscriber.poll() == [tick]
    with pytest.raises(accel.AccelError):
        subscriber.poll()
    assert subscriber.get() == tick


@pytest.mark.parametrize("alignment", [1, 64, 1 << 21])
def test_a_buffer_is_aligned(alignment):
    buffer = accel.aligned_buffer(100, alignment)
    assert (bytes(buffer), ctypes.addressof(ctypes.c_char.from_buffer(buffer)) % alignment) == (bytes(100), 0)


@pytest.mark.parametrize("wait", [True, False])
def test_a_mapped_file_grows_and_is_never_truncated(wait, tmp_path):
    for length, text in [(8, b"abcd"), (2, b"xy"), (None, b"z")]:
        with accel.MappedFile(tmp_path / "file", length) as file:
            file.data[: len(text)] = text
            file.sync(wait=wait)
    assert (tmp_path / "file").read_bytes() == b"zycd\0\0\0\0"
