"""Market messages as SBE records of the relay's broadcast (proto/spec/0018), written where a client demands them so.

Each topic carries its own ticker definition, because a reader sees only the records of its own topics.
"""

from __future__ import annotations

from relay.protocol.envelope import EnvelopeError
from relay.protocol.market_symbols import SbeMarketEncoder

__all__ = ["DEFINITION_EVERY", "SbeRecords"]

DEFINITION_EVERY = 1_000
"""A topic's definition is repeated after this many records, for a reader that was lapped before it read it."""


class SbeRecords:
    """Topics that are demanded in SBE, and their records. Needs the accelerator.

    Args:
        epoch: of the relay's start, under which tickers are numbered.

    Attributes:
        unencodable: how many messages had no form in SBE; their readers miss the stamps and ask for a replay.
    """

    def __init__(self, epoch: int) -> None:
        self._encoder = SbeMarketEncoder(epoch)
        self._due: dict[bytes, int] = {}
        self.unencodable = 0

    def __contains__(self, topic: object) -> bool:
        return topic in self._due

    def __len__(self) -> int:
        return len(self._due)

    def begin(self, topic: bytes) -> list[bytes]:
        """Record a demand; return the records that announce the ticker's number to a new reader."""
        known = self._definition(topic)
        # A ticker gets its number with its first message, so merely requesting tickers uses up no numbers.
        self._due[topic] = DEFINITION_EVERY if known else 1
        return known

    def end(self, topic: bytes) -> None:
        """Nobody demands a topic any more."""
        self._due.pop(topic, None)

    def of(self, topic: bytes, body: bytes) -> list[bytes]:
        """Return the records of a message on a demanded topic."""
        try:
            records = [*self._encoder.encode(body)]
        except (KeyError, EnvelopeError):
            self.unencodable += 1
            return []
        self._due[topic] -= 1
        if self._due[topic] > 0:
            return records
        self._due[topic] = DEFINITION_EVERY
        return [*(known for known in self._definition(topic) if known not in records), *records]

    def _definition(self, topic: bytes) -> list[bytes]:
        known = self._encoder.known(topic.partition(b"|")[0].decode(errors="replace"))
        return [] if known is None else [known]
