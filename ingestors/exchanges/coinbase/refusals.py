"""Finds the products that Coinbase refuses when its error names none."""

from __future__ import annotations

from ingestors.engine.values import Listing, ListingStatus
from ingestors.feeds.engine.values import FeedEvent, Refused, RequestRejected
from relay.protocol.codes import ErrorCode

__all__ = ["RefusedProductFinder"]

_ROUNDS = 2
"""How often a product is retried alone before it is dropped. One error may belong to an earlier request."""


class RefusedProductFinder:
    """Finds which products made Coinbase refuse a subscription, by retrying each in a separate request.

    A product that is still unconfirmed once all requests are answered is taken as refused.

    Args:
        pending: the protocol's unconfirmed products by id; refused ones are removed from it.
    """

    def __init__(self, pending: dict[str, Listing]) -> None:
        self._pending = pending
        self._due: list[str] = []
        self._asked: list[str] = []
        self._errors = self._rounds = 0
        self._has_confirmed = False
        self._text = ""

    def take_due(self) -> list[Listing]:
        """Return the products to subscribe now, each in a request of its own."""
        due = [name for name in self._due if name in self._pending]
        self._due = []
        if due:
            self._asked = due
            self._errors = 0
        return [self._pending[name] for name in due]

    def reset(self) -> None:
        """Abandon the current round of retries, because all pending products will be subscribed again."""
        self._due = []
        self._asked = []
        self._rounds = 0

    def on_confirmed(self) -> list[FeedEvent]:
        """Handle the confirmation of a product, which has been removed from ``pending``."""
        self._has_confirmed = True
        return self._finish_round()

    def on_error(self, text: str) -> list[FeedEvent]:
        """Handle an error that names neither a product nor the message rate."""
        self._text = text
        if self._unconfirmed_products():
            self._errors += 1
            return self._finish_round()
        if not self._pending or (len(self._pending) == 1 and not self._caused_error(list(self._pending))):
            return [RequestRejected(text)]
        self._due = list(self._pending)
        self._asked = []
        self._rounds = 1
        return []

    def _unconfirmed_products(self) -> list[str]:
        return [name for name in self._asked if name in self._pending]

    def _caused_error(self, names: list[str]) -> bool:
        """Return whether an error can be blamed on these products rather than on a failure of the exchange.

        It can if some subscription has been confirmed, or if none of these products is active.
        """
        return self._has_confirmed or all(self._pending[name].status is not ListingStatus.ACTIVE for name in names)

    def _finish_round(self) -> list[FeedEvent]:
        left = self._unconfirmed_products()
        if not left or self._errors < len(left):
            return []
        self._asked = []
        if not self._caused_error(left):
            return [RequestRejected(self._text)]
        if self._rounds < _ROUNDS:
            self._due = left
            self._rounds = self._rounds + 1
            return []
        # Not UNKNOWN_SYMBOL: the exchange lists the product and gave no reason, so the feed is tried again later.
        return [Refused(str(self._pending.pop(name).ticker), ErrorCode.EXCHANGE_ERROR, self._text) for name in left]
