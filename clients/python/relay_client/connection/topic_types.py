"""Which message a live topic carries, and how it is parsed."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from google.protobuf.message import DecodeError

from relay.model.kinds.registry import KINDS
from relay.protocol.registry import Channel, MessageType, channel_types
from relay.protocol.topics import feed_type_id

__all__ = ["DECODE_ERRORS", "PARSERS", "topic_type_id"]

PARSERS: dict[int, Callable[[bytes], Any]] = {
    type_id: message.FromString for type_id, message in channel_types(Channel.MARKET_DATA).items()
}
_TYPE_OF: dict[bytes, int] = {
    **{name.encode(): kind.type_id for name, kind in KINDS.items()},
    b"ohlc": MessageType.OHLC,
    b"market": MessageType.MARKET,
    b"heartbeat": MessageType.HEARTBEAT,
    b"state": MessageType.HEARTBEAT,
    b"CEP": MessageType.CEP_TRIGGER_EVENT,
    b"ticker24h": MessageType.TICKER_24H,
}
DECODE_ERRORS = (DecodeError, ValueError, ArithmeticError, LookupError)
"""The exceptions raised by undecodable bytes or invalid values, such as an unknown state."""


def topic_type_id(topic: bytes) -> int:
    """Return the type id of a topic's messages."""
    suffix = topic.rpartition(b"|")[2]
    return feed_type_id(suffix) or _TYPE_OF[suffix.partition(b":")[0]]
