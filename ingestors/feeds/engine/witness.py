"""Tells a mute channel of quotes or books from a quiet market, by the best prices that others show (decision 0076).

::

    silent ──(a witness agrees)──► proved quiet
       └────(a witness differs)──► suspected ──(no message follows on the connection)──► mute

REST may lag, so it must differ twice. Trades may be hidden, so a witness that agrees outweighs them. The time of a
suspected channel is unproved meanwhile.

Times are monotonic.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["BOOK_RULES", "QUOTE_RULES", "Best", "ChannelWatch", "Sighting", "WatchRules"]

_DECIMALS = 18
_SETTLE_NS = SECOND_NS
"""Two channels may show a change this much apart."""
_LAG_NS = SECOND_NS
_LAG_MAX_NS = 10 * SECOND_NS
"""How much further REST is presumed to be behind: at first, and at most once it was seen to be."""
_CONFIRM_NS = 3 * SECOND_NS
_TRADING_SECONDS = 5
_TRADING_PAUSE_NS = 5 * SECOND_NS // 2
"""Hidden orders trade without changing the best levels, but seldom in so many seconds close together."""
_TRADING_SECONDS_MAX = 30
"""After so many, a witness that shows no change is taken to be frozen."""
_UNWITNESSED_NS = 10 * SECOND_NS
"""Once a request has failed, a silence of this length is unproved, and a single trade counts."""
_FIRST_POLL_NS = SECOND_NS
"""A subscription's first state is asked for after this."""
_UNPROVED_NS = 30 * SECOND_NS
"""Twice the usual time between two polls."""
_AGAIN_NS = 5 * SECOND_NS
_AGAIN_MAX_NS = 300 * SECOND_NS
_CURED_NS = 20 * SECOND_NS
"""A new subscription that has worked for so long was worth it, and the next one does not wait."""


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


QUOTE_RULES = WatchRules(2 * SECOND_NS, 10 * SECOND_NS, 2 * SECOND_NS)
BOOK_RULES = WatchRules(10 * SECOND_NS, 20 * SECOND_NS, 12 * SECOND_NS)
"""Hyperliquid sends a book only every five seconds, and a false alarm costs a snapshot."""


class Sighting(Enum):
    """What follows from a witness."""

    NOTHING = "nothing"
    PRESENT_STATE = "present state"
    """The subscription has sent nothing yet, and a run may begin with what the witness shows."""


@dataclass(slots=True)
class _Suspicion:
    """A witness has shown a change that the channel has not sent."""

    since_ns: int
    shown: Best | None
    is_confirmed: bool
    is_overdue: bool = False


@dataclass(slots=True)
class _Answer:
    """What REST has shown since a time.

    Attributes:
        is_newer: REST has changed to it from the channel's own state.
        may_be_old: nothing shows that it is newer than the channel's last message, from which it differs.
    """

    shown: Best
    since_ns: int
    is_newer: bool
    may_be_old: bool = False


@dataclass(slots=True)
class _Silence:
    """What is known since the last message."""

    since_ns: int
    suspicion: _Suspicion | None = None
    first_seen: Best | None = None
    trading_seconds: int = 0
    traded_ns: int = 0
    is_unanswered: bool = False
    resumed_ns: int = 0

    def is_quiet(self, now_ns: int) -> bool:
        """Return whether no trades speak against a witness that shows no change, which may be frozen."""
        return self.trading_seconds < _TRADING_SECONDS // 2 or now_ns - self.traded_ns >= _UNWITNESSED_NS


class ChannelWatch:
    """The evidence for one subscription.

    Args:
        has_amounts: the channel and its witnesses follow the amounts too. Otherwise only prices are compared.

    Attributes:
        proved_ns: nothing was missed until then.
        is_mute: it was found mute, and waits to be subscribed again. Its owner resets this if it recovers first.
    """

    def __init__(self, rules: WatchRules, now_ns: int, *, has_amounts: bool = True) -> None:
        self._rules = rules
        self._has_amounts = has_amounts
        self._silence = _Silence(now_ns)
        self._polled_ns = 0
        self._lag_ns = _LAG_NS
        self._accusing: Best | None = None
        self._answer: _Answer | None = None
        self._mutes = 0
        self._resubscribed_ns = 0
        self.proved_ns = now_ns
        self.is_mute = False

    @property
    def is_suspected(self) -> bool:
        """Whether a witness has shown a change that the channel has not sent yet."""
        return self._silence.suspicion is not None

    def on_heard(self, since_ns: int, now_ns: int) -> None:
        """A message has come between two times, or the subscription has not begun yet."""
        self._silence = _Silence(now_ns)
        self.proved_ns = max(self.proved_ns, since_ns)

    def on_resumed(self, paused_ns: int, now_ns: int) -> None:
        """The process was paused since a time. No witness could be asked, and messages may wait in the connection."""
        is_first = self._silence.resumed_ns <= self.proved_ns
        if is_first and not self.is_unproved(paused_ns):
            self._silence.resumed_ns = now_ns

    def is_settled(self, seen_ns: int) -> bool:
        """Return whether a witness of this time must show what the channel has sent last."""
        return seen_ns - self._silence.since_ns >= _SETTLE_NS

    def is_unproved(self, now_ns: int) -> bool:
        """Return whether the channel may have been mute, should a message come now."""
        silence = self._silence
        if silence.suspicion is not None and silence.suspicion.is_overdue:
            return True
        return now_ns >= self.unproved_from_ns

    @property
    def unproved_from_ns(self) -> int:
        """When the silence will have lasted too long without a witness."""
        silence = self._silence
        since_ns = max(self.proved_ns, silence.since_ns, silence.resumed_ns)
        return since_ns + (_UNWITNESSED_NS if silence.is_unanswered else _UNPROVED_NS)

    def poll_due_ns(self, *, is_waiting: bool) -> int:
        """Return when the exchange is to be asked. ``is_waiting``: the subscription has sent nothing yet."""
        silence = self._silence
        if silence.suspicion is not None:
            return max(self._polled_ns, silence.suspicion.since_ns) + _CONFIRM_NS
        checked_ns = max(self._polled_ns, self.proved_ns)
        if checked_ns > silence.since_ns:
            return checked_ns + self._rules.poll_ns
        return silence.since_ns + (_FIRST_POLL_NS if is_waiting else self._rules.silence_ns + self._lag_ns)

    def on_polled(self, now_ns: int) -> None:
        """The exchange is being asked. A request too soon after a message does not put the next one off."""
        if self.is_settled(now_ns - self._lag_ns) or self._silence.first_seen is not None:
            self._polled_ns = now_ns

    def on_unanswered(self, now_ns: int) -> None:
        """The request has failed, or its answer lacks the market."""
        self._polled_ns = now_ns
        self._silence.is_unanswered = True

    def on_answer_late(self) -> None:
        """A request is taking so long that it may as well have failed."""
        self._silence.is_unanswered = True

    def on_answer(
        self, own: Best | None, shown: Best, asked_ns: int, now_ns: int, *, sibling: Best | None = None
    ) -> Sighting:
        """Take the best levels by REST. ``own`` is None before any message; ``sibling`` is the other channel's."""
        self._silence.is_unanswered = False
        if (answer := self._answer) is None or not self._agree(answer.shown, shown):
            is_newer = answer is not None and own is not None and self._agree(answer.shown, own)
            answer = self._answer = _Answer(shown, asked_ns, is_newer)
        if own is None:
            self._polled_ns = asked_ns
            is_refuted = not self._agree(sibling, shown) if sibling is not None else answer.may_be_old
            return Sighting.NOTHING if is_refuted else self._while_waiting(shown, asked_ns, now_ns)
        answer.may_be_old = not self._agree(own, shown) and answer.since_ns < self._silence.since_ns
        seen_ns = asked_ns - self._lag_ns
        # It cannot outweigh what another channel has just proved.
        if seen_ns > self.proved_ns + _SETTLE_NS:
            self._compare(own, shown, seen_ns, now_ns, is_prompt=False)
        return Sighting.NOTHING

    def on_sibling(self, own: Best | None, shown: Best, seen_ns: int, now_ns: int) -> None:
        """Take the best levels that the market's other channel has had at ``seen_ns`` or later."""
        if own is None:
            self._while_waiting(shown, seen_ns, now_ns)
        else:
            self._compare(own, shown, seen_ns, now_ns, is_prompt=True)

    def on_trade(self, now_ns: int, *, has_sibling: bool = False) -> None:
        """The market has traded in the last second, which nearly always changes the best amounts.

        Args:
            has_sibling: the market's other channel shows the same levels, which outweighs a single trade.
        """
        if not self._has_amounts:
            return
        silence = self._silence
        is_recent = now_ns - silence.traded_ns < _TRADING_PAUSE_NS
        silence.trading_seconds = silence.trading_seconds + 1 if is_recent else 1
        silence.traded_ns = now_ns
        is_only_witness = silence.is_unanswered and not has_sibling and now_ns - self.proved_ns >= _UNWITNESSED_NS
        if is_only_witness or silence.trading_seconds >= _TRADING_SECONDS_MAX:
            self._suspect(None, now_ns, is_confirmed=True)
        elif silence.trading_seconds >= _TRADING_SECONDS:
            waited_ns = 0 if silence.suspicion is None else now_ns - silence.suspicion.since_ns
            self._suspect(None, now_ns, is_confirmed=waited_ns >= self._rules.patience_ns + _CONFIRM_NS)

    def falls_mute(self, passed_ns: int, now_ns: int) -> bool:
        """Return, once, whether the channel has left out a change. Its connection has delivered all up to a time."""
        if (suspicion := self._silence.suspicion) is None:
            return False
        suspicion.is_overdue = passed_ns - suspicion.since_ns >= _SETTLE_NS // 2
        if not suspicion.is_confirmed or passed_ns - suspicion.since_ns < self._rules.patience_ns:
            return False
        self._accusing = suspicion.shown
        answer = self._answer
        if answer is not None and answer.shown == suspicion.shown and answer.since_ns <= suspicion.since_ns:
            # REST has shown nothing else since, so it may have frozen before the last message.
            answer.may_be_old |= not answer.is_newer
        self.on_heard(0, now_ns)
        self.is_mute = True
        if self.proved_ns - self._resubscribed_ns >= _CURED_NS:
            self._mutes = 0
        return True

    def subscribes_again(self, now_ns: int) -> bool:
        """Return, once, whether a mute channel is to be subscribed again. Remedies that do not last are spaced out."""
        if not self.is_mute or (self._mutes and now_ns - self._resubscribed_ns < self._pause_ns()):
            return False
        self.is_mute = False
        self._mutes += 1
        self._resubscribed_ns = now_ns
        return True

    def _pause_ns(self) -> int:
        return backoff_ns(_AGAIN_NS, self._mutes, max_ns=_AGAIN_MAX_NS)

    def _compare(self, own: Best, shown: Best, seen_ns: int, now_ns: int, *, is_prompt: bool) -> None:
        silence = self._silence
        suspicion = silence.suspicion
        if not self.is_settled(seen_ns) or (suspicion is not None and suspicion.is_confirmed):
            return
        if not self._agree(own, shown):
            # If a new subscription has not ended the difference, the two only disagree, and the time stays unproved.
            if shown != self._accusing:
                is_repeated = suspicion is not None and now_ns - suspicion.since_ns >= _CONFIRM_NS
                may_be_old = self._answer is not None and self._answer.may_be_old
                self._suspect(shown, now_ns, is_confirmed=is_prompt or (is_repeated and not may_be_old))
            elif not is_prompt:
                silence.is_unanswered = True
            return
        if suspicion is not None and suspicion.shown is not None:
            self._lag_ns = min(max(self._lag_ns, now_ns - silence.since_ns), _LAG_MAX_NS)
        silence.suspicion = None
        self._accusing = None
        if silence.is_quiet(now_ns):
            self.proved_ns = max(self.proved_ns, seen_ns)

    def _suspect(self, shown: Best | None, now_ns: int, *, is_confirmed: bool) -> None:
        suspicion = self._silence.suspicion or _Suspicion(now_ns, shown, is_confirmed)
        suspicion.shown = shown or suspicion.shown
        suspicion.is_confirmed |= is_confirmed
        self._silence.suspicion = suspicion

    def _while_waiting(self, shown: Best, seen_ns: int, now_ns: int) -> Sighting:
        silence = self._silence
        if seen_ns <= silence.since_ns or silence.suspicion is not None:
            return Sighting.NOTHING
        first = silence.first_seen
        silence.first_seen = first or shown
        if first is not None and not self._agree(first, shown):
            self._suspect(None, now_ns, is_confirmed=True)
            return Sighting.NOTHING
        # A channel that was mute a moment ago may still be, so the market must first show that it is quiet.
        was_mute = self._mutes > 0 and now_ns - self._resubscribed_ns < _UNPROVED_NS
        is_quiet = silence.is_quiet(now_ns) and not (first is None and was_mute)
        return Sighting.PRESENT_STATE if is_quiet else Sighting.NOTHING

    def agrees(self, one: Best | None, other: Best | None) -> bool:
        """Return whether two states are known, and equal as far as this channel follows them."""
        return one is not None and other is not None and self._agree(one, other)

    def _agree(self, one: Best, other: Best) -> bool:
        return one == other or (not self._has_amounts and one[:2] == other[:2])
