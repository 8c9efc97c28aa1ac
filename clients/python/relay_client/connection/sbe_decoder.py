"""Records of the relay's broadcast in SBE, for a client that asked for them (proto/spec/0018).

Needs the accelerator.
"""

from __future__ import annotations

from collections.abc import Callable

from google.protobuf.message import Message

from relay.protocol.market_symbols import SbeMarketDecoder, SbeOutcome
from relay.protocol.registry import type_id_of

__all__ = ["SbeReader"]

_COUNTER_NAMES = {
    SbeOutcome.UNDEFINED_SYMBOL: "sbe.undefined_symbol",
    SbeOutcome.REFUSED_DEFINITION: "sbe.refused_definition",
    SbeOutcome.UNDECODABLE: "rejected.undecodable",
}


class SbeReader:
    """Decodes the messages of one broadcast, and tracks its ticker definitions.

    Args:
        count: called with a counter's name for each dropped record.
    """

    def __init__(self, count: Callable[[str], None]) -> None:
        self._count = count
        self._decoder = SbeMarketDecoder()

    def read(self, body: bytes, type_id: int) -> Message | None:
        """Decode a record from its version byte on. Return None for a definition or a dropped record."""
        found = self._decoder.decode(body)
        if isinstance(found, SbeOutcome):
            if found in _COUNTER_NAMES:
                self._count(_COUNTER_NAMES[found])
            return None
        if type_id_of(found) != type_id:
            self._count("rejected.wrong_type")
            return None
        return found

    @staticmethod
    def key(topic: bytes, message: Message) -> bytes:
        """Return a key that is equal for equal messages, whatever their transport and encoding."""
        message.DiscardUnknownFields()
        return topic + b"\0" + message.SerializeToString(deterministic=True)
