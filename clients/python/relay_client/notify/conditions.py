"""Notices about the relay and its disk, which no event in an inbox can bring. No I/O."""

from __future__ import annotations

from relay_client.notify.notices import Notice

__all__ = ["Conditions"]

_SECOND_NS = 10**9
_PATIENCE_NS = 60 * _SECOND_NS
"""Longer than the restart of a part."""
_DISK_EVERY_NS = 86_400 * _SECOND_NS


class Conditions:
    """Takes what was seen, with the monotonic time, and returns what is news."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._away_ns: int | None = None
        self._is_reported = False
        self._disk_ns: int | None = None

    def on_relay(self, trouble: str, now_ns: int) -> Notice | None:
        """Take why the relay does not work, or an empty text if it does."""
        if self._away_ns is None:
            self._away_ns = now_ns if trouble else None
            return None
        seconds = (now_ns - self._away_ns) // _SECOND_NS
        if not trouble:
            was_reported = self._is_reported
            self._away_ns = None
            self._is_reported = False
            body = f"{self._address} answers again after {seconds:,} s. `relay record list` shows what was missed."
            return Notice.of_text("The relay is back", body) if was_reported else None
        if self._is_reported or now_ns - self._away_ns < _PATIENCE_NS:
            return None
        self._is_reported = True
        body = f"{self._address}: {trouble}, for {seconds:,} s. No alert arrives until it is back."
        return Notice.of_text("The relay is down", body, is_problem=True)

    def on_disk(self, warning: str, now_ns: int) -> Notice | None:
        """Take the disk's warning, or an empty text."""
        if not warning or (self._disk_ns is not None and now_ns - self._disk_ns < _DISK_EVERY_NS):
            return None
        self._disk_ns = now_ns
        return Notice.of_text("The relay's disk", warning, is_problem=True)
