"""Runs tiers of tests in lanes side by side. Arguments that it does not know go to pytest."""

from __future__ import annotations

import argparse
import contextlib
import os
import secrets
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from tests.runner import report, results
from tests.runner.journal import Entry, read_journal
from tests.runner.placement import LANES, PLATFORM_LANES, SOAK_LANES, TIMED_LANE
from tests.runner.tiers import TIERS, USUAL, is_under, look_up, may_hold

COSTS = Path("build/test-costs.tsv")
RUNS = Path("build/test-runs")
_LANES_AT_ONCE = 4
_RELEASE_LANES_AT_ONCE = 3
"""Most of these tests run a platform, which uses CPU for as long as it is up. More at once would only add work."""
_PROGRESS_EVERY_S = 30
_COSTLIEST_SHOWN = 25
_FEED_MARGIN_S = 300
"""For the checks at the end of the long feed."""
_INTERRUPT_AGAIN_S = 90
"""Python ignores a Ctrl-C that meets a finalizer. This is longer than a platform takes to stop."""
_OPTIONS_WITH_PATHS = ("--ignore", "--ignore-glob", "--deselect")
_EXIT_NO_TESTS = 5
_EXITS_OK = (0, _EXIT_NO_TESTS)
_EXITS_INTERRUPTED = (*_EXITS_OK, 2, 128 + signal.SIGINT)


@dataclass
class Lane:
    """One pytest, with its output and its journal in a folder."""

    name: str
    arguments: list[str]
    folder: Path
    takes_turns: bool = False
    process: subprocess.Popen[bytes] | None = None
    interrupted_s: float | None = None

    def start(self) -> None:
        command = [sys.executable, "-m", "tests.runner.lane", f"--journal={self._journal}", *self.arguments]
        with self._log.open("wb") as log:
            # In a session of its own. Told by the terminal too, a lane would hear Ctrl-C twice, and the second one
            # cuts short how it ends its brokers.
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def interrupt(self) -> None:
        now_s = time.monotonic()
        is_due = self.interrupted_s is None or now_s - self.interrupted_s > _INTERRUPT_AGAIN_S
        if self.process and self.is_running() and is_due:
            self.interrupted_s = now_s
            self.process.send_signal(signal.SIGINT)

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def is_broken(self) -> bool:
        """Whether a lane that has ended fails the run. Only an interrupted one may leave tests unfinished."""
        entries = self.entries()
        if self.process is None:
            return False
        if any(entry.outcome == "failed" for entry in entries):
            return True
        if self.interrupted_s is not None:
            # Python ends in several ways if it is interrupted while it starts.
            return bool(entries) and self.process.returncode not in _EXITS_INTERRUPTED
        return self.process.returncode not in _EXITS_OK or bool(report.unfinished(entries))

    def mark_if_broken(self) -> None:
        """Any test may have broken a lane in which none has failed, so a later run must repeat them all."""
        if self.is_broken() and not any(entry.outcome == "failed" for entry in self.entries()):
            self._journal.with_suffix(results.BROKEN).touch()

    def entries(self) -> list[Entry]:
        return read_journal(self._journal, has_ended=not self.is_running())

    def output(self) -> str:
        return self._log.read_text(errors="replace")

    @property
    def _journal(self) -> Path:
        return self.folder / f"{self.name}.jsonl"

    @property
    def _log(self) -> Path:
        return self.folder / f"{self.name}.log"


def selections(table: Mapping[str, str]) -> dict[str, list[str]]:
    """Return pytest's arguments for each lane: its own paths, without what other lanes have within them."""
    lanes: dict[str, list[str]] = {}
    for prefix, name in table.items():
        lanes.setdefault(name, []).append(prefix)
        for inner, other in table.items():
            if other != name and is_under(inner, prefix):
                lanes[name].append(f"--deselect={inner}" if "::" in inner else f"--ignore={inner}")
    return lanes


class Run:
    """Starts the lanes in their order, a few at a time, and reports on them."""

    def __init__(self, folder: Path, arguments: Sequence[str], lanes_at_once: int = _LANES_AT_ONCE) -> None:
        self._folder = folder
        self._lanes_at_once = lanes_at_once
        self._arguments = arguments
        self._lanes: list[Lane] = []
        self._shown: set[str] = set()
        self._named_failures: set[str] = set()
        self._started_s = time.monotonic()
        self._progress_due_s = _PROGRESS_EVERY_S
        self._is_time_up = False
        self._is_cancelled = False
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGPIPE, signal.SIGTERM):
            is_under_nohup = number == signal.SIGHUP and signal.getsignal(number) == signal.SIG_IGN
            if not is_under_nohup:
                signal.signal(number, self._cancel)

    def add(self, name: str, arguments: Sequence[str], *, takes_turns: bool = False) -> Lane:
        self._lanes.append(Lane(name, [*self._arguments, *arguments], self._folder, takes_turns))
        return self._lanes[-1]

    def to_the_end(self) -> None:
        while self._step():
            pass

    def search(self, seconds: float, lanes: Mapping[str, Sequence[str]]) -> None:
        """Run until the time is up. The last lane starts again, in another order, for as long as its tests pass."""
        *others, repeated = lanes
        for name in others:
            self.add(name, lanes[name])
        while not self._is_cancelled:
            seed = secrets.randbits(32)
            say(f"{repeated} run in the order of --shuffle={seed}")
            lane = self.add(f"{repeated}-{seed}", [*lanes[repeated], f"--shuffle={seed}"])
            while self._step() and lane.is_running() and self._elapsed_s() < seconds:
                pass
            has_passed = any(entry.outcome == "passed" for entry in lane.entries())
            if self._elapsed_s() >= seconds or not has_passed or self._is_cancelled:
                break
            if lane.is_broken():
                say("No further round starts, because this one has failed.")
                break
        while self._elapsed_s() < seconds and self._step():
            pass
        self._is_time_up = True
        self.to_the_end()
        say("Covered:", *report.covered(self._entries()))

    def conclude(self, earlier: str = "") -> int:
        """Write the costs, print the totals, and return the exit code.

        Args:
            earlier: what was left out because it has passed in earlier runs.
        """
        entries = self._entries()
        rows = ["\t".join(map(str, row)) for row in (report.COST_COLUMNS, *report.costs(entries))]
        COSTS.parent.mkdir(exist_ok=True)
        COSTS.write_text("\n".join(rows) + "\n")
        broken = [lane.name for lane in self._lanes if lane.is_broken()]
        if not earlier and not any(entry.outcome in ("passed", "failed") for entry in entries):
            say(f"expected a test that runs to its end, found none with {shlex.join(self._arguments)}")
            broken.append("the selection")
        if not broken and not self._is_cancelled:
            say(f"The costliest files, of those in {COSTS}:", *rows[: _COSTLIEST_SHOWN + 1])
        say(*(f"FAILED {entry.test}" for entry in entries if entry.outcome == "failed"), report.counts(entries))
        if self._is_cancelled:
            say(report.totals(entries, self._elapsed_s(), "CANCELLED") + earlier)
            return 130
        verdict = f"FAILED in {', '.join(broken)}" if broken else "OK"
        say(report.totals(entries, self._elapsed_s(), verdict) + earlier)
        return int(bool(broken))

    def _step(self) -> bool:
        """Return whether a lane is still running."""
        running = [lane for lane in self._lanes if lane.is_running()]
        for lane in self._lanes:
            if self._is_cancelled or (self._is_time_up and lane.name != TIMED_LANE):
                lane.interrupt()
            elif lane.process is None and self._has_room(lane, running):
                lane.start()
                running.append(lane)
            if lane.process and lane not in running and lane.name not in self._shown:
                self._shown.add(lane.name)
                lane.mark_if_broken()
                was_stopped_at_start = lane.interrupted_s is not None and not lane.entries()
                if lane.process.returncode != _EXIT_NO_TESTS and not was_stopped_at_start:
                    say(f"--- {lane.name}, after {report.clock(self._elapsed_s())}", lane.output().rstrip())
        if self._elapsed_s() >= self._progress_due_s:
            self._progress_due_s += _PROGRESS_EVERY_S
            journals = {lane.name: lane.entries() for lane in self._lanes}
            say(report.progress(journals, self._elapsed_s()))
            # A lane prints its tracebacks only at its end, which can be an hour away.
            failed = {
                one.test: one.reason for entries in journals.values() for one in entries if one.outcome == "failed"
            }
            say(*(f"  failed: {test}\n    {failed[test]}" for test in sorted(failed.keys() - self._named_failures)))
            self._named_failures = set(failed)
        if running and running[0].process:
            with contextlib.suppress(subprocess.TimeoutExpired):
                running[0].process.wait(0.5)
        return bool(running)

    def _has_room(self, lane: Lane, running: Sequence[Lane]) -> bool:
        if lane.takes_turns and any(other.takes_turns for other in running):
            return False
        return len(running) < self._lanes_at_once

    def _cancel(self, *_: object) -> None:
        self._is_cancelled = True

    def _elapsed_s(self) -> float:
        return time.monotonic() - self._started_s

    def _entries(self) -> list[Entry]:
        return [entry for lane in self._lanes for entry in lane.entries()]


def say(*lines: str) -> None:
    # SIGPIPE cancels the run, which must still end its lanes.
    with contextlib.suppress(BrokenPipeError):
        sys.stdout.write("".join(f"{line}\n" for line in lines))
        sys.stdout.flush()


def names_tests(arguments: Sequence[str]) -> bool:
    """Whether pytest's arguments select tests by their path."""
    given = [word for before, word in pairwise(["", *arguments]) if before not in _OPTIONS_WITH_PATHS]
    return any(Path(os.path.realpath(word)).is_relative_to(Path("tests").resolve()) for word in given)


def _run_tiers(options: argparse.Namespace, arguments: Sequence[str], folder: Path) -> int:
    wanted = TIERS if options.tiers == "all" else options.tiers.split(",")
    names = {name for prefix, name in LANES.items() if may_hold(prefix, wanted)}
    sources = results.sources_digest()
    arguments = [f"--tiers={options.tiers}", *arguments]
    earlier = ""
    if options.failed:
        failed = results.tests_with("failed", results.read_results(folder))
        if not failed:
            say(f"expected a failed test in {folder}, found none; --continue runs the tests that have not run yet")
            return 1
        names = {look_up(LANES, test) for test in failed}
        arguments.append(f"--failed-in={folder.resolve()}")
    elif options.continues:
        earlier = report.passed_earlier(results.read_results(folder), sources)
        arguments.append(f"--unless-passed-in={folder.resolve()}")
    journals = results.new_run(folder, sources, keeps_earlier=options.failed or options.continues)
    run = Run(journals, arguments, _RELEASE_LANES_AT_ONCE if "release" in wanted else _LANES_AT_ONCE)
    for name, selection in selections(LANES).items():
        if name in names:
            run.add(name, selection, takes_turns=name in PLATFORM_LANES and "release" not in wanted)
    run.to_the_end()
    return run.conclude(earlier)


def _search(options: argparse.Namespace, arguments: Sequence[str], folder: Path) -> int:
    seconds = options.minutes * 60
    os.environ["MARKET_RELAY_RANDOM_EXAMPLES"] = "1"
    os.environ.setdefault("MARKET_RELAY_SOAK_SECONDS", str(int(max(seconds - _FEED_MARGIN_S, 60))))
    journals = results.new_run(folder, results.sources_digest(), keeps_earlier=False)
    # Uncaptured, so that the seeds of tests that pass or are stopped are printed too.
    run = Run(journals, [f"--tiers={options.tiers}", "--capture=no", *arguments])
    run.search(seconds, {"selected": []} if names_tests(arguments) else selections(SOAK_LANES))
    return run.conclude()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("tiers")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--minutes", type=float, help="search for so long")
    mode.add_argument("--failed", action="store_true", help="run only the tests that have failed")
    mode.add_argument("--continue", action="store_true", dest="continues", help="run all that have not passed yet")
    options, arguments = parser.parse_known_args()
    tiers = options.tiers
    if names_tests(arguments) and options.minutes is None:
        if options.failed or options.continues:
            parser.error("expected no path beside --failed or --continue, found one; select with -k instead")
        tiers = ",".join(USUAL) if set(tiers.split(",")) <= set(USUAL) else tiers
        os.execv(sys.executable, [sys.executable, "-m", "tests.runner.lane", "-rfEs", f"--tiers={tiers}", *arguments])
    if not set(tiers.split(",")) <= {*TIERS, "all"}:
        parser.error(f"expected some of the tiers {','.join(TIERS)}, or all, found {tiers}")
    folder = RUNS / tiers
    with results.locked(folder):
        return (_run_tiers if options.minutes is None else _search)(options, arguments, folder)


if __name__ == "__main__":
    sys.exit(main())
