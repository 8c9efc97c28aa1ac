"""Encodes market messages as SBE records for the gateway's broadcast, if a client asks for SBE (proto/spec/0018).

Each topic carries its own ticker definition, because a reader sees only the records of its own topics.
"""

from __future__ import annotations

from relay.protocol.envelope import EnvelopeError
from relay.protocol.market_symbols import SbeMarketEncoder

__all__ = ["DEFINITION_EVERY", "SbeRecords"]

DEFINITION_EVERY = 1_000
"""A topic's definition is repeated after this many records, for a reader that was lapped before it read it."""


class SbeRecords:
    """Tracks the topics that clients want in SBE, and encodes their messages. Needs the accelerator.

    Args:
        epoch: the gateway's epoch, within which tickers are numbered.

    Attributes:
        unencodable: how many messages had no SBE form; readers detect the loss by the stamps and repair it.
    """

    def __init__(self, epoch: int) -> None:
        self._encoder = SbeMarketEncoder(epoch)
        self._records_until_definition: dict[bytes, int] = {}
        self.unencodable = 0

    def __contains__(self, topic: object) -> bool:
        return topic in self._records_until_definition

    def __len__(self) -> int:
        return len(self._records_until_definition)

    def begin(self, topic: bytes) -> list[bytes]:
        """Start encoding a topic; return the records that announce the ticker's number to a new reader."""
        known = self._symbol_definition_records(topic)
        # A ticker gets its number with its first message, so merely requesting tickers uses up no numbers.
        self._records_until_definition[topic] = DEFINITION_EVERY if known else 1
        return known

    def end(self, topic: bytes) -> None:
        """Stop encoding a topic."""
        self._records_until_definition.pop(topic, None)

    def of(self, topic: bytes, body: bytes) -> list[bytes]:
        """Return a message's SBE record, preceded by its ticker's definition when that is due."""
        try:
            records = [*self._encoder.encode(body)]
        except KeyError, EnvelopeError:
            self.unencodable += 1
            return []
        self._records_until_definition[topic] -= 1
        if self._records_until_definition[topic] > 0:
            return records
        self._records_until_definition[topic] = DEFINITION_EVERY
        return [*(known for known in self._symbol_definition_records(topic) if known not in records), *records]

    def _symbol_definition_records(self, topic: bytes) -> list[bytes]:
        known = self._encoder.known(topic.partition(b"|")[0].decode(errors="replace"))
        return [] if known is None else [known]
