"""Runs steps, and notes their times and failures. A failure does not end the run."""

import json
import sys
import traceback
from collections.abc import Callable

from relay.model.times import format_ns
from tests.upgrade.stage import Stage


def say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


class Journal:
    """It is saved as ``steps.json`` after each step."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._steps = []

    def attempt(self, name: str, act: Callable[[], object]) -> bool:
        """Run a step, and return whether it has passed."""
        start_ns = self._stage.now_ns()
        failure = ""
        try:
            act()
        except AssertionError as error:
            failure = str(error) or traceback.format_exc()
        except Exception:  # noqa: BLE001 - the remaining steps and the comparison are still worth the hour
            failure = traceback.format_exc()
        end_ns = self._stage.now_ns()
        self._steps.append({"name": name, "start_ns": start_ns, "end_ns": end_ns, "failure": failure})
        (self._stage.folder / "steps.json").write_text(json.dumps(self._steps, indent=1))
        say(f"{format_ns(start_ns)[11:19]} {(end_ns - start_ns) / 1e9:4.0f} s  {'FAILED' if failure else 'ok'}  {name}")
        if failure:
            say(failure[-2_000:])
        return not failure
