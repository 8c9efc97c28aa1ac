"""Notices about the health of the relay, its disk and its log, which cannot be delivered as user events. No I/O."""

from __future__ import annotations

from relay.model.periods import DAY_NS, SECOND_NS
from relay.protocol.alarms import Alarm
from relay_client.notify.notices import Notice

__all__ = ["HealthNoticeTracker"]

_DOWN_AFTER_NS = 60 * SECOND_NS
"""How long the relay must be unavailable before it is reported as down. A process restart takes less."""
_RELAY_RECOVERY_NS = 20 * SECOND_NS
_DISK_RECOVERY_NS = 180 * SECOND_NS
_REMINDER_NS = DAY_NS


class HealthNoticeTracker:
    """Turns the results of health checks into notices of changes, and daily reminders. Times are monotonic."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._relay = Alarm(_RELAY_RECOVERY_NS)
        self._failing_since_ns: int | None = None
        self._down_ns = 0
        self._disk = Alarm(_DISK_RECOVERY_NS)
        self._disk_ns = 0
        self._was_full = False
        self._log_warning = ""
        self._log_ns = 0

    def on_relay_health(self, trouble: str, now_ns: int) -> Notice | None:
        """Return a notice if the relay has gone down or recovered. ``trouble`` is the failure, or empty if it works."""
        if not trouble:
            self._failing_since_ns = None
            if (back_ns := self._relay.on_healthy(now_ns)) is None:
                return None
            seconds = (back_ns - self._down_ns) // SECOND_NS
            body = f"{self._address} answers again after {seconds:,} s. `relay record list` shows what was missed."
            return Notice.from_untrusted_text("The relay is back", body)
        self._relay.on_unhealthy()
        if self._failing_since_ns is None:
            self._failing_since_ns = now_ns
        if now_ns - self._failing_since_ns < _DOWN_AFTER_NS or not self._relay.raise_alarm(now_ns):
            return None
        self._down_ns = self._failing_since_ns
        seconds = (now_ns - self._failing_since_ns) // SECOND_NS
        body = f"{self._address}: {trouble}, for {seconds:,} s. No alert arrives until it is back."
        return Notice.from_untrusted_text("The relay is down", body, is_problem=True)

    def on_disk_health(self, warning: str, now_ns: int, *, is_full: bool = False) -> Notice | None:
        """Return a notice if the disk's warning is new, has cleared or is a day old, or the disk has just filled up."""
        if not warning:
            if self._disk.on_healthy(now_ns) is None:
                return None
            self._was_full = False
            return Notice.from_untrusted_text(
                "The relay's disk has room again", "`relay status` shows how long it will last."
            )
        should_report = self._disk.raise_alarm(now_ns) or (is_full and not self._was_full)
        if not should_report and now_ns - self._disk_ns < _REMINDER_NS:
            return None
        self._disk_ns = now_ns
        self._was_full = is_full
        return Notice.from_untrusted_text("The relay's disk", warning, is_problem=True)

    def on_event_log_health(self, warning: str, now_ns: int) -> Notice | None:
        """Return a notice that the event log was replaced, at once and then daily until ``warning`` is empty."""
        should_report = bool(warning) and (not self._log_warning or now_ns - self._log_ns >= _REMINDER_NS)
        self._log_warning = warning
        if not should_report:
            return None
        self._log_ns = now_ns
        return Notice.from_untrusted_text("The relay's event log was replaced", warning, is_problem=True)
