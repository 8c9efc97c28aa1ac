"""The run: record with the last release, upgrade, go through the schedule, and save what was stored."""

import json
import re
import time
from contextlib import closing
from functools import partial
from pathlib import Path

from relay.model.periods import DAY_SECONDS, SECOND_NS
from tests.upgrade import guides, routine
from tests.upgrade.journal import Journal
from tests.upgrade.schedule import MIDNIGHT_AT, UPGRADE_AT, Step, plan
from tests.upgrade.stage import Stage, pause

_START_SECONDS = 90
"""About how long the first start takes."""
_RELEASE_SECONDS_MIN = 90
_SETTLING_SECONDS = 90


def record(folder: Path, release: Path, head: Path, *, minutes: int, seed: int, only: str) -> None:
    """Leave everything that the comparison needs in a folder.

    Args:
        only: a regular expression that selects steps after the upgrade by their names.
    """
    # In the past, so that no file looks old enough to be removed.
    midnight_s = (int(time.time()) // DAY_SECONDS - 1) * DAY_SECONDS
    start_s = midnight_s - int(MIDNIGHT_AT * minutes * 60) - _START_SECONDS
    (folder / "run.json").write_text(json.dumps({"minutes": minutes, "seed": seed, "only": only}))
    with closing(Stage(folder, release, start_s)) as stage:
        journal = Journal(stage)
        if journal.attempt("start the release", stage.start):
            _Run(stage, journal, minutes).play(head, midnight_s * SECOND_NS, seed, re.compile(only))


class _Run:
    def __init__(self, stage: Stage, journal: Journal, minutes: int) -> None:
        self._stage = stage
        self._journal = journal
        self._length_ns = minutes * 60 * SECOND_NS
        self._pids: dict[str, int] = {}
        journal.attempt("add the recordings", partial(routine.add_recordings, stage))
        self._start_ns = stage.now_ns()

    def play(self, head: Path, midnight_ns: int, seed: int, only: re.Pattern[str]) -> None:
        stage = self._stage
        pause(_RELEASE_SECONDS_MIN)
        self._wait_for(UPGRADE_AT)
        self._journal.attempt("backup before the upgrade", partial(routine.back_up, stage, "backup-before"))
        self._take(Step("upgrade", partial(routine.upgrade, stage, head), True))
        for share, step in plan(stage, seed, self._start_ns, stage.now_ns()):
            if only.search(step.name):
                self._wait_for(share)
                self._take(step)
        self._wait_for(1)
        if only.search("daily verification"):
            self._take(Step("daily verification", partial(routine.await_daily_verification, stage, midnight_ns)))
        end_ns = stage.now_ns()
        self._take(Step("fetch funding", partial(routine.fetch_funding, stage)))
        # The last guide's back-fill keeps the simulated exchanges so busy that the feeds are late.
        self._take(Step("status at the end", partial(routine.wait_until_healthy, stage)))
        if only.search(f"guide {guides.LAST_PAGE}"):
            self._take(Step(f"guide {guides.LAST_PAGE}", partial(guides.follow, stage, guides.LAST_PAGE)))
        pause(_SETTLING_SECONDS - (stage.now_ns() - end_ns) / SECOND_NS)
        self._take(Step("read the tables", partial(routine.read_result, stage, self._start_ns, end_ns)))

    def _wait_for(self, share: float) -> None:
        pause((self._start_ns + share * self._length_ns - self._stage.now_ns()) / SECOND_NS)

    def _take(self, step: Step) -> None:
        if self._pids and self._stage.pids() != self._pids:
            self._journal.attempt("no part dies by itself", self._fail_for_deaths)
            self._journal.attempt("recover", self._stage.recover)
            self._pids = self._stage.pids()
        has_passed = self._journal.attempt(step.name, step.act)
        if step.is_fault:
            if not has_passed:
                self._journal.attempt("recover", self._stage.recover)
            self._pids = self._stage.pids()

    def _fail_for_deaths(self) -> None:
        raise AssertionError(f"expected the processes {self._pids}, found {self._stage.pids()}")
