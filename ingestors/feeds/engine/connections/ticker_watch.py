"""Watches a ticker's silence. A market may just be quiet, so only evidence of newer trades marks it as stalled."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from ingestors.engine.values import Listing
from ingestors.feeds.engine.connections.commands import PlanRules
from relay.model.evidence import LOCAL_NUMBERS
from relay.protocol.backoff import backoff_ns

__all__ = ["TickerWatch"]

_TIMEOUT_FACTOR_MAX = 32
_FAULT_CHARACTERS_MAX = 500
_BUSY_NS = 5 * 10**9


@dataclass(slots=True)
class TickerWatch:
    """What is known of a ticker across its connections; times monotonic, nanoseconds.

    Attributes:
        count: returns how many messages its feed has had.
        serving: the numbers of the connections that have confirmed the ticker's subscription.
        is_connected: its feed last got a Connected event.
        fault: why the ticker cannot be subscribed; empty once it is.
        newest: highest trade id that a socket delivered or the feed has, or the first that the exchange reported.
        trade_ns: when ``newest`` last rose.
        pause_ns: the usual time between its trades; None before two have come.
        active_ns: when the exchange last reported its trades.
        evidence: highest trade id that the exchange is known to have.
        behind_ns: since when the exchange has had newer trades than the socket has delivered.
        stalls: how often it was stalled since the last new trade.
        polls, polled_ns: REST polls since its last trade, and when the last one was.
        is_unanswered: the last poll has failed.
        is_assumed: ``newest`` came from a poll while the feed had no trade id of its own, as in a standby.
    """

    listing: Listing
    count: Callable[[], int] = int
    sequence: Callable[[], int | None] = lambda: None
    serving: set[int] = field(default_factory=set)
    is_connected: bool = False
    fault: str = ""
    newest: int | None = None
    trade_ns: int = 0
    pause_ns: int | None = None
    active_ns: int = 0
    evidence: int = 0
    behind_ns: int | None = None
    stalls: int = 0
    polls: int = 0
    polled_ns: int = 0
    is_unanswered: bool = False
    is_assumed: bool = False

    @property
    def is_busy(self) -> bool:
        """Whether the market trades so often that half a minute of silence is unusual."""
        return self.pause_ns is not None and self.pause_ns < _BUSY_NS

    def on_trades(self, number: int, now_ns: int, *, is_snapshot: bool = False) -> None:
        """Record that the socket has delivered trades up to this id."""
        self.active_ns = now_ns
        self.polls = 0
        if self.newest is not None and number <= self.newest:
            return
        if self.newest is not None and self.trade_ns:
            pause_ns = now_ns - self.trade_ns
            self.pause_ns = pause_ns if self.pause_ns is None else (7 * self.pause_ns + pause_ns) // 8
        self.newest = number
        self.trade_ns = now_ns
        if not is_snapshot:
            self.stalls = 0
        if number >= self.evidence:
            self.behind_ns = None

    def on_failed(self, text: str) -> None:
        """Record a failed connection or request as the ticker's fault text, unless another connection serves it."""
        if not self.serving:
            self.fault = text[:_FAULT_CHARACTERS_MAX]

    def on_poll(self, number: int, now_ns: int, reached: int | None) -> None:
        """Record a silent market's newest trade id from REST. An id below ours may mean that it was relisted.

        Args:
            reached: the feed's last id. It may have that from an earlier attempt or from REST.
        """
        if self.newest is None:
            # The first answer may have nothing to be compared with, so it does not show that the market is quiet.
            self.polls = 0
            self.is_assumed = True
        if reached is not None and (self.is_assumed or reached == number):
            self.newest = reached
            self.evidence = 0
            self.is_assumed = False
        elif self.newest is not None and number < self.newest < LOCAL_NUMBERS.start:
            self.newest = number - 1
            self.evidence = 0
        self.on_exchange_trade_seen(number, now_ns)

    def on_poll_failed(self) -> None:
        """Record a failed poll, so that the next one is sooner."""
        self.is_unanswered = True

    def on_exchange_trade_seen(self, number: int, now_ns: int) -> None:
        """Record that the exchange has a trade with this number."""
        self.evidence = max(self.evidence, number)
        if self.newest is None:
            self.newest = number
        elif number > self.newest and self.behind_ns is None:
            self.behind_ns = now_ns

    def is_stalled(self, now_ns: int, rules: PlanRules) -> bool:
        """Return whether the socket has failed for too long to deliver trades that are known to exist."""
        if self.behind_ns is None:
            return False
        return now_ns - max(self.behind_ns, self.trade_ns) >= self.timeout_ns(rules.stall_ns)

    def next_poll_ns(self, rules: PlanRules) -> int:
        """Return when to poll the exchange if the ticker stays silent."""
        # Only an answer shows that the market is quiet, and so justifies a long wait.
        max_ns = min(rules.poll_max_ns, 2 * rules.poll_ns) if self.is_unanswered else rules.poll_max_ns
        wait_ns = backoff_ns(rules.poll_ns, self.polls, max_ns=max_ns)
        if self.is_busy and not self.polls:
            wait_ns //= 2
        return max(self.active_ns, self.polled_ns) + wait_ns

    def polled(self, now_ns: int) -> None:
        """Record that a poll has started."""
        self.polls = self.polls + 1
        self.polled_ns = now_ns
        self.is_unanswered = False

    def stalled(self, now_ns: int) -> None:
        """Record that the ticker has stalled and is being resubscribed."""
        self.is_connected = False
        self.stalls += 1
        self.serving.clear()
        if self.behind_ns is None:
            return
        self.behind_ns = now_ns
        if self.stalls > 1:
            # Stop waiting for the missed trades, because reconnecting is the last remedy. The feed fetches them by REST
            # and a socket may never repeat them, so only newer trades can indicate another stall.
            self.newest = self.evidence
            self.behind_ns = None

    def timeout_ns(self, wait_ns: int) -> int:
        """Return a wait that grows with each stall since the last trade."""
        return backoff_ns(wait_ns, self.stalls, max_ns=wait_ns * _TIMEOUT_FACTOR_MAX)
