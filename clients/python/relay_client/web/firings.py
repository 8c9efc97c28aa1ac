"""Collects the recent firings of the registered triggers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from relay.patterns.text import pattern_text
from relay_client.async_client import AsyncClient
from relay_client.engine.feeds.trigger_feed import TriggerEvent
from relay_client.triggers.flows import Trigger

__all__ = ["RecentFirings"]

_TRIGGERS_MAX = 500
_FIRINGS_MAX = 1_000
_LINGER_S = 60.0
"""How long a trigger is followed after it leaves the manager's list. A one-shot's firing may arrive later."""


class RecentFirings:
    """Subscribes to triggers and keeps their newest firings, starting with the last 24 hours of the event log."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._followers: dict[str, asyncio.Task[None]] = {}
        self._listed_at: dict[str, float] = {}
        self._patterns: dict[str, str] = {}
        self._firings: dict[tuple[str, str], TriggerEvent] = {}

    def follow(self, trigger: Trigger) -> None:
        trigger_id = trigger.trigger_id
        if trigger_id not in self._followers:
            if len(self._followers) >= _TRIGGERS_MAX:
                return
            self._followers[trigger_id] = asyncio.create_task(self._collect_firings(trigger_id))
        self._listed_at[trigger_id] = time.monotonic()
        self._patterns[trigger_id] = pattern_text(trigger.pattern())

    def follow_only(self, triggers: Iterable[Trigger]) -> None:
        """Follow these triggers, and stop following those that ended a while ago."""
        for trigger in triggers:
            self.follow(trigger)
        for ended in [one for one, listed in self._listed_at.items() if time.monotonic() - listed > _LINGER_S]:
            self._followers.pop(ended).cancel()
            del self._listed_at[ended]
        needed = self._listed_at.keys() | {trigger_id for trigger_id, _ in self._firings}
        self._patterns = {one: text for one, text in self._patterns.items() if one in needed}

    def pattern(self, trigger_id: str) -> str:
        """Return the pattern of a firing's trigger in words, also after the trigger has ended."""
        return self._patterns.get(trigger_id, "")

    def newest(self) -> list[TriggerEvent]:
        return sorted(self._firings.values(), key=lambda event: -event.fired_at_ns)[:_FIRINGS_MAX]

    async def _collect_firings(self, trigger_id: str) -> None:
        async with self._client.triggers.events(trigger_id, start=datetime.now(UTC) - timedelta(days=1)) as events:
            async for event in events:
                self._firings[trigger_id, event.match_id] = event
                if len(self._firings) > 2 * _FIRINGS_MAX:
                    self._firings = {(one.trigger_id, one.match_id): one for one in self.newest()}
