"""Requests a feed's current value by subscribing to a unique snapshot topic (proto/spec/0032)."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from typing import Any

from relay.protocol.topics import snapshot_topic

__all__ = ["SnapshotRequester"]

_RETRY_NS = 1_000_000_000
_RETRY_MAX_NS = 16_000_000_000
_PAUSE_NS = 100_000_000


class SnapshotRequester:
    """Requests a snapshot of one feed, with back-off, while the feed lacks a current value.

    Args:
        is_needed: whether the feed lacks a current value.
        take: is given each message of an answer, and the time.

    Attributes:
        topic: to be subscribed now; empty for none.
    """

    def __init__(self, feed: str, is_needed: Callable[[], bool], take: Callable[[Any, int], None]) -> None:
        self._feed = feed
        self._is_needed = is_needed
        self.take = take
        self._asked_ns = -_RETRY_MAX_NS
        self._wait_ns = _PAUSE_NS
        self.topic = b""

    def on_timer(self, now_ns: int) -> None:
        """Start, repeat or cancel the snapshot request by changing ``topic``."""
        if not self._is_needed():
            self.topic = b""
            self._wait_ns = _PAUSE_NS
        elif now_ns - self._asked_ns >= self._wait_ns:
            self.topic = snapshot_topic(self._feed, str(uuid.uuid4())).encode()
            self._asked_ns = now_ns
            self._wait_ns = min(max(_RETRY_NS, 2 * self._wait_ns), _RETRY_MAX_NS)

    def shorten_backoff(self) -> None:
        """Shorten the back-off of the snapshot request, because an answer has become likely."""
        self._wait_ns = min(self._wait_ns, _RETRY_NS)
