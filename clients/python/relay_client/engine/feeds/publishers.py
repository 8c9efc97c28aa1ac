"""Notices that two ingestors publish one feed, as when the first is cut off from the manager (decision 0085)."""

from __future__ import annotations

from relay.protocol.v1.market_pb2 import Heartbeat

__all__ = ["FeedPublishers"]

_SILENCE_NS = 5 * 10**9
"""An earlier attempt that has sent no heartbeat for so long has ended."""


class FeedPublishers:
    """Detects from heartbeats whether a feed has a second publisher.

    Attributes:
        has_second_publisher: an earlier attempt may still publish.
    """

    def __init__(self) -> None:
        self._epoch = 0
        self._second_epoch = 0
        self._heard_ns = 0
        self.has_second_publisher = False

    def take(self, heartbeat: Heartbeat, now_ns: int, *, is_accepted: bool) -> bool:
        """Update ``has_second_publisher`` from a heartbeat, and return whether it changed.

        ``is_accepted`` means that the heartbeat is from the feed's latest attempt.
        """
        had_second_publisher = self.has_second_publisher
        if not is_accepted:
            self._second_epoch = heartbeat.epoch
            self._heard_ns = now_ns
        elif heartbeat.epoch != self._epoch and heartbeat.state == Heartbeat.CONNECTING:
            # A new publisher in the state CONNECTING has started from scratch, so the previous one may still be
            # publishing. This excludes takeovers, which begin in the state UP and continue the message numbers.
            self._second_epoch = self._epoch
            self._heard_ns = now_ns
        if is_accepted:
            self._epoch = heartbeat.epoch
        self.has_second_publisher = self._second_epoch not in (0, self._epoch) and now_ns - self._heard_ns < _SILENCE_NS
        return self.has_second_publisher != had_second_publisher
