"""Tells a mute channel of quotes or books from a quiet market, by the best prices that others show (decision 0076).

::

    silent ──(a witness agrees)──► proved quiet
       └────(a witness differs)──► suspected ──(the connection has passed that moment without a message)──► mute

Times are monotonic.
"""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from relay.protocol.backoff import backoff_ns
from relay.protocol.periods import NANOSECONDS

__all__ = ["BOOK_RULES", "QUOTE_RULES", "Best", "ChannelWatch", "Sighting", "WatchRules"]

_DECIMALS = 18
_SETTLE_NS = 2 * NANOSECONDS
"""A witness may still show an older state for this long after the channel's last message."""
_FIRST_POLL_NS = NANOSECONDS
"""A subscription's first state is asked for after this."""
_UNPROVED_NS = 30 * NANOSECONDS
"""Twice the usual time between two polls."""
_AGAIN_NS = 5 * NANOSECONDS
_AGAIN_MAX_NS = 300 * NANOSECONDS


class Best(NamedTuple):
    """The best levels, in units of 10^-18. An empty side is 0."""

    bid_price: int
    ask_price: int
    bid_amount: int
    ask_amount: int

    @classmethod
    def of(cls, levels: tuple[int, int, int, int], decimals: tuple[int, int]) -> Best:
        """Convert a bid's price and amount and an ask's, and the decimals of prices and amounts."""
        bid_price, bid_amount, ask_price, ask_amount = levels
        price = 10 ** (_DECIMALS - decimals[0])
        amount = 10 ** (_DECIMALS - decimals[1])
        prices = bid_price * price if bid_amount else 0, ask_price * price if ask_amount else 0
        return cls(*prices, bid_amount * amount, ask_amount * amount)


class WatchRules(NamedTuple):
    """The times of one kind.

    Attributes:
        silence_ns: the exchange is asked after so long without a message.
        poll_ns: and again after this.
        patience_ns: how long the channel may take to send a change that a witness has shown.
    """

    silence_ns: int
    poll_ns: int
    patience_ns: int


QUOTE_RULES = WatchRules(3 * NANOSECONDS, 10 * NANOSECONDS, 2 * NANOSECONDS)
BOOK_RULES = WatchRules(10 * NANOSECONDS, 20 * NANOSECONDS, 12 * NANOSECONDS)
"""Hyperliquid sends a book only every five seconds, and a false alarm costs a snapshot."""


class Sighting(Enum):
    """What follows from a witness."""

    NOTHING = "nothing"
    PRESENT_STATE = "present state"
    """The subscription has sent nothing yet, and a run may begin with what the witness shows."""


class ChannelWatch:
    """The evidence for one subscription.

    Args:
        has_amounts: the channel and its witnesses follow the amounts too. Otherwise only prices are compared.

    Attributes:
        heard_ns: no message has come since.
        proved_ns: nothing was missed until then.
    """

    def __init__(self, rules: WatchRules, now_ns: int, *, has_amounts: bool = True) -> None:
        self._rules = rules
        self._compared = slice(0, 4 if has_amounts else 2)
        self.heard_ns = now_ns
        self.proved_ns = now_ns
        self._polled_ns = 0
        self._suspected_ns: int | None = None
        self._first_seen: Best | None = None
        self._accusing: Best | None = None
        self._mutes = 0
        self._resubscribed_ns = 0
        self._is_mute = False

    def on_heard(self, since_ns: int, now_ns: int) -> None:
        """A message has come between two times, or the subscription has not begun yet."""
        self.heard_ns = now_ns
        self.proved_ns = max(self.proved_ns, since_ns)
        self._suspected_ns = None
        self._first_seen = None

    def is_settled(self, seen_ns: int) -> bool:
        """Return whether a witness of this time must show what the channel has sent last."""
        return seen_ns - self.heard_ns >= _SETTLE_NS

    def is_unproved(self, now_ns: int) -> bool:
        """Return whether the channel could have been mute for a while, and have recovered, without being noticed."""
        return now_ns - max(self.proved_ns, self.heard_ns) >= _UNPROVED_NS

    def poll_due_ns(self, *, is_waiting: bool) -> int:
        """Return when the exchange is to be asked. ``is_waiting``: the subscription has sent nothing yet."""
        checked_ns = max(self._polled_ns, self.proved_ns)
        if checked_ns > self.heard_ns:
            return checked_ns + self._rules.poll_ns
        return self.heard_ns + (_FIRST_POLL_NS if is_waiting else self._rules.silence_ns)

    def on_polled(self, now_ns: int) -> None:
        """The exchange is being asked."""
        self._polled_ns = now_ns

    def on_witness(self, own: Best | None, shown: Best, seen_ns: int, now_ns: int) -> Sighting:
        """Take the best levels that a witness has shown at ``seen_ns`` or later. ``own`` is None before any message."""
        if own is None:
            return self._while_waiting(shown, seen_ns, now_ns)
        if not self.is_settled(seen_ns) or self._suspected_ns is not None:
            return Sighting.NOTHING
        if self._agree(own, shown):
            self.proved_ns = max(self.proved_ns, seen_ns)
            self._accusing = None
        elif shown != self._accusing:
            # If a new subscription has not ended the difference, the two only disagree, and the time stays unproved.
            self._accusing = shown
            self._suspected_ns = now_ns
        return Sighting.NOTHING

    def on_trade(self, now_ns: int) -> None:
        """The market has traded. That nearly always changes the best amounts, so it counts if nothing better does."""
        if self._compared.stop == len(Best._fields) and self._suspected_ns is None and self._accusing is None:
            self._suspected_ns = now_ns

    @property
    def is_suspected(self) -> bool:
        """Whether a witness has shown a change that the channel has not sent yet."""
        return self._suspected_ns is not None

    def falls_mute(self, passed_ns: int, now_ns: int) -> bool:
        """Return, once, whether the channel has left out a change. Its connection has delivered all up to a time."""
        if self._suspected_ns is None or passed_ns - self._suspected_ns < self._rules.patience_ns:
            return False
        self.on_heard(0, now_ns)
        self._is_mute = True
        if now_ns - self._resubscribed_ns >= 2 * self._pause_ns():
            self._mutes = 0
        return True

    def subscribes_again(self, now_ns: int) -> bool:
        """Return, once, whether a mute channel is to be subscribed again. Remedies that do not last are spaced out."""
        if not self._is_mute or (self._mutes and now_ns - self._resubscribed_ns < self._pause_ns() // 4):
            return False
        self._is_mute = False
        self._mutes += 1
        self._resubscribed_ns = now_ns
        return True

    def _pause_ns(self) -> int:
        return 4 * backoff_ns(_AGAIN_NS, self._mutes, max_ns=_AGAIN_MAX_NS)

    def _while_waiting(self, shown: Best, seen_ns: int, now_ns: int) -> Sighting:
        if seen_ns <= self.heard_ns or self._suspected_ns is not None:
            return Sighting.NOTHING
        first = self._first_seen
        self._first_seen = first or shown
        if first is not None and not self._agree(first, shown):
            self._suspected_ns = now_ns
            return Sighting.NOTHING
        # A channel that was mute a moment ago may still be, so the market must first show that it is quiet.
        was_mute = self._mutes > 0 and now_ns - self._resubscribed_ns < _UNPROVED_NS
        return Sighting.NOTHING if first is None and was_mute else Sighting.PRESENT_STATE

    def _agree(self, one: Best, other: Best) -> bool:
        return one[self._compared] == other[self._compared]
