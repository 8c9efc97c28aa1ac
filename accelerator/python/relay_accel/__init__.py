"""Rings, channels, broadcasts and counters for threads and processes, with a Rust core.

Create each on the heap for threads (``Ring.heap(65536)``), or by name for separate processes
(``Ring.create("ticks", 65536)`` in one, ``Ring.open("ticks")`` in the other). Expected outcomes are returned
(:class:`Outcome`, ``None``, ``Batch.stop``); failures raise :class:`AccelError`, which has a stable ``code``. Misuse
raises ValueError or RuntimeError.

Example::

    ring = relay_accel.Ring.create("ticks", 1 << 20, replace_stale=True)
    with ring.producer() as producer:
        while producer.offer(b"hello", type_id=7) == Outcome.BACK_PRESSURED:  # ACCEPTED is 0: compare, do not negate
            producer.wait_for_room(5, timeout=1.0)
"""

from __future__ import annotations

from relay_accel._native import (
    AccelError,
    AccessError,
    ArgumentError,
    Batch,
    Broadcast,
    BusyError,
    Channel,
    Claim,
    Consumer,
    Counter,
    Counters,
    FixedConsumer,
    FixedProducer,
    FixedRing,
    Forwarder,
    MpscRing,
    Producer,
    Receiver,
    Ring,
    SegmentError,
    StorageError,
    Transmitter,
    __version__,
    default_directory,
    segment_names,
    unlink,
)
from relay_accel.agents import (
    Agent,
    AgentRunner,
    Backoff,
    BusySpin,
    CompositeAgent,
    DutyCycle,
    IdleStrategy,
    NoOp,
    Sleeping,
    Yielding,
)
from relay_accel.aio import SleepingReader, ready
from relay_accel.decimals import Decimal64
from relay_accel.memory import MappedFile, aligned_buffer
from relay_accel.outcome import Outcome
from relay_accel.placement import Pinning, pin_thread
from relay_accel.records import RecordCodec, RecordPublisher, RecordSubscriber
from relay_accel.released import waiting as waiting
from relay_accel.transport import Publisher, Subscriber, Transport

__all__ = [
    "AccelError",
    "AccessError",
    "Agent",
    "AgentRunner",
    "ArgumentError",
    "Backoff",
    "Batch",
    "Broadcast",
    "BusyError",
    "BusySpin",
    "Channel",
    "Claim",
    "CompositeAgent",
    "Consumer",
    "Counter",
    "Counters",
    "Decimal64",
    "DutyCycle",
    "FixedConsumer",
    "FixedProducer",
    "FixedRing",
    "Forwarder",
    "IdleStrategy",
    "MappedFile",
    "MpscRing",
    "NoOp",
    "Outcome",
    "Pinning",
    "Producer",
    "Publisher",
    "Receiver",
    "RecordCodec",
    "RecordPublisher",
    "RecordSubscriber",
    "Ring",
    "SegmentError",
    "Sleeping",
    "SleepingReader",
    "StorageError",
    "Subscriber",
    "Transmitter",
    "Transport",
    "Yielding",
    "__version__",
    "aligned_buffer",
    "default_directory",
    "pin_thread",
    "ready",
    "segment_names",
    "unlink",
]
