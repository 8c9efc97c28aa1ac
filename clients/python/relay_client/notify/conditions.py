"""Notices about the relay, its disk and its log, which no event in an inbox can bring. No I/O."""

from __future__ import annotations

from relay.model.periods import SECOND_NS
from relay.protocol.alarms import Alarm
from relay_client.notify.notices import Notice

__all__ = ["Conditions"]

_PATIENCE_NS = 60 * SECOND_NS
"""Longer than the restart of a part."""
_RELAY_CALM_NS = 20 * SECOND_NS
_DISK_CALM_NS = 180 * SECOND_NS
_REMINDER_NS = 86_400 * SECOND_NS


class Conditions:
    """Takes what was seen, with the monotonic time, and returns what is news."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._relay = Alarm(_RELAY_CALM_NS)
        self._away_ns: int | None = None
        self._down_ns = 0
        self._disk = Alarm(_DISK_CALM_NS)
        self._disk_ns = 0
        self._was_full = False
        self._log_warning = ""
        self._log_ns = 0

    def on_relay(self, trouble: str, now_ns: int) -> Notice | None:
        """Take why the relay does not work, or an empty text if it does."""
        if not trouble:
            self._away_ns = None
            if (back_ns := self._relay.rest(now_ns)) is None:
                return None
            seconds = (back_ns - self._down_ns) // SECOND_NS
            body = f"{self._address} answers again after {seconds:,} s. `relay record list` shows what was missed."
            return Notice.of_text("The relay is back", body)
        self._relay.disturb()
        if self._away_ns is None:
            self._away_ns = now_ns
        if now_ns - self._away_ns < _PATIENCE_NS or not self._relay.sound(now_ns):
            return None
        self._down_ns = self._away_ns
        seconds = (now_ns - self._away_ns) // SECOND_NS
        body = f"{self._address}: {trouble}, for {seconds:,} s. No alert arrives until it is back."
        return Notice.of_text("The relay is down", body, is_problem=True)

    def on_disk(self, warning: str, now_ns: int, *, is_full: bool = False) -> Notice | None:
        """Take the disk's warning, or an empty text. It is repeated daily, and at once when the disk has filled up."""
        if not warning:
            if self._disk.rest(now_ns) is None:
                return None
            self._was_full = False
            return Notice.of_text("The relay's disk has room again", "`relay status` shows how long it will last.")
        is_news = self._disk.sound(now_ns) or (is_full and not self._was_full)
        if not is_news and now_ns - self._disk_ns < _REMINDER_NS:
            return None
        self._disk_ns = now_ns
        self._was_full = is_full
        return Notice.of_text("The relay's disk", warning, is_problem=True)

    def on_log(self, warning: str, now_ns: int) -> Notice | None:
        """Take the warning about a replaced log, or an empty text. It is repeated daily until it is acknowledged."""
        is_news = bool(warning) and (not self._log_warning or now_ns - self._log_ns >= _REMINDER_NS)
        self._log_warning = warning
        if not is_news:
            return None
        self._log_ns = now_ns
        return Notice.of_text("The relay's event log was replaced", warning, is_problem=True)
