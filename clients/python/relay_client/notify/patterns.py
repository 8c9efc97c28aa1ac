"""The patterns of triggers in words, which their events do not carry."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from relay.errors import AccessError, RelayError
from relay_client.cli.pattern_text import pattern_text
from relay_client.triggers.flows import Trigger

__all__ = ["Patterns"]

_READ_EVERY_NS = 30 * 10**9
_MISS_EVERY_NS = 5 * 10**9


class Patterns:
    """Reads the triggers ahead of their firings, because a one-shot leaves the relay's list when it fires."""

    def __init__(self, read: Callable[[], Iterable[Trigger]]) -> None:
        self._read = read
        self._listed: dict[str, Trigger] = {}
        self._listed_before: dict[str, Trigger] = {}
        self._refresh_ns = 0
        self._miss_ns = 0
        self._is_allowed = True

    def refresh(self, now_ns: int) -> None:
        """Read the list, if that is due."""
        if now_ns >= self._refresh_ns:
            self._refresh_ns = now_ns + _READ_EVERY_NS
            self._listed_before = self._listed
            self._listed = self._current()

    def text(self, trigger_id: str, *, now_ns: int) -> str:
        """Return a pattern, or an empty text: an alert is sent without it rather than not at all."""
        if self._find(trigger_id) is None and now_ns >= self._miss_ns:
            self._miss_ns = now_ns + _MISS_EVERY_NS
            self._listed = self._listed | self._current()
        trigger = self._find(trigger_id)
        return "" if trigger is None else pattern_text(trigger.pattern())

    def _find(self, trigger_id: str) -> Trigger | None:
        return self._listed.get(trigger_id) or self._listed_before.get(trigger_id)

    def _current(self) -> dict[str, Trigger]:
        if not self._is_allowed:
            return {}
        try:
            return {one.trigger_id: one for one in self._read()}
        except RelayError as error:
            # Each refusal would be a line in the audit log.
            self._is_allowed = not isinstance(error, AccessError)
            return self._listed
