"""Notices that two ingestors publish one feed, as when the first is cut off from the manager (decision 0085)."""

from __future__ import annotations

from relay.protocol.v1.market_pb2 import Heartbeat

__all__ = ["FeedPublishers"]

_SILENCE_NS = 5 * 10**9
"""An earlier attempt that has sent no heartbeat for so long has ended."""


class FeedPublishers:
    """The publishers of one feed.

    Attributes:
        is_present: an earlier attempt may still publish.
    """

    def __init__(self) -> None:
        self._epoch = 0
        self._rival_epoch = 0
        self._heard_ns = 0
        self.is_present = False

    def take(self, heartbeat: Heartbeat, now_ns: int, *, is_accepted: bool) -> bool:
        """Take an ingestor's heartbeat, accepted if it is of the latest attempt. Return whether that changes it."""
        was_present = self.is_present
        if not is_accepted:
            self._rival_epoch = heartbeat.epoch
            self._heard_ns = now_ns
        elif heartbeat.epoch != self._epoch and heartbeat.state == Heartbeat.CONNECTING:
            # A takeover begins in the state UP, and goes on with the same numbers.
            self._rival_epoch = self._epoch
            self._heard_ns = now_ns
        if is_accepted:
            self._epoch = heartbeat.epoch
        self.is_present = self._rival_epoch not in (0, self._epoch) and now_ns - self._heard_ns < _SILENCE_NS
        return self.is_present != was_present
