"""The feed of a ticker's quotes, which a lane may deliver."""

from __future__ import annotations

from typing import Any

from relay.model.scaled import INT64_MAX
from relay_client.engine.feeds.plain_feed import PlainFeed
from relay_client.engine.feeds.sequences import Stream
from relay_client.engine.feeds.tick_feed import TopicLane

__all__ = ["QuoteFeed"]


class QuoteFeed(PlainFeed):
    """A feed of quotes that uses the accelerator's lane while quotes arrive in order and no repair is pending."""

    _lane: TopicLane | None = None
    _lane_stream: Stream | None = None
    _lane_count = 0

    def use_lane(self, lane: TopicLane | None) -> None:
        """Set or remove the lane."""
        self._close_lane()
        self._lane = lane

    def lane_quote_count(self) -> int:
        """Return how many quotes the lane has delivered; the counters do not include them."""
        self._close_lane()
        self._open_lane()
        return self._lane_count

    def take(self, message: Any, now_ns: int) -> None:
        self._close_lane()
        super().take(message, now_ns)
        self._open_lane()

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        self._close_lane()
        super().on_subscribed(now_ns, was_interrupted=was_interrupted)

    def _open_lane(self) -> None:
        stream = self._ledger.current
        if self._lane is None or stream is None or stream.next > INT64_MAX or self.is_stale or self.is_busy:
            return
        self._lane.open(stream.epoch, stream.next, 0)
        self._lane_stream = stream

    def _close_lane(self) -> None:
        if self._lane is None or self._lane_stream is None:
            return
        count = self._lane.close()
        self._lane_stream.next += count
        self._lane_count += count
        self._lane_stream = None
