"""The loop of ``relay notify``: reads the inbox, looks at the relay and its disk, and sends what is due."""

from __future__ import annotations

import threading
import time
from collections.abc import Collection, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import structlog

from relay.disk.usage import disk_state
from relay.errors import RelayError, RetryableError
from relay.observability import Counters
from relay.observability.replaced_log import CHECKPOINTS, replacement_warning
from relay_client.client import Client
from relay_client.events.stream import EventStream
from relay_client.events.values import Priority, UserEvent
from relay_client.notify.conditions import HealthNoticeTracker
from relay_client.notify.day_grades import DayGrades
from relay_client.notify.destinations import Destination
from relay_client.notify.notices import Notice, event_to_notice, is_repeat
from relay_client.notify.pacing import NoticeScheduler
from relay_client.notify.verdict_watch import VerdictWatch
from relay_client.values.relay_info import RelayInfo

__all__ = ["Notifier"]

_LOG = structlog.get_logger(__name__)
_POLL_S = 0.25
_EVENTS_PER_POLL = 1_000
_PROBE_S = 5
_CHECK_EVERY_NS = 5 * 10**9
_SEND_NS = 120 * 10**9
"""The timeout of a whole send. Apprise limits only each read, so a very slow response could last forever."""
_LAST_SEND_S = 15


class _SendAttempt(NamedTuple):
    is_accepted: Future[bool]
    deadline_ns: int


class Notifier:
    """Forwards user events and health notices. Only :meth:`stop` and :meth:`warnings` are thread-safe."""

    def __init__(
        self,
        client: Client,
        destinations: Sequence[Destination],
        *,
        address: str,
        user: str | None,
        data_folder: Path | None,
        is_daily: bool = False,
    ) -> None:
        self._client = client
        self._destinations = destinations
        self._user = user
        self._data_folder = data_folder
        self._pacer = NoticeScheduler(len(destinations))
        self._verdicts = (
            None if data_folder is None else VerdictWatch(data_folder, is_daily=is_daily, grades=DayGrades(client))
        )
        self._conditions = HealthNoticeTracker(address)
        self._relay: RelayInfo | None = None
        self._stopping = threading.Event()
        self._final_notice: Notice | None = None
        self._next_check_ns = 0
        self._disk_left = "the disk cannot be read"
        self._attempts: dict[int, _SendAttempt] = {}
        self.counters = Counters()

    def run(self) -> None:
        """Work until :meth:`stop`.

        Raises:
            RelayError: the relay permanently refuses this user. The error is also sent as a final notice.
        """
        try:
            while not self._stopping.is_set():
                self._forward_event_stream()
        except RelayError as error:
            self._final_notice = Notice.from_untrusted_text("Notifications have stopped", str(error), is_problem=True)
            raise
        finally:
            self._finish_sending()

    def stop(self, final_notice: Notice | None = None) -> None:
        """End :meth:`run`. Pass a final notice to send if the stop is unexpected."""
        self._final_notice = final_notice
        self._stopping.set()

    def warnings(self) -> list[str]:
        """Return a warning for each failing destination, for the status page."""
        return [
            f"{self._destinations[index].name} accepts no notification; see its log" for index in self._pacer.failing
        ]

    def _forward_event_stream(self) -> None:
        """Run the main loop on one event stream. Once connected, it survives outages, so no event is read twice."""
        with (
            suppress(RetryableError),
            self._client.events(acknowledge=False, user=self._user) as events,
        ):
            while not self._stopping.is_set():
                self._check_health()
                self._collect_send_results()
                self._start_sends()
                self._queue_events(events)
            # Send before the stream is closed, because closing may wait for a relay that is down.
            self._finish_sending()

    def _finish_sending(self) -> None:
        """Send the final notice, if any, and wait for running sends, so that a restart does not repeat them."""
        final_notice = self._final_notice
        self._final_notice = None
        unsent = set()
        if final_notice is not None:
            self._pacer.add(final_notice)
            unsent = set(range(len(self._destinations)))
        deadline_s = time.monotonic() + _LAST_SEND_S
        while True:
            self._collect_send_results()
            unsent -= self._start_sends(last_for=unsent)
            running = [one.is_accepted for one in self._attempts.values()]
            if not wait(running, timeout=deadline_s - time.monotonic(), return_when=FIRST_COMPLETED).done:
                self._attempts.clear()
                return

    def _queue_events(self, events: EventStream) -> None:
        if not self._pacer.has_room:
            self._stopping.wait(_POLL_S)
        for count in range(_EVENTS_PER_POLL):
            if not self._pacer.has_room or (event := events.next(timeout=0 if count else _POLL_S)) is None:
                return
            if is_repeat(event):
                _acknowledge(event)
            elif event.priority is not Priority.INFORMATIONAL:
                self.counters.add("notify.events")
                self._pacer.add(self._event_to_notice(event), partial(_acknowledge, replace(event, data=b"")))

    def _event_to_notice(self, event: UserEvent) -> Notice:
        return event_to_notice(
            event, simulates=lambda ticker: self._relay is not None and self._relay.simulates(ticker)
        )

    def _check_health(self) -> None:
        if time.monotonic_ns() < self._next_check_ns:
            return
        trouble = self._probe_relay()
        now_ns = time.monotonic_ns()
        self._next_check_ns = now_ns + _CHECK_EVERY_NS
        new_notices = (
            self._conditions.on_relay_health(trouble, now_ns),
            self._disk_notice(now_ns),
            self._event_log_notice(now_ns),
        )
        for notice in filter(None, new_notices):
            self._pacer.add(notice)
        if self._verdicts is not None:
            for notice, acknowledge in self._verdicts.poll(self._disk_left):
                self._pacer.add(notice, acknowledge)

    def _probe_relay(self) -> str:
        try:
            self._relay = self._client.probe(timeout=_PROBE_S)
        except RetryableError:
            return "no answer"
        return "" if self._relay.manager_available else "its manager is unavailable"

    def _event_log_notice(self, now_ns: int) -> Notice | None:
        if self._data_folder is None:
            return None
        return self._conditions.on_event_log_health(replacement_warning(self._data_folder / CHECKPOINTS), now_ns)

    def _disk_notice(self, now_ns: int) -> Notice | None:
        if self._data_folder is None:
            return None
        try:
            disk = disk_state(self._data_folder, time.time())
        except OSError as error:
            return self._conditions.on_disk_health(
                f"the disk of {self._data_folder} cannot be read: {error.strerror}", now_ns
            )
        lasting = "" if disk.days_left is None else f", for about {disk.days_left:,.0f} days"
        self._disk_left = f"{disk.free_bytes / 1e9:,.1f} GB of the disk are left{lasting}"
        return self._conditions.on_disk_health(disk.warning, now_ns, is_full=disk.is_full)

    def _start_sends(self, last_for: Collection[int] = ()) -> set[int]:
        """Start the due sends and return their destinations. Each has a thread, so one that hangs delays no other."""
        now_ns = time.monotonic_ns()
        started = set()
        for index, notice in self._pacer.due(now_ns, last_for=last_for):
            is_accepted: Future[bool] = Future()
            self._attempts[index] = _SendAttempt(is_accepted, now_ns + _SEND_NS)
            arguments = (self._destinations[index], notice, is_accepted)
            threading.Thread(target=_send, args=arguments, name="relay-notify-send", daemon=True).start()
            started.add(index)
        return started

    def _collect_send_results(self) -> None:
        now_ns = time.monotonic_ns()
        for index, attempt in list(self._attempts.items()):
            has_ended = attempt.is_accepted.done()
            if not has_ended and now_ns < attempt.deadline_ns:
                continue
            del self._attempts[index]
            if has_ended and attempt.is_accepted.result():
                self.counters.add("notify.sent")
                self._pacer.on_sent(index, now_ns)
            else:
                self.counters.add("notify.failed")
                _LOG.warning("notification_failed", destination=self._destinations[index].name)
                self._pacer.on_failed(index, now_ns)


def _send(destination: Destination, notice: Notice, is_accepted: Future[bool]) -> None:
    outcome = False
    try:
        outcome = destination.send(notice)
    finally:
        is_accepted.set_result(outcome)


def _acknowledge(event: UserEvent) -> None:
    # If the event's stream has closed, this fails; the event stays in the inbox and is sent again.
    with suppress(RelayError):
        event.acknowledge()
