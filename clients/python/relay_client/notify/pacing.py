"""Rate limits and retries for each destination, and the acknowledgement of events once they are sent. No I/O."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field

from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns
from relay_client.notify.notices import Notice, PendingNotices

__all__ = ["NoticeScheduler"]

_BURST = 5
_EVERY_NS = 30 * SECOND_NS
_RETRY_NS = 2 * SECOND_NS
_RETRY_MAX_NS = 300 * SECOND_NS
_UNACKNOWLEDGED_MAX = 10_000


@dataclass(slots=True)
class _Destination:
    waiting: PendingNotices = field(default_factory=PendingNotices)
    later: PendingNotices | None = None
    """Notices added since the current send began; None if idle. ``waiting`` has them too, in case the send fails."""
    sent: int = 0
    failures: int = 0
    retry_ns: int = 0
    full_burst_ns: int = 0
    """The time at which the rate limit allows this destination a full burst again."""


class NoticeScheduler:
    """Schedules the messages of each destination. One that fails or hangs delays no other, and later gets a summary."""

    def __init__(self, destinations: int) -> None:
        self._destinations = [_Destination() for _ in range(destinations)]
        self._added = 0
        self._unacknowledged: deque[tuple[int, Callable[[], None]]] = deque()

    @property
    def has_room(self) -> bool:
        """Whether more events should be taken from the inbox."""
        return len(self._unacknowledged) < _UNACKNOWLEDGED_MAX

    @property
    def failing(self) -> list[int]:
        """The destinations whose last attempt failed."""
        return [index for index, one in enumerate(self._destinations) if one.failures]

    def add(self, notice: Notice, acknowledge: Callable[[], None] | None = None) -> None:
        """Queue a notice for every destination."""
        self._added += 1
        if acknowledge is not None:
            self._unacknowledged.append((self._added, acknowledge))
        for destination in self._destinations:
            destination.waiting.add(notice)
            if destination.later is not None:
                destination.later.add(notice)

    def due(self, now_ns: int, *, last_for: Collection[int] = ()) -> Iterator[tuple[int, Notice]]:
        """Yield (destination index, message) to send now. The next one waits for ``on_sent`` or ``on_failed``.

        Args:
            last_for: the destinations that get their final message, regardless of rate limit and back-off.
        """
        for index, one in enumerate(self._destinations):
            allowed_ns = max(one.retry_ns, one.full_burst_ns - (_BURST - 1) * _EVERY_NS)
            if one.waiting.count and one.later is None and (index in last_for or now_ns >= allowed_ns):
                one.later = PendingNotices()
                yield index, one.waiting.message()

    def on_sent(self, index: int, now_ns: int) -> None:
        """Record a successful send, and acknowledge the events that have now been delivered."""
        full_burst_ns = max(now_ns, self._destinations[index].full_burst_ns) + _EVERY_NS
        later = self._destinations[index].later or PendingNotices()
        self._destinations[index] = _Destination(
            waiting=later, sent=self._added - later.count, full_burst_ns=full_burst_ns
        )
        # Acknowledge what all destinations have received. If the queue is full, one destination is enough, so that a
        # dead one does not block the others.
        pick = min if self.has_room else max
        sent = pick(one.sent for one in self._destinations)
        while self._unacknowledged and self._unacknowledged[0][0] <= sent:
            self._unacknowledged.popleft()[1]()

    def on_failed(self, index: int, now_ns: int) -> None:
        """Record a failed send, and schedule its retry with back-off."""
        destination = self._destinations[index]
        destination.retry_ns = now_ns + backoff_ns(_RETRY_NS, destination.failures, max_ns=_RETRY_MAX_NS)
        destination.failures += 1
        destination.later = None
