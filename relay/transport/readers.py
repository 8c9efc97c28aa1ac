"""The topics that a gateway subscribes to at its publishers, and a digest with which both sides compare them."""

from __future__ import annotations

from collections import Counter
from hashlib import blake2b

__all__ = ["SubscriptionSet"]


class SubscriptionSet:
    """A set of subscriptions, each of which is a prefix.

    Attributes:
        digest: equal for equal sets, and 0 for the empty one.
    """

    def __init__(self) -> None:
        self._by_ticker: dict[bytes, set[bytes]] = {}
        self._ticker_prefixes: set[bytes] = set()
        self._ticker_prefix_lengths: Counter[int] = Counter()
        self.digest = 0

    def __contains__(self, prefix: bytes) -> bool:
        return prefix in self._ticker_prefixes or prefix in self._by_ticker.get(prefix.partition(b"|")[0], ())

    def switch(self, prefix: bytes, *, is_on: bool) -> None:
        """Add or remove a subscription."""
        if is_on == (prefix in self):
            return
        self.digest ^= int.from_bytes(blake2b(prefix, digest_size=7).digest())
        ticker, bar, _ = prefix.partition(b"|")
        group = self._by_ticker.setdefault(ticker, set()) if bar else self._ticker_prefixes
        group ^= {prefix}
        if not bar:
            self._ticker_prefix_lengths += Counter({len(prefix): 1 if is_on else -1})
        elif not group:
            del self._by_ticker[ticker]

    def reads(self, topic: bytes) -> bool:
        """Return whether a topic begins with a subscription."""
        ticker = topic.partition(b"|")[0]
        if any(map(topic.startswith, self._by_ticker.get(ticker, ()))):
            return True
        return any(ticker[:length] in self._ticker_prefixes for length in self._ticker_prefix_lengths)
