"""The fields of a state that only REST provides, such as Binance's open interest."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from relay.model.periods import MINUTE_NS, SECOND_NS

__all__ = ["PolledFields"]

_VALID_NS = 180 * SECOND_NS
"""How long polled values stay valid. With many contracts, each poll waits long for the request budget."""
_VALID_AFTER_FAILURE_NS = 60 * SECOND_NS
_INTERVAL = "funding_interval_seconds"
_DOUBTED_NS = _VALID_NS + MINUTE_NS
"""After this time, the polled interval is newer than a change of the schedule. A poll's answer may be a minute old."""


class PolledFields:
    """Adds the values of the last poll to the channel's messages until they expire."""

    def __init__(self) -> None:
        self._values: dict[str, Any] = {}
        self._polled_ns = 0
        self._valid_ns = _VALID_NS
        self._due_ns = 0
        self._doubted_seconds = 0
        self._doubted_until_ns = 0

    def on_polled(self, message: Any, now_ns: int) -> None:
        """Remember the fields that a poll has returned."""
        self._values = {field.name: value for field, value in message.ListFields() if field.name != "ticker"}
        self._polled_ns = now_ns
        self._valid_ns = _VALID_NS

    def on_failed(self) -> None:
        """Let the values expire sooner, because a poll has failed."""
        self._valid_ns = _VALID_AFTER_FAILURE_NS

    def add_to(self, messages: Iterable[Any], now_ns: int) -> None:
        """Set the polled fields in each message. An expired field is set empty, which removes it from the state."""
        if not self._values:
            return
        is_valid = now_ns - self._polled_ns < self._valid_ns
        for message in messages:
            for name, value in self._values.items():
                setattr(message, name, value if is_valid else type(value)())
            if _INTERVAL in self._values and self._is_interval_doubted(message.funding_time, now_ns):
                message.funding_interval_seconds = 0

    def _is_interval_doubted(self, due_ns: int, now_ns: int) -> bool:
        """Return whether the next settlement has moved by another step than the interval, which may be out of date."""
        seconds = self._values[_INTERVAL]
        if due_ns and self._due_ns not in (0, due_ns) and abs(due_ns - self._due_ns - seconds * SECOND_NS) > MINUTE_NS:
            self._doubted_seconds = seconds
            self._doubted_until_ns = now_ns + _DOUBTED_NS
        self._due_ns = due_ns or self._due_ns
        return bool(seconds == self._doubted_seconds and now_ns < self._doubted_until_ns)
