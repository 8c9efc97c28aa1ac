"""The journals of the last whole run, and of those that went on from it. Also a pytest plugin that selects by them."""

from __future__ import annotations

import fcntl
import hashlib
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.runner.journal import COLLECTION, read_journal
from tests.runner.tiers import is_under

_SOURCES = "sources"
BROKEN = ".broken"
"""The suffix of a marker beside the journal of a lane that has failed although none of its tests has."""


class Result(NamedTuple):
    """How a test has last ended, and a digest of the sources at that time."""

    outcome: str
    sources: str


def sources_digest() -> str:
    """Return a digest of the files that git does not ignore; empty outside a checkout."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, capture_output=True, text=True, check=False)
    if listed.returncode:
        return ""
    digest = hashlib.sha256()
    for path in map(Path, sorted(listed.stdout.split("\0"))):
        if path.is_file():
            digest.update(bytes(path) + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()


def _runs(folder: Path) -> list[Path]:
    return sorted(folder.glob("[0-9]*"), key=lambda run: int(run.name))


def read_results(folder: Path) -> dict[str, Result]:
    """Return the last result of each test. A file that could not be collected stands for its tests."""
    results: dict[str, Result] = {}
    for run in _runs(folder):
        sources = (run / _SOURCES).read_text()
        for journal in run.glob("*.jsonl"):
            is_broken = journal.with_suffix(BROKEN).exists()
            for entry in read_journal(journal, has_ended=True):
                results.pop(entry.file, None)
                if entry.test != COLLECTION:
                    results[entry.test] = Result("failed" if is_broken else entry.outcome, sources)
    return results


def tests_with(outcome: str, results: dict[str, Result]) -> list[str]:
    return [test for test, result in results.items() if result.outcome == outcome]


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Keep a second runner from replacing the journals that the first one reads."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise SystemExit(f"expected one run at a time, found another that writes to {folder}; wait") from None
        yield


def new_run(folder: Path, sources: str, *, keeps_earlier: bool) -> Path:
    """Return an empty folder for the journals of a run."""
    if not keeps_earlier:
        for earlier in _runs(folder):
            shutil.rmtree(earlier)
    run = folder / str(len(_runs(folder)))
    run.mkdir()
    (run / _SOURCES).write_text(sources)
    return run


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--failed-in", type=Path, help="run only the tests that have failed, by the journals in a folder")
    parser.addoption("--unless-passed-in", type=Path, help="leave out the tests that have passed there")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.failed_in:
        config.pluginmanager.register(OnlyFailed(config.option.failed_in))
    if config.option.unless_passed_in:
        config.pluginmanager.register(UnlessPassed(config.option.unless_passed_in))


class OnlyFailed:
    """Selects the tests that have failed, and imports no other files."""

    def __init__(self, folder: Path) -> None:
        self._failed = tests_with("failed", read_results(folder))

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        path = collection_path.relative_to(config.rootpath).as_posix()
        is_wanted = any(is_under(test, path) or is_under(path, test) for test in self._failed)
        return None if is_wanted else True

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items[:] = [item for item in items if any(is_under(item.nodeid, test) for test in self._failed)]


class UnlessPassed:
    """Leaves out the tests that have passed. Skipped ones run again, because what they lacked may be there now."""

    def __init__(self, folder: Path) -> None:
        self._passed = set(tests_with("passed", read_results(folder)))

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items[:] = [item for item in items if item.nodeid not in self._passed]
