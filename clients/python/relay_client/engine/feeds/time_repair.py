"""Repairs from the event log by time: one request in flight, with back-off, and an event if it keeps failing."""

from __future__ import annotations

from relay.protocol.backoff import backoff_ns
from relay_client.engine.feeds.rules import FeedRules, RepairRequest

__all__ = ["TimeRepair"]

_BACKOFF_NS = 200_000_000
_BACKOFF_MAX_NS = 10_000_000_000
_REPORT_AFTER_NS = FeedRules().outage_timeout_ns
_EARLIEST_START_NS = 1
"""The start time that requests the whole log, since 0 on the wire means that no start is given."""


class TimeRepair:
    """Asks for everything of a topic since a time, page by page.

    Args:
        topic: the full wire topic.
        since_ns: start of a first request, sent once the subscription is confirmed; None for no request yet.
    """

    def __init__(self, topic: str, *, since_ns: int | None = None) -> None:
        self._topic = topic
        self._asked_ns = since_ns
        self._cursor = 0
        self._due_ns = 0
        self._failures = 0
        self._failing_ns = 0
        self._is_reported = False
        self._is_subscribed = False
        self._request: RepairRequest | None = None

    @property
    def is_busy(self) -> bool:
        """Whether a repair request is waiting to be sent."""
        return self._asked_ns is not None and self._request is None and self._is_subscribed

    def on_subscribed(self) -> None:
        """Allow requests, now that the gateway has confirmed the subscription."""
        self._is_subscribed = True

    def on_relay_away(self) -> None:
        """Pause repairs while the gateway is unreachable."""
        self._is_subscribed = False

    def schedule_repair_from(self, from_ns: int, now_ns: int) -> None:
        """Schedule a repair from a time on. One in progress restarts, since it may be past the lost messages."""
        self._asked_ns = from_ns if self._asked_ns is None else min(self._asked_ns, from_ns)
        self._request = None
        self._cursor = 0
        self._due_ns = now_ns

    def next_request(self, now_ns: int) -> RepairRequest | None:
        """Return the repair request to send now, if any."""
        if not self.is_busy or now_ns < self._due_ns or self._asked_ns is None:
            return None
        self._request = RepairRequest(
            self._topic, "time", max(_EARLIEST_START_NS, self._asked_ns), 0, cursor=self._cursor
        )
        return self._request

    def on_answer(self, request: RepairRequest, next_from: int, now_ns: int) -> bool:
        """Advance to the next page after an answer. Return whether the repair is complete."""
        if request is not self._request:
            return False
        self._request = None
        self._failures = 0
        self._failing_ns = 0
        self._is_reported = False
        self._cursor = next_from
        self._due_ns = now_ns
        if not next_from:
            self._asked_ns = None
        return self._asked_ns is None

    def on_failed(self, request: RepairRequest, now_ns: int, *, is_final: bool) -> bool:
        """Retry a failed request with back-off, unless ``is_final``. Return whether to report the loss now."""
        if request is not self._request:
            return False
        self._request = None
        self._failures += 1
        self._failing_ns = self._failing_ns or now_ns
        self._due_ns = now_ns + backoff_ns(_BACKOFF_NS, self._failures, max_ns=_BACKOFF_MAX_NS)
        if is_final:
            self._asked_ns = None
            self._cursor = 0
        if (is_final or now_ns - self._failing_ns > _REPORT_AFTER_NS) and not self._is_reported:
            self._is_reported = True
            return True
        return False
