"""What a source knows of the triggers that listen to it."""

from __future__ import annotations

from typing import Protocol

from spark_jobs.triggers.engine.values import MatcherOutput, MatchItem

__all__ = ["Hits", "SourceListener", "SourceListeners"]


class SourceListener(Protocol):
    """A trigger as its sources see it.

    Attributes:
        start_ns: events before it do not exist for the trigger.
        fresh: new signals that are still evaluated for this trigger alone, and whether each held at the last tick.
        is_watching: whether an event on which no signal holds matters now.
    """

    start_ns: int
    fresh: dict[int, bool]
    is_watching: bool

    @property
    def trigger_id(self) -> str:
        """Id of the trigger."""

    def take(self, item: MatchItem, mask: int, out: list[MatcherOutput]) -> None:
        """Receive an event; the mask has a bit for each signal that holds."""

    def settle(self, out: list[MatcherOutput]) -> None:
        """React to a source's advancing watermark."""


Hits = dict[SourceListener, int]
"""Which signals hold on an event, by trigger."""


class SourceListeners:
    """The listeners of one source that need every event or every watermark, not only hits."""

    def __init__(self) -> None:
        self._strict: dict[str, SourceListener] = {}
        self._timed: dict[str, SourceListener] = {}

    def add(self, listener: SourceListener, *, is_strict: bool, is_timed: bool) -> None:
        """Add a listener that needs every event, or every watermark."""
        if is_strict:
            self._strict[listener.trigger_id] = listener
        if is_timed:
            self._timed[listener.trigger_id] = listener

    def remove(self, listener: SourceListener) -> None:
        """Remove a listener."""
        self._strict.pop(listener.trigger_id, None)
        self._timed.pop(listener.trigger_id, None)

    def is_watched(self) -> bool:
        """Return whether any listener needs events on which no signal holds."""
        return any(listener.is_watching for listener in self._strict.values())

    @staticmethod
    def hand(item: MatchItem, hits: Hits, out: list[MatcherOutput]) -> None:
        """Deliver an event to the listeners for which it is a hit."""
        for listener in sorted(hits, key=_id_of) if len(hits) > 1 else hits:
            listener.take(item, hits[listener], out)

    def show(self, item: MatchItem, hits: Hits, out: list[MatcherOutput]) -> None:
        """Deliver an event to the strict listeners that are watching and for which it is no hit."""
        for listener in self._strict.values():
            if listener.is_watching and listener not in hits:
                listener.take(item, 0, out)

    def settle(self, out: list[MatcherOutput]) -> None:
        """Pass an advanced watermark on."""
        for listener in list(self._timed.values()):
            listener.settle(out)


def _id_of(listener: SourceListener) -> str:
    return listener.trigger_id
