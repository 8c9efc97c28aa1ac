"""The interface through which an event source delivers events and watermarks to triggers."""

from __future__ import annotations

from typing import Protocol

from spark_jobs.triggers.engine.values import MatcherOutput, MatchItem

__all__ = ["Hits", "SourceListener", "SourceListeners"]


class SourceListener(Protocol):
    """A trigger as its sources see it.

    Attributes:
        start_ns: the trigger ignores events before this time.
        fresh: maps the index of each newly added condition to whether it held at the last tick. The source still
            evaluates these conditions separately for this trigger.
        is_watching: whether the trigger currently needs events that meet none of its conditions.
    """

    start_ns: int
    fresh: dict[int, bool]
    is_watching: bool

    @property
    def trigger_id(self) -> str:
        """Id of the trigger."""

    def on_event(self, item: MatchItem, mask: int, out: list[MatcherOutput]) -> None:
        """Receive an event; the mask has a bit for each signal that holds."""

    def on_source_advanced(self, out: list[MatcherOutput]) -> None:
        """React to a source's advancing watermark."""


Hits = dict[SourceListener, int]
"""For each trigger, the bit mask of its conditions (signals) that an event meets."""


class SourceListeners:
    """The listeners of one source that need every event or every watermark, not only hits."""

    def __init__(self) -> None:
        self._strict: dict[str, SourceListener] = {}
        self._timed: dict[str, SourceListener] = {}

    def add(self, listener: SourceListener, *, is_strict: bool, needs_watermarks: bool) -> None:
        """Add a listener that needs every event, or every watermark."""
        if is_strict:
            self._strict[listener.trigger_id] = listener
        if needs_watermarks:
            self._timed[listener.trigger_id] = listener

    def remove(self, listener: SourceListener) -> None:
        """Remove a listener."""
        self._strict.pop(listener.trigger_id, None)
        self._timed.pop(listener.trigger_id, None)

    def needs_unmatched_events(self) -> bool:
        """Return whether any listener currently needs events that meet none of its conditions."""
        return any(listener.is_watching for listener in self._strict.values())

    @staticmethod
    def deliver_hits(item: MatchItem, hits: Hits, out: list[MatcherOutput]) -> None:
        """Deliver an event to the listeners that have a condition which it meets."""
        for listener in sorted(hits, key=_trigger_id_sort_key) if len(hits) > 1 else hits:
            listener.on_event(item, hits[listener], out)

    def deliver_misses(self, item: MatchItem, hits: Hits, out: list[MatcherOutput]) -> None:
        """Deliver an event to the strict sequences in progress that it does not match, since it may end them."""
        for listener in self._strict.values():
            if listener.is_watching and listener not in hits:
                listener.on_event(item, 0, out)

    def on_source_advanced(self, out: list[MatcherOutput]) -> None:
        """Notify the listeners that need every watermark that it has advanced."""
        for listener in list(self._timed.values()):
            listener.on_source_advanced(out)


def _trigger_id_sort_key(listener: SourceListener) -> str:
    return listener.trigger_id
