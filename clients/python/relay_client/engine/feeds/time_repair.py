"""Replays from the log by time: one request in flight, with backoff, and an event if it keeps failing."""

from __future__ import annotations

from relay.protocol.backoff import backoff_ns
from relay_client.engine.feeds.rules import FeedRules, RepairQuestion

__all__ = ["TimeReplay"]

_BACKOFF_NS = 200_000_000
_BACKOFF_MAX_NS = 10_000_000_000
_REPORT_AFTER_NS = FeedRules().outage_ns
_BEGIN = 1
"""Start of a replay of everything; on the wire 0 means that there is no start."""


class TimeReplay:
    """Asks for everything of a topic since a time, page by page.

    Args:
        topic: exact.
        since_ns: ask from here on as soon as the subscription is in force; None for nothing yet.
    """

    def __init__(self, topic: str, *, since_ns: int | None = None) -> None:
        self._topic = topic
        self._asked_ns = since_ns
        self._cursor = 0
        self._due_ns = 0
        self._failures = 0
        self._failing_ns = 0
        self._is_reported = False
        self._is_in_force = False
        self._question: RepairQuestion | None = None

    @property
    def is_busy(self) -> bool:
        """Whether a replay must be requested."""
        return self._asked_ns is not None and self._question is None and self._is_in_force

    def on_in_force(self) -> None:
        """The subscription is in force (again)."""
        self._is_in_force = True

    def on_relay_away(self) -> None:
        """The relay is silent: nothing can be asked."""
        self._is_in_force = False

    def ask_from(self, from_ns: int, now_ns: int) -> None:
        """Have a replay asked for; one that is under way may have passed what was lost, so it decides nothing now."""
        self._asked_ns = from_ns if self._asked_ns is None else min(self._asked_ns, from_ns)
        self._question = None
        self._cursor = 0
        self._due_ns = now_ns

    def next_question(self, now_ns: int) -> RepairQuestion | None:
        """Return the replay to ask for now."""
        if not self.is_busy or now_ns < self._due_ns or self._asked_ns is None:
            return None
        self._question = RepairQuestion(self._topic, "time", max(_BEGIN, self._asked_ns), 0, cursor=self._cursor)
        return self._question

    def on_answer(self, question: RepairQuestion, next_from: int, now_ns: int) -> bool:
        """Note an answer whose records have been taken; return whether all that was asked for has come."""
        if question is not self._question:
            return False
        self._question = None
        self._failures = 0
        self._failing_ns = 0
        self._is_reported = False
        self._cursor = next_from
        self._due_ns = now_ns
        if not next_from:
            self._asked_ns = None
        return self._asked_ns is None

    def on_failed(self, question: RepairQuestion, now_ns: int, *, is_final: bool) -> bool:
        """Note that a replay was refused for good, or not answered in time; return whether it is time to say so."""
        if question is not self._question:
            return False
        self._question = None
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
