"""Notices that two ingestors publish one feed, as when the first is cut off from the manager (decision 0085)."""

from __future__ import annotations

from relay.protocol.v1.market_pb2 import Heartbeat

__all__ = ["Rivalry"]

_SILENCE_NS = 5 * 10**9
"""An earlier attempt that has sent no heartbeat for so long has ended."""


class Rivalry:
    """The publishers of one feed.

    Attributes:
        is_present: an earlier attempt may still publish.
        outranked_epoch: of that attempt's ingestor, while the later one works; otherwise 0.
    """

    def __init__(self) -> None:
        self._epoch = 0
        self._is_up = False
        self._rival_epoch = 0
        self._heard_ns = 0
        self.is_present = False
        self.outranked_epoch = 0

    def take(self, heartbeat: Heartbeat, now_ns: int, *, is_accepted: bool) -> bool:
        """Take an ingestor's heartbeat, accepted if it is of the latest attempt. Return whether anything changed."""
        before = self.is_present, self.outranked_epoch
        if not is_accepted:
            self._rival_epoch = heartbeat.epoch
            self._heard_ns = now_ns
        elif heartbeat.epoch != self._epoch and heartbeat.state == Heartbeat.CONNECTING:
            # A takeover begins in the state UP, and goes on with the same numbers.
            self._rival_epoch = self._epoch
            self._heard_ns = now_ns
        if is_accepted:
            self._epoch = heartbeat.epoch
            self._is_up = heartbeat.state == Heartbeat.UP
        self.is_present = self._rival_epoch not in (0, self._epoch) and now_ns - self._heard_ns < _SILENCE_NS
        self.outranked_epoch = self._rival_epoch if self.is_present and self._is_up else 0
        return before != (self.is_present, self.outranked_epoch)
