"""The watchdog of one quote or book channel: finds that it is silent while its market moves (decision 0076).

::

    silent ──(a witness agrees)──► quiet
       └────(a witness differs)──► suspected ──(no message follows on the connection)──► mute

REST may lag, so it must differ twice. Hidden orders trade without a quote change, so a witness that agrees outweighs
trades. The watchdog raises no grade: a silence that it has not doubted is only received.

Times are monotonic.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from relay.model.periods import SECOND_NS
from relay.model.scaled import INT64_MAX
from relay.protocol.backoff import backoff_ns

__all__ = ["BOOK_RULES", "QUOTE_RULES", "BestLevels", "MuteChannelDetector", "WatchRules", "WitnessResult"]

_DECIMALS = 18
_FACTORS = tuple(10 ** (_DECIMALS - decimals) for decimals in range(_DECIMALS + 1))
_SETTLE_NS = SECOND_NS
"""Two channels may show a change this much apart."""
_LAG_NS = SECOND_NS
_LAG_MAX_NS = 10 * SECOND_NS
"""The assumed lag of REST behind the stream: the initial value, and the most that is learned."""
_CONFIRM_NS = 3 * SECOND_NS
_TRADING_SECONDS = 5
_TRADING_PAUSE_NS = 5 * SECOND_NS // 2
"""A silent channel is suspected of being mute once its market has traded in ``_TRADING_SECONDS`` different seconds, at
most ``_TRADING_PAUSE_NS`` apart.

Hidden orders, which change no quote, trade less often.
"""
_TRADING_SECONDS_MAX = 30
"""Once the market has traded in this many different seconds, an unchanged witness is treated as frozen."""
_UNWITNESSED_NS = 10 * SECOND_NS
"""After a failed poll, a silence of this length can be doubted, and a single trade marks the channel as mute."""
_FIRST_POLL_NS = SECOND_NS
"""How long to wait for a subscription's first state before polling REST for it."""
_UNASKED_NS = 30 * SECOND_NS
"""The same while no poll has failed: twice the usual time between polls."""
_USUAL_SILENCES = 8
"""A silence is unusual once it is this many times as long as the channel's longest recent one."""
_RESUBSCRIBE_NS = 5 * SECOND_NS
_RESUBSCRIBE_MAX_NS = 300 * SECOND_NS
_BACKOFF_RESET_NS = 20 * SECOND_NS
"""How long a new subscription must work before the resubscription back-off is reset."""


class BestLevels(NamedTuple):
    """The best levels, in units of 10^-18. An empty side is 0."""

    bid_price: int
    ask_price: int
    bid_amount: int
    ask_amount: int

    @classmethod
    def of(cls, levels: tuple[int, int, int, int], decimals: tuple[int, int]) -> BestLevels:
        """Convert a bid's price and amount and an ask's, and the decimals of prices and amounts."""
        bid_price, bid_amount, ask_price, ask_amount = levels
        price = _FACTORS[decimals[0]]
        amount = _FACTORS[decimals[1]]
        bid_price = bid_price * price if bid_amount else 0
        ask_price = ask_price * price if ask_amount else 0
        return tuple.__new__(cls, (bid_price, ask_price, bid_amount * amount, ask_amount * amount))


class WatchRules(NamedTuple):
    """The timeouts for detecting a mute channel of one data kind.

    Attributes:
        silence_ns: the time without a message before the first REST poll.
        poll_ns: the interval of further polls.
        timeout_ns: how long the channel may take to send a change that a witness has shown.
    """

    silence_ns: int
    poll_ns: int
    timeout_ns: int


QUOTE_RULES = WatchRules(2 * SECOND_NS, 10 * SECOND_NS, 2 * SECOND_NS)
BOOK_RULES = WatchRules(10 * SECOND_NS, 20 * SECOND_NS, 12 * SECOND_NS)
"""Books get longer timeouts: Hyperliquid sends one only every five seconds, and a false alarm costs a snapshot."""


class WitnessResult(Enum):
    """Whether a witness's best levels may be used as the feed's first state."""

    NOTHING = "nothing"
    PRESENT_STATE = "present state"
    """The subscription has sent nothing yet, and a run may begin with what the witness shows."""


@dataclass(slots=True)
class _MuteSuspicion:
    """A witness has shown a change that the channel has not sent."""

    since_ns: int
    shown: BestLevels | None
    is_confirmed: bool
    is_overdue: bool = False


@dataclass(slots=True)
class _PolledBestLevels:
    """The best levels that REST has returned unchanged since ``since_ns``.

    Attributes:
        is_newer: REST's previous answer equalled the channel's state, so this one is newer.
        may_be_old: the answer differs from the channel's last message, but may predate it.
    """

    shown: BestLevels
    since_ns: int
    is_newer: bool
    may_be_old: bool = False


@dataclass(slots=True)
class _SilenceEvidence:
    """The evidence collected since the channel's last message."""

    since_ns: int
    suspicion: _MuteSuspicion | None = None
    first_seen: BestLevels | None = None
    trading_seconds: int = 0
    traded_ns: int = 0
    is_unanswered: bool = False

    def is_quiet(self, now_ns: int) -> bool:
        """Return whether trades are rare enough to trust a witness that shows no change, and might be frozen."""
        return self.trading_seconds < _TRADING_SECONDS // 2 or now_ns - self.traded_ns >= _UNWITNESSED_NS


class MuteChannelDetector:
    """Decides from witnesses whether one silent subscription is quiet or mute.

    Args:
        has_amounts: the channel and its witnesses follow the amounts too. Otherwise only prices are compared.

    Attributes:
        agreed_ns: the time of the channel's last message, or of the last witness that has agreed with it.
        is_mute: the channel is mute and awaits resubscription. The caller resets this if it recovers first.
    """

    def __init__(self, rules: WatchRules, now_ns: int, *, has_amounts: bool = True) -> None:
        self._rules = rules
        self._has_amounts = has_amounts
        self._silence = _SilenceEvidence(now_ns)
        self._polled_ns = 0
        self._lag_ns = _LAG_NS
        self._usual_silence_ns = 0
        self._levels_at_mute: BestLevels | None = None
        self._answer: _PolledBestLevels | None = None
        self._mutes = 0
        self._resubscribed_ns = 0
        self.agreed_ns = now_ns
        self.is_mute = False

    @property
    def is_suspected_mute(self) -> bool:
        """Whether a witness has shown a change that the channel has not sent yet."""
        return self._silence.suspicion is not None

    @property
    def has_unexplained_trade(self) -> bool:
        """Whether the market has traded clearly after the channel's last message, and after its last confirmation."""
        traded_ns = self._silence.traded_ns
        return traded_ns > self.agreed_ns and self.is_settled(traded_ns - _SETTLE_NS)

    def reset_silence(self, since_ns: int, now_ns: int) -> None:
        """Reset the silence, because a message arrived after ``since_ns`` or the subscription has not begun."""
        self._silence = _SilenceEvidence(now_ns)
        self.agreed_ns = max(self.agreed_ns, since_ns)

    def on_message(self, since_ns: int, now_ns: int) -> None:
        """Learn how long the channel's silences are, and reset the present one."""
        fading_ns = self._usual_silence_ns - self._usual_silence_ns // _USUAL_SILENCES
        self._usual_silence_ns = max(fading_ns, now_ns - self._silence.since_ns)
        self.reset_silence(since_ns, now_ns)

    def is_settled(self, seen_ns: int) -> bool:
        """Return whether a witness at ``seen_ns`` has had time to reflect the channel's last message."""
        return seen_ns - self._silence.since_ns >= _SETTLE_NS

    @property
    def is_overdue(self) -> bool:
        """Whether the channel should have sent that change by now. Its silence is then doubted."""
        return self._silence.suspicion is not None and self._silence.suspicion.is_overdue

    @property
    def doubted_from_ns(self) -> int:
        """When the silence is doubted without any witness, for a trade or the channel's rate; else ``INT64_MAX``."""
        silence = self._silence
        unwitnessed_ns = max(self.agreed_ns, silence.since_ns)
        unwitnessed_ns += _UNWITNESSED_NS if silence.is_unanswered else _UNASKED_NS
        if silence.traded_ns > self.agreed_ns:
            return unwitnessed_ns
        if self.agreed_ns > silence.since_ns or not self._usual_silence_ns:
            return INT64_MAX
        return max(unwitnessed_ns, silence.since_ns + _USUAL_SILENCES * self._usual_silence_ns)

    def poll_due_ns(self, *, is_waiting: bool) -> int:
        """Return when the exchange is to be asked. ``is_waiting``: the subscription has sent nothing yet."""
        silence = self._silence
        if silence.suspicion is not None:
            return max(self._polled_ns, silence.suspicion.since_ns) + _CONFIRM_NS
        checked_ns = max(self._polled_ns, self.agreed_ns)
        if checked_ns > silence.since_ns:
            return checked_ns + self._rules.poll_ns
        return silence.since_ns + (_FIRST_POLL_NS if is_waiting else self._rules.silence_ns + self._lag_ns)

    def on_polled(self, now_ns: int) -> None:
        """Record a poll. One that is too soon after a message does not postpone the next."""
        if self.is_settled(now_ns - self._lag_ns) or self._silence.first_seen is not None:
            self._polled_ns = now_ns

    def postpone_poll(self, now_ns: int) -> None:
        """Record an answer that shows nothing either way."""
        self._polled_ns = now_ns

    def on_unanswered(self, now_ns: int) -> None:
        """Record a poll that failed, or whose answer lacks the market."""
        self._polled_ns = now_ns
        self._silence.is_unanswered = True

    def on_answer(
        self,
        own: BestLevels | None,
        shown: BestLevels,
        asked_ns: int,
        now_ns: int,
        *,
        sibling: BestLevels | None = None,
    ) -> WitnessResult:
        """Compare REST's best levels with the channel's (``own``, None at first) and the other channel's."""
        self._silence.is_unanswered = False
        if (answer := self._answer) is None or not self._are_levels_equal(answer.shown, shown):
            is_newer = answer is not None and own is not None and self._are_levels_equal(answer.shown, own)
            answer = self._answer = _PolledBestLevels(shown, asked_ns, is_newer)
        if own is None:
            self._polled_ns = asked_ns
            is_refuted = not self._are_levels_equal(sibling, shown) if sibling is not None else answer.may_be_old
            return WitnessResult.NOTHING if is_refuted else self._evaluate_initial_witness(shown, asked_ns, now_ns)
        answer.may_be_old = not self._are_levels_equal(own, shown) and answer.since_ns < self._silence.since_ns
        seen_ns = asked_ns - self._lag_ns
        # Ignore a REST answer that is not clearly newer than the channel's last confirmation.
        if seen_ns > self.agreed_ns + _SETTLE_NS:
            self._compare_with_witness(own, shown, seen_ns, now_ns, is_prompt=False)
        return WitnessResult.NOTHING

    def on_other_channel_levels(self, own: BestLevels | None, shown: BestLevels, seen_ns: int, now_ns: int) -> None:
        """Compare with the best levels that the market's other channel had at ``seen_ns`` or later."""
        if own is None:
            self._evaluate_initial_witness(shown, seen_ns, now_ns)
        else:
            self._compare_with_witness(own, shown, seen_ns, now_ns, is_prompt=True)

    def on_newer_levels(self, own: BestLevels, shown: BestLevels, now_ns: int) -> None:
        """Compare with levels that the other channel got after this one's last message. They confirm no time."""
        if not self._are_levels_equal(own, shown) and shown != self._levels_at_mute:
            self._record_mute_suspicion(shown, now_ns, is_confirmed=True)

    def on_trade(self, now_ns: int, *, has_sibling: bool = False) -> None:
        """Record a second with trades, which suggests a mute channel: trades nearly always change the best amounts.

        Args:
            has_sibling: the market's other channel shows the same levels, which outweighs a single trade.
        """
        if not self._has_amounts:
            return
        silence = self._silence
        is_recent = now_ns - silence.traded_ns < _TRADING_PAUSE_NS
        silence.trading_seconds = silence.trading_seconds + 1 if is_recent else 1
        silence.traded_ns = now_ns
        is_only_witness = silence.is_unanswered and not has_sibling and now_ns - self.agreed_ns >= _UNWITNESSED_NS
        if is_only_witness or silence.trading_seconds >= _TRADING_SECONDS_MAX:
            self._record_mute_suspicion(None, now_ns, is_confirmed=True)
        elif silence.trading_seconds >= _TRADING_SECONDS:
            waited_ns = 0 if silence.suspicion is None else now_ns - silence.suspicion.since_ns
            self._record_mute_suspicion(None, now_ns, is_confirmed=waited_ns >= self._rules.timeout_ns + _CONFIRM_NS)

    def detect_mute(self, passed_ns: int, now_ns: int) -> bool:
        """Return True once if the channel has omitted a change, though its connection is read up to ``passed_ns``."""
        if (suspicion := self._silence.suspicion) is None:
            return False
        suspicion.is_overdue = passed_ns - suspicion.since_ns >= _SETTLE_NS // 2
        if not suspicion.is_confirmed or passed_ns - suspicion.since_ns < self._rules.timeout_ns:
            return False
        self._levels_at_mute = suspicion.shown
        answer = self._answer
        if answer is not None and answer.shown == suspicion.shown and answer.since_ns <= suspicion.since_ns:
            # REST's answer has not changed since the suspicion arose, so REST may be stuck on a state older than the
            # channel's last message.
            answer.may_be_old |= not answer.is_newer
        self.reset_silence(0, now_ns)
        self.is_mute = True
        if self.agreed_ns - self._resubscribed_ns >= _BACKOFF_RESET_NS:
            self._mutes = 0
        return True

    def take_due_resubscription(self, now_ns: int) -> bool:
        """Return True once when a mute channel is due to be resubscribed, with back-off if it keeps falling mute."""
        if not self.is_mute or (self._mutes and now_ns - self._resubscribed_ns < self._resubscribe_backoff_ns()):
            return False
        self.is_mute = False
        self._mutes += 1
        self._resubscribed_ns = now_ns
        return True

    def _resubscribe_backoff_ns(self) -> int:
        return backoff_ns(_RESUBSCRIBE_NS, self._mutes, max_ns=_RESUBSCRIBE_MAX_NS)

    def _compare_with_witness(
        self, own: BestLevels, shown: BestLevels, seen_ns: int, now_ns: int, *, is_prompt: bool
    ) -> None:
        silence = self._silence
        suspicion = silence.suspicion
        if not self.is_settled(seen_ns) or (suspicion is not None and suspicion.is_confirmed):
            return
        if not self._are_levels_equal(own, shown):
            # If resubscribing has not removed the difference, the sources merely disagree, and the silence stays
            # unconfirmed.
            if shown != self._levels_at_mute:
                is_repeated = suspicion is not None and now_ns - suspicion.since_ns >= _CONFIRM_NS
                may_be_old = self._answer is not None and self._answer.may_be_old
                self._record_mute_suspicion(shown, now_ns, is_confirmed=is_prompt or (is_repeated and not may_be_old))
            elif not is_prompt:
                silence.is_unanswered = True
            return
        if suspicion is not None and suspicion.shown is not None:
            self._lag_ns = min(max(self._lag_ns, now_ns - silence.since_ns), _LAG_MAX_NS)
        silence.suspicion = None
        self._levels_at_mute = None
        if silence.is_quiet(now_ns):
            self.agreed_ns = max(self.agreed_ns, seen_ns)

    def _record_mute_suspicion(self, shown: BestLevels | None, now_ns: int, *, is_confirmed: bool) -> None:
        suspicion = self._silence.suspicion or _MuteSuspicion(now_ns, shown, is_confirmed)
        suspicion.shown = shown or suspicion.shown
        suspicion.is_confirmed |= is_confirmed
        self._silence.suspicion = suspicion

    def _evaluate_initial_witness(self, shown: BestLevels, seen_ns: int, now_ns: int) -> WitnessResult:
        silence = self._silence
        if seen_ns <= silence.since_ns or silence.suspicion is not None:
            return WitnessResult.NOTHING
        first = silence.first_seen
        silence.first_seen = first or shown
        if first is not None and not self._are_levels_equal(first, shown):
            self._record_mute_suspicion(None, now_ns, is_confirmed=True)
            return WitnessResult.NOTHING
        # A recently mute channel may still be mute, so require two equal answers before treating the market as quiet.
        was_mute = self._mutes > 0 and now_ns - self._resubscribed_ns < _UNASKED_NS
        is_quiet = silence.is_quiet(now_ns) and not (first is None and was_mute)
        return WitnessResult.PRESENT_STATE if is_quiet else WitnessResult.NOTHING

    def agrees(self, one: BestLevels | None, other: BestLevels | None) -> bool:
        """Return whether two states are known, and equal as far as this channel follows them."""
        return one is not None and other is not None and self._are_levels_equal(one, other)

    def _are_levels_equal(self, one: BestLevels, other: BestLevels) -> bool:
        return one == other or (not self._has_amounts and one[:2] == other[:2])
