"""A pytest plugin: ``--journal FILE`` appends lines of JSON: the start of each test, then its outcome and cost."""

from __future__ import annotations

import faulthandler
import json
import os
import sys
import time
import traceback
from collections.abc import Generator
from dataclasses import asdict, dataclass
from pathlib import Path

import psutil
import pytest

from tests.runner.lane import ROOT_VARIABLE

COLLECTION = "(collection)"
"""Stands for a test in the entry that says how many tests follow, and what it cost to find them."""
_BEGUN = "begun"
_EXIT_S = 120.0
_READINGS_MAX = 5
_REASON_CHARACTERS_MAX = 2_000
_MEASURED_FROM_S = 0.2
"""Listing the processes takes milliseconds, so the CPU time of quick tests is booked on a later one of their file."""


@dataclass(slots=True)
class Entry:
    """One line of a journal."""

    test: str
    outcome: str = "passed"
    reason: str = ""
    elapsed_s: float = 0.0
    cpu_s: float = 0.0
    selected: int = 0

    @property
    def file(self) -> str:
        return self.test.partition("::")[0]


def read_journal(path: Path, *, has_ended: bool) -> list[Entry]:
    """Return the entries that are written whole. A test during which its pytest has ended counts as failed."""
    if not path.exists():
        return []
    *lines, _ = path.read_text().split("\n")
    entries = [Entry(**json.loads(line)) for line in lines]
    if has_ended and entries and entries[-1].outcome == _BEGUN:
        entries[-1].outcome = "failed"
    return [entry for entry in entries if entry.outcome != _BEGUN]


def tree_cpu_s(root: psutil.Process) -> float:
    """Return the CPU time of a process and its descendants, whether they still run or were waited for.

    A process that is waited for between the reading of its parent and its own counts in neither. So the tree is then
    read again.
    """
    for _ in range(_READINGS_MAX):
        total_s, is_whole = _read_tree(root)
        if is_whole:
            break
    return total_s


def _read_tree(root: psutil.Process) -> tuple[float, bool]:
    total_s = 0.0
    is_whole = True
    for process in (root, *root.children(recursive=True)):
        try:
            times = process.cpu_times()
        except psutil.Error:
            is_whole = False
        else:
            total_s += times.user + times.system + times.children_user + times.children_system
    return total_s, is_whole


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--journal", type=Path, help="append each test's outcome and cost to this file")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.journal:
        config.pluginmanager.register(Journal(config.option.journal))


class Journal:
    """Writes the entries. A shared fixture is booked on the tests during which it starts, runs and ends."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._root = psutil.Process(int(os.environ.pop(ROOT_VARIABLE, os.getpid())))
        self._booked_cpu_s = 0.0
        self._started_s = time.perf_counter()
        self._entry = Entry(COLLECTION)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self._write(Entry(report.nodeid, report.outcome, _reason(report)))

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        elapsed_s = time.perf_counter() - self._started_s
        self._write(Entry(COLLECTION, "", elapsed_s=elapsed_s, cpu_s=self._book(), selected=len(session.items)))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
        self._entry = Entry(item.nodeid)
        started_s = time.perf_counter()
        try:
            self._write(Entry(item.nodeid, _BEGUN))
            return (yield)
        except BaseException as stop:
            failure = _interrupted_failure(stop)
            if failure is not None:
                traceback.print_exception(failure, file=sys.__stdout__)
                self._entry.outcome = "failed"
            elif self._entry.outcome != "failed":
                self._entry.outcome = "stopped"
            raise
        finally:
            self._entry.elapsed_s = time.perf_counter() - started_s
            ends_file = nextitem is None or nextitem.path != item.path
            if ends_file or self._entry.elapsed_s >= _MEASURED_FROM_S:
                self._entry.cpu_s = self._book()
            self._write(self._entry)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed and self._entry.outcome != "failed":
            self._entry.outcome = report.outcome
            self._entry.reason = _reason(report)

    @pytest.hookimpl(trylast=True)
    def pytest_unconfigure(self) -> None:
        """A thread that a test has left can keep Python from ending. Then print the stacks, and fail."""
        faulthandler.dump_traceback_later(_EXIT_S, exit=True, file=sys.__stderr__)

    def _book(self) -> float:
        spent_s = max(0.0, tree_cpu_s(self._root) - self._booked_cpu_s)
        self._booked_cpu_s += spent_s
        return spent_s

    def _write(self, entry: Entry) -> None:
        with self._path.open("a") as file:
            file.write(json.dumps(asdict(entry)) + "\n")


def _interrupted_failure(stop: BaseException) -> BaseException | None:
    """Return the failed assertion of a test that was stopped while it cleaned up."""
    earlier = stop.__context__
    while earlier is not None and not isinstance(earlier, AssertionError | pytest.fail.Exception):
        earlier = earlier.__context__
    return earlier


def _reason(report: pytest.TestReport | pytest.CollectReport) -> str:
    if hasattr(report, "wasxfail"):
        return f"expected to fail: {report.wasxfail}"
    if isinstance(report.longrepr, tuple):
        return report.longrepr[2].removeprefix("Skipped: ")
    return str(getattr(report.longrepr, "reprcrash", ""))[:_REASON_CHARACTERS_MAX]
