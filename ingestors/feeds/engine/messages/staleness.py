"""Whether the newest state of a feed may be published as the present one."""

from __future__ import annotations

from typing import Any

from ingestors.feeds.engine.freshness import ConnectionFreshness

__all__ = ["StateStaleness"]


class StateStaleness:
    """Suppresses a feed's states while its connection is stale. Events, such as liquidations, are never stale.

    Attributes:
        reason: why the last published message may not be the present state; empty while it is.
        ended: why the market no longer exists, if so.
        suppressed: the newest state that arrived while the feed was stale.
    """

    def __init__(self) -> None:
        self.freshness: ConnectionFreshness | None = None
        self.reason = ""
        self.ended = ""
        self.suppressed: Any = None

    @property
    def is_only_backlog(self) -> bool:
        """Whether only the ingestor's own backlog delays the messages, so that their times of receipt are right."""
        return not self.ended and self.freshness is not None and self.freshness.is_read_promptly

    def notice(self) -> None:
        """Become stale if the connection has. Only :meth:`check` makes the feed fresh again."""
        if self.freshness is not None:
            self.reason = self.reason or self.freshness.stale_reason

    def follow(self, freshness: ConnectionFreshness) -> None:
        """Judge staleness by this connection from now on."""
        self.freshness = freshness
        self.reason = self.ended or freshness.stale_reason

    def check(self, monotonic_ns: int, ended: str) -> Any:
        """Update :attr:`reason`. Once the feed is fresh again, return the suppressed state, if any."""
        self.ended = ended
        self.reason = ended or ("" if self.freshness is None else self.freshness.check(monotonic_ns))
        if self.reason:
            return None
        state = self.suppressed
        self.suppressed = None
        return state
