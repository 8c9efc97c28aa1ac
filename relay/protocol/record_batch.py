"""Record batches: log records that hold consecutive messages of one ticker and type (proto/spec/0032).

::

    0x04 | type id | (length: u32, little-endian | protobuf) …
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from google.protobuf.message import Message

from relay.protocol.codes import RejectReason
from relay.protocol.envelope import EnvelopeError, decode_body
from relay.protocol.registry import Channel

__all__ = ["RECORD_BATCH_PREFIX", "batch_bodies", "batch_head", "batch_messages", "encode_record_batch", "framed"]

RECORD_BATCH_PREFIX = b"\x04"


def batch_head(type_id: int) -> bytes:
    """Return the two header bytes of a batch with messages of this type."""
    return RECORD_BATCH_PREFIX + bytes([type_id])


def framed(body: bytes) -> bytes:
    """Return a serialized message with the length prefix that it has in a batch."""
    return len(body).to_bytes(4, "little") + body


def encode_record_batch(type_id: int, bodies: Sequence[bytes]) -> bytes:
    """Return the log record of serialized messages."""
    return b"".join([batch_head(type_id), *map(framed, bodies)])


def batch_bodies(value: bytes) -> Iterator[bytes]:
    """Yield the serialized messages of a record batch.

    Raises:
        EnvelopeError: a message is truncated.
    """
    end = 2
    while True:
        start = end + 4
        end = start + int.from_bytes(value[end:start], "little")
        if end > len(value):
            raise EnvelopeError(RejectReason.UNDECODABLE, f"expected a batch of {end} bytes, got {len(value)}")
        yield value[start:end]
        if end == len(value):
            return


def batch_messages(value: bytes) -> Iterator[Message]:
    """Yield the messages of a record batch.

    Raises:
        EnvelopeError: a message is truncated or cannot be decoded.
    """
    for body in batch_bodies(value):
        yield decode_body(value[1:2] + body, Channel.EVENT_LOG)[1]
