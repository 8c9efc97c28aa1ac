"""The supervisor: starts the processes, waits until they are ready, restarts those that die, and stops them."""

from __future__ import annotations

import errno
import os
import signal
import threading
import time
from collections.abc import Callable, Generator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from relay.disk.room import FREE_BY_HAND, SpaceNeed, ensure_reserve_file, low_space_message, release_reserve_if_full
from relay.disk.usage import MAKE_ROOM
from relay.errors import RelayError, RetryableError, SettingsError
from relay.protocol.codes import ErrorCode
from relay.supervisor.children import Child, check_can_start, is_ready, stop_all
from relay.supervisor.folder.backup import remove_leftover_hard_links
from relay.supervisor.folder.budget_keeper import DiskBudgetMonitor
from relay.supervisor.folder.data_folder import RESTART_LEVEL, DataFolder, check_data_folder
from relay.supervisor.folder.data_source import record_price_source
from relay.supervisor.folder.environment_file import (
    ENVIRONMENT_FILE,
    create_environment_file,
    edited_environment,
    read_environment_file,
)
from relay.supervisor.folder.event_log import LOG_PARTS, choose_event_log, log_folder
from relay.supervisor.folder.folder_exchanges import remember_exchanges
from relay.supervisor.folder.moved_tables import adopt_moved_tables
from relay.supervisor.kafka_server import is_prepared
from relay.supervisor.planning.class_archive import remove_old_archives
from relay.supervisor.planning.ingestors import adopt_orphaned_spills
from relay.supervisor.planning.keys import open_keys, status_token
from relay.supervisor.planning.layout import config_file_of, prepare_platform_layout, prepared_kafka
from relay.supervisor.planning.managers import check_manager_count, cluster_ports
from relay.supervisor.planning.optional_ports import OPTIONAL_PORTS, with_free_ports
from relay.supervisor.planning.plan import archive_part
from relay.supervisor.replacement import RollingRestart, new_layout
from relay.supervisor.replan import fixed_settings
from relay.supervisor.restart_requests import RestartRequest, forget_requests, next_request
from relay.supervisor.settings import UpSettings
from relay.supervisor.start_watch import AdaptiveStartTimeout
from relay.supervisor.status_page import query_errors
from relay.transport.ports import port_holder

__all__ = ["Supervisor"]

Reporter = Callable[[str], None]
_LEFTOVERS_S = 15.0
"""The time within which processes notice that their supervisor was killed, and exit."""
_WARN_EVERY_S = 86_400
_STEADY_ROOM_S = 2.0
"""How long disk space must stay free before a log server starts, since whatever filled the disk may do so again."""


class Supervisor:
    """Runs the platform's processes under one data folder.

    Args:
        settings: what to run and where.
        report: receives progress messages.
        overrides, config: the command-line values and the file that the settings came from; a restart reads them again.

    Raises:
        SettingsError: another supervisor holds the folder, a port is taken, or Java is missing.
        RetryableError: the disk is full.
    """

    def __init__(
        self,
        settings: UpSettings,
        report: Reporter,
        *,
        overrides: Mapping[str, Any] | None = None,
        config: Path | None = None,
    ) -> None:
        self._overrides = overrides or {}
        self._config = config
        self._environment: Mapping[str, str] = os.environ
        self._fixed: dict[str, str] = {}
        self._request: RestartRequest | None = None
        self._restart: Generator[None] | None = None
        self._settings = settings
        self._reporter = report
        self._stopping = threading.Event()
        self._folder = check_data_folder(settings.data_folder)
        release_reserve_if_full(self._folder)
        if lack := low_space_message(self._folder, SpaceNeed.LOG_START):
            raise RetryableError(f"nothing was started, because the disk is full: {lack}; {FREE_BY_HAND}")
        self._data = DataFolder(self._folder)
        create_environment_file(self._folder)
        self._file_variables = read_environment_file(self._folder) or {}
        self._is_full = False
        self._is_log_waiting = False
        self._is_state_due = False
        self._last_disk_error = ""
        self._children: list[Child] = []
        self._archiving: Child | None = None
        self._archive = ""
        self._budget = DiskBudgetMonitor(self._folder, lambda: (self._settings, self._environment))
        self.config_file = config_file_of(settings)
        self.web_url = ""

    def prepare(self) -> None:
        """Check ports, find Java, fetch jars, write settings, format Kafka's storage."""
        settings = self._settings.model_copy(update={"event_log": choose_event_log(self._settings)})
        ports = settings.ports
        uses_kafka = settings.event_log == "kafka"
        deadline_s = time.monotonic() + (0.0 if self._data.was_stopped_cleanly else _LEFTOVERS_S)
        self._report_unread_variables()
        self._check_memory(settings)
        check_manager_count(settings)
        open_keys(settings)
        needed = ports.model_dump(exclude=None if settings.spark_workers else {"spark_master"})
        for name in (
            "manager_cluster",
            "web",
            "eventlog_status" if uses_kafka else "kafka_controller",
            *OPTIONAL_PORTS,
        ):
            del needed[name]
        for name, port in [*needed.items(), *(("manager_cluster", port) for port in cluster_ports(settings))]:
            holder = self._port_holder(port, until_s=deadline_s)
            if holder:
                raise SettingsError(
                    f"port {port} ({name}) is taken{holder}; stop it, or set RELAY_UP_PORTS__{name.upper()}"
                )
        settings = with_free_ports(settings, self._report)
        adopt_moved_tables(settings.tables(), report=self._report)
        record_price_source(settings, self._report)
        self._remember_exchanges(settings)
        remove_leftover_hard_links(self._folder)
        adopt_orphaned_spills(settings)
        forget_requests(self._folder)
        layout = prepare_platform_layout(settings, self._report, parent_pid=os.getpid(), running={})
        self.config_file.write_text(layout.config)
        self._settings = settings
        self._fixed = fixed_settings(settings)
        self._archive = layout.class_archive
        self.web_url = next((one.ready_url.removesuffix("health") for one in layout.parts if one.name == "web"), "")
        self._children = [Child(part, self._folder / "logs" / f"{part.title}.log") for part in layout.parts]

    def _report_unread_variables(self) -> None:
        if unread := sorted(self._file_variables.keys() - self._environment.keys()):
            self._report(
                f"warning: this start lacks {', '.join(unread)} of {self._folder / ENVIRONMENT_FILE}, which only the "
                "service and `relay restart` read; set them in your shell, or run `relay restart`"
            )

    def _check_memory(self, settings: UpSettings) -> None:
        """Check the memory. Too little is an error for a new folder, and a warning for an existing one.

        A folder that has been recording may get by, with few markets or with swap.
        """
        sizing = settings.sizing()
        lack = sizing.lack(settings.event_log or "kafka")
        if lack and not log_folder(settings).is_dir():
            raise SettingsError(f"{lack}; use a larger machine, or raise up.memory_mebibytes to try it all the same")
        self._report(f"memory: {sizing}; event log: {settings.event_log}")
        if lack:
            self._report(f"warning: {lack}")

    def start(self, *, needs_jobs: bool = True) -> None:
        """Start every process and wait until all are ready.

        Args:
            needs_jobs: if false, late jobs do not fail the start, nor does any late process once an ingestor works.
                They catch up from the log and the spill, whereas a stop would lose books and quotes.

        Raises:
            RetryableError: names the processes that are not ready in time, with their last errors.
            SettingsError: a process rejects its settings.
            RelayError: a process keeps failing; includes that process's own error.
        """
        self._is_state_due = True
        self._watch_disk()
        self._budget.start()
        self.poll()
        watches = {
            child: AdaptiveStartTimeout(self._settings.ready_seconds, time.monotonic()) for child in self._children
        }
        jobs_due_s = time.monotonic() + self._settings.ready_seconds
        while not self._stopping.is_set():
            self.poll()
            waiting = [child for child in self._children if not child.ready]
            for child in waiting:
                check_can_start(child)
            if not waiting:
                return
            now_s = time.monotonic()
            if now_s > jobs_due_s and not needs_jobs and [child.part.name for child in waiting] == ["history"]:
                self._report(f"the jobs are still starting (log: {waiting[0].log}); feeds are recorded meanwhile")
                return
            late = [child for child in waiting if child.is_late(watches[child], now_s)]
            # Give up only when all have timed out: they may be waiting for a busy one, such as a log that checks its
            # files.
            if len(late) == len(waiting):
                logs = "; ".join(f"{child.part.title}: {child.failure_reason()}" for child in waiting)
                if not needs_jobs and any(child.ready and child.part.hands_over for child in self._children):
                    self._report(f"not ready yet: {logs}; feeds are recorded meanwhile, see `relay status`")
                    return
                raise RetryableError(
                    f"not ready after {self._settings.ready_seconds} s (the setting up.ready_seconds): {logs}",
                    code=ErrorCode.TIMEOUT,
                )
            self._stopping.wait(0.1)

    def poll(self) -> None:
        """Start the processes that are due, notice exits and check readiness. A full disk is reported, not fatal."""
        now_s = time.monotonic()
        for child in self._children:
            try:
                self._poll_child(child, now_s)
            except OSError as error:
                child.start_at_s = child.policy.died(now_s)
                self._report_disk_error(error, f"{child.part.title} cannot be started")
        if self._is_state_due:
            parts = [_state_entry(child) for child in self._children]
            try:
                self._data.write_state(parts, is_restarting=self._restart is not None)
            except OSError as error:
                self._report_disk_error(error, "what relay status shows is out of date")
            else:
                self._is_state_due = False
                self._last_disk_error = ""

    def _poll_child(self, child: Child, now_s: float) -> None:
        if child.is_retiring:
            return
        if child.start_at_s is not None:
            if child.part.name in LOG_PARTS:
                self._postpone_log_start(child, now_s)
            if now_s >= child.start_at_s:
                if child.part.name == "kafka":
                    self._restore_kafka()
                child.start(now_s)
                self._is_state_due = True
        elif (code := child.exit_code()) is not None:
            # Kill the dead process's children, which would keep its data locked against the restarted process.
            child.signal(signal.SIGKILL, group=True)
            child.start_at_s = child.policy.died(now_s)
            child.ready = False
            pause_s = child.start_at_s - now_s
            self._report(f"{child.part.title} {child.record_exit(code)}; restarting in {pause_s:.1f} s")
            self._is_state_due = True
        elif not child.ready and is_ready(child.part, child.pid):
            child.ready = True
            self._report(f"{child.part.title} is ready")
            for error in query_errors(child.part.ready_url, status_token(self._settings)):
                self._report(error)
            self._is_state_due = True

    def _postpone_log_start(self, child: Child, now_s: float) -> None:
        """Postpone a log server's start while the disk has no room for its recovery."""
        lack = low_space_message(self._folder / child.part.name, SpaceNeed.LOG_START)
        if lack:
            child.start_at_s = now_s + _STEADY_ROOM_S
        if lack and not self._is_log_waiting:
            self._report(f"{child.part.title} waits for room: {lack}")
        self._is_log_waiting = bool(lack)

    def _restore_kafka(self) -> None:
        """Write the settings and format the storage again if they were removed, as a start of the platform would."""
        if self._settings.event_log != "kafka" or is_prepared(self._folder / "kafka"):
            return
        self._report(f"warning: Kafka's files in {self._folder / 'kafka'} are gone, and are created again")
        try:
            prepared_kafka(self._settings, self._report)
        except RelayError as error:
            self._report(str(error))

    def _watch_disk(self) -> None:
        is_full = bool(low_space_message(self._folder, SpaceNeed.SPILL if self._is_full else SpaceNeed.FEEDS))
        if is_full != self._is_full:
            full = f"warning: the disk of {self._folder} is full, so nothing new is stored; {MAKE_ROOM}"
            self._report(full if is_full else "the disk has room again")
        self._is_full = is_full
        ensure_reserve_file(self._folder)

    def archive_classes(self) -> None:
        """Once for each installation: let a low-priority process write the archive that speeds up later starts."""
        remove_old_archives()
        if not self._archive or Path(self._archive).exists():
            return
        part = archive_part(self.config_file)
        self._archiving = Child(part, self._folder / "logs" / f"{part.title}.log")
        self._archiving.start(time.monotonic())

    def _reap_archiver(self) -> None:
        if self._archiving is not None and self._archiving.exit_code() is not None:
            self._archiving.signal(signal.SIGKILL, group=True)
            self._archiving = None

    def run_until_stopped(self) -> None:
        """Supervise the processes until :meth:`request_stop`."""
        warned_s = float("-inf")
        while not self._stopping.wait(0.25 if self._restart is None else 0.05):
            self._continue_restart()
            self.poll()
            self._watch_disk()
            self._reap_archiver()
            for child in self._children:
                child.rotate_log()
            if (warning := self._budget.warning) and time.monotonic() - warned_s >= _WARN_EVERY_S:
                warned_s = time.monotonic()
                self._report(f"warning: {warning}")

    def _continue_restart(self) -> None:
        if self._restart is None and (request := next_request(self._folder)) is not None:
            self._request = request
            self._restart = self._restart_steps(request.environment)
            self._is_state_due = True
        if self._restart is None:
            return
        try:
            next(self._restart)
        except StopIteration:
            self._end_restart("all parts have been replaced", 0)
        except _RefusedError as error:
            self._end_restart(str(error), 2)
        except Exception as error:  # noqa: BLE001 - a restart that breaks must not stop the platform
            self._end_restart(f"the restart has failed: {error}", 1)

    def _restart_steps(self, variables: Mapping[str, str]) -> Generator[None]:
        settings = self._settings
        urls = {child.part.name: child.part.ready_url for child in self._children}
        request = {
            "level": RESTART_LEVEL,
            "overrides": self._overrides,
            "config": self._config,
            "fixed": self._fixed,
            "replay_speed": settings.replay_speed,
            "ports": settings.ports.model_dump(),
            "running": {name: urlsplit(url).port for name, url in urls.items() if url},
        }
        in_file = read_environment_file(self._folder)
        edited = self._file_variables if in_file is None else in_file
        environment = edited_environment(self._environment, self._file_variables, edited) | dict(variables)
        try:
            layout, own = yield from new_layout(request, environment)
        except SettingsError as error:
            raise _RefusedError(str(error)) from error
        self._report_variables(environment, variables, is_file_read=in_file is not None)
        settings = settings.model_copy(update=own)
        replacement = RollingRestart(
            self._children,
            settings,
            config_file=self.config_file,
            token=status_token(settings),
            report=self._report,
            environment=environment,
        )
        yield from replacement.run(layout)
        self._environment = environment
        # Apply the settings last. Otherwise a new disk budget could delete data that a new retention is meant to keep.
        self._settings = settings
        self._file_variables = edited
        self._remember_exchanges(settings)

    def _remember_exchanges(self, settings: UpSettings) -> None:
        try:
            remember_exchanges(settings)
        except OSError as error:
            self._report_disk_error(error, "the next start needs the setting up.exchanges again")

    def _report_variables(self, new: Mapping[str, str], given: Mapping[str, str], *, is_file_read: bool) -> None:
        """Name the variables that a restart changes, but not their values, which may be secrets."""
        old = self._environment
        path = self._folder / ENVIRONMENT_FILE
        changed = {name for name, value in new.items() if old.get(name) != value}
        unknown = set() if is_file_read else {name for name in new if name.startswith("RELAY_")} - given.keys()
        lines = {
            "from the command's environment": changed & given.keys(),
            f"from {path}": changed - given.keys(),
            "removed": old.keys() - new.keys(),
            f"warning: {path} cannot be read, so these stay in force until the platform stops": unknown,
        }
        for text, names in lines.items():
            if names:
                self._report(f"{text}: {', '.join(sorted(names))}")

    def _end_restart(self, text: str, exit_code: int) -> None:
        request = self._request
        self._request = self._restart = None
        try:
            adopt_orphaned_spills(self._settings, [child.part.name for child in self._children])
        except OSError as error:
            self._report_disk_error(error, "records of an ingestor that has ended wait for the next restart")
        self._is_state_due = True
        self.poll()
        self._report(text)
        if request is not None:
            request.tell(text, exit_code)

    def request_stop(self) -> None:
        """End :meth:`start` and :meth:`run_until_stopped`; safe from a signal handler."""
        self._stopping.set()

    @property
    def is_ready(self) -> bool:
        """Whether every process has become ready since it was last started."""
        return all(child.ready for child in self._children)

    @property
    def stopping(self) -> bool:
        """Whether a stop was requested."""
        return self._stopping.is_set()

    def stop(self) -> None:
        """Stop all processes and release the folder."""
        if self._restart is not None:
            self._restart.close()
        if self._archiving is not None:
            self._archiving.signal(signal.SIGKILL, group=True)
        killed = stop_all(self._children, within_s=self._settings.stop_seconds)
        if killed:
            self._report(f"had to kill {', '.join(killed)}")
        self._budget.close()
        self._data.release(killed)

    def _port_holder(self, port: int, *, until_s: float) -> str:
        """Describe the process that holds a port, after waiting until ``until_s`` for leftover processes to exit."""
        is_reported = False
        while holder := port_holder(f"tcp://{self._settings.host}:{port}"):
            if self._stopping.is_set() or time.monotonic() > until_s:
                break
            if not is_reported:
                self._report(f"an earlier relay up was killed; waiting for what holds port {port}{holder}")
                is_reported = True
            self._stopping.wait(0.1)
        return holder

    def _report(self, text: str) -> None:
        # The output may be a file on the full disk, which must not stop the supervisor.
        with suppress(OSError):
            self._reporter(text)
        if self._request is not None:
            self._request.tell(text)

    def _report_disk_error(self, error: OSError, consequence: str) -> None:
        """Report a disk error once, not at every poll."""
        what = "disk full" if error.errno in (errno.ENOSPC, errno.EDQUOT) else f"disk error ({error.strerror})"
        text = f"{what} at {self._folder}: {consequence}; free some space, the parts then continue by themselves"
        if text != self._last_disk_error:
            self._report(text)
        self._last_disk_error = text


class _RefusedError(RelayError):
    """A restart was refused before anything was touched."""


def _state_entry(child: Child) -> dict[str, object]:
    return {
        "name": child.part.name,
        "pid": child.pid,
        "ready_url": child.part.ready_url,
        "ready_port": child.part.ready_port,
        "deaths": child.policy.deaths,
        "log": str(child.log),
        "last_death": child.last_death,
    }
