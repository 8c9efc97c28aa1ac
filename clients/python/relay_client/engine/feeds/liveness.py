"""Distinguishes a quiet market from a dead feed, by one ticker's heartbeats."""

from __future__ import annotations

from relay.protocol.topics import split_feed
from relay.protocol.v1 import market_pb2
from relay_client.values.feed_events import CaughtUp, FeedState, Lagging, StateChanged

__all__ = ["Liveness"]

_Heartbeat = market_pb2.Heartbeat
_STATES = {
    _Heartbeat.UP: FeedState.UP,
    _Heartbeat.CONNECTING: FeedState.CONNECTING,
    _Heartbeat.MUTE: FeedState.MUTE,
    _Heartbeat.DOWN: FeedState.DOWN,
}
_TEXTS = {
    FeedState.UP: "the ingestor's connection works",
    FeedState.CONNECTING: "the ingestor connects to the exchange",
    FeedState.HALTED: "the exchange lists the market as not trading",
    FeedState.MUTE: "the exchange's channel is silent although its connection is up",
    FeedState.DOWN: "the ingestor stopped the feed",
}


class Liveness:
    """State of one ticker's feed.

    Args:
        feed: the feed's name; for ticks, the ticker.
        silence_ns: time without a heartbeat or data after which the feed counts as silent.
        now_ns: monotonic.

    Attributes:
        confirmed_ns: when the last heartbeat arrived that said UP; None before the first.
    """

    def __init__(self, feed: str, *, silence_ns: int, now_ns: int) -> None:
        (self._ticker, self._kind) = split_feed(feed)
        self._silence_ns = silence_ns
        self._last_seen_ns = self._attempt_ns = now_ns
        self._attempt = 0
        self._lag_ms = 0
        self._reason = ""
        self.state = FeedState.CONNECTING
        self.confirmed_ns: int | None = None

    def accepts(self, heartbeat: market_pb2.Heartbeat, now_ns: int) -> bool:
        """Return whether to use a heartbeat. Those of an attempt that has been replaced are ignored."""
        if heartbeat.source != _Heartbeat.INGESTOR:
            return heartbeat.source == _Heartbeat.MANAGER
        if heartbeat.attempt < self._attempt and now_ns - self._attempt_ns < self._silence_ns:
            return False
        self._attempt = heartbeat.attempt
        self._attempt_ns = now_ns
        return True

    def on_heartbeat(self, heartbeat: market_pb2.Heartbeat, now_ns: int) -> StateChanged | None:
        """Update the feed's state from a heartbeat, and return the change, if any."""
        self._last_seen_ns = now_ns
        state = _STATES[heartbeat.state]
        if state is FeedState.MUTE and heartbeat.market_status:
            state = FeedState.HALTED
        if state is FeedState.UP:
            self.confirmed_ns = now_ns
        is_manager = heartbeat.source == _Heartbeat.MANAGER
        if heartbeat.reason and heartbeat.reason != self._reason:
            # Report a new reason even if the state is unchanged: it is usually DOWN before the reason is known.
            before = self.state
            self.state = state
            self._reason = heartbeat.reason
            return StateChanged(self._ticker, state, before, heartbeat.reason, self._kind)
        if state is FeedState.UP:
            self._reason = ""
        return self._change_state(state, "no ingestor serves the ticker" if is_manager else _TEXTS[state])

    def on_lag(self, heartbeat: market_pb2.Heartbeat) -> Lagging | CaughtUp | None:
        """Return an event if a heartbeat shows that the feed's lag has begun, doubled or ended."""
        if heartbeat.lag_ms > 2 * self._lag_ms:
            self._lag_ms = heartbeat.lag_ms
            return Lagging(self._ticker, heartbeat.lag_ms)
        if self._lag_ms and not heartbeat.lag_ms and self.state is FeedState.UP:
            self._lag_ms = 0
            return CaughtUp(self._ticker)
        return None

    def on_data(self, now_ns: int) -> None:
        """Reset the silence timeout, because data has arrived."""
        self._last_seen_ns = now_ns

    def on_relay_away(self) -> StateChanged | None:
        """Change the state to RELAY_AWAY, and return the change, if any."""
        return self._change_state(FeedState.RELAY_AWAY, "the relay is silent; reconnecting")

    def on_relay_back(self, now_ns: int) -> StateChanged | None:
        """Leave the state RELAY_AWAY once the gateway has confirmed the subscription again."""
        self._last_seen_ns = now_ns
        if self.state is not FeedState.RELAY_AWAY:
            return None
        return self._change_state(FeedState.CONNECTING, "the relay is back; waiting for the next heartbeat")

    def on_timer(self, now_ns: int) -> StateChanged | None:
        """Change the state to NO_BEATS if neither a heartbeat nor data has arrived within the timeout."""
        if self.state is FeedState.RELAY_AWAY or now_ns - self._last_seen_ns < self._silence_ns:
            return None
        return self._change_state(FeedState.NO_BEATS, "no heartbeat for the ticker from ingestor or manager")

    def _change_state(self, state: FeedState, text: str) -> StateChanged | None:
        before = self.state
        self.state = state
        return None if before is state else StateChanged(self._ticker, state, before, text, self._kind)
