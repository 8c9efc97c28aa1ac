"""Which day the jobs verify next, and when. With that, the notifier notices a missing verdict while they are down."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

__all__ = ["NextVerification", "read_next_verification", "write_next_verification"]

_NAME = "awaited-day.json"


@dataclass(frozen=True, slots=True)
class NextVerification:
    """The next day to be verified, stored as ``awaited-day.json`` in the jobs' folder. The file is safe to delete.

    Attributes:
        due_s: when the day's verification should start, in seconds since 1970.
        failure: how the last try has ended, such as "was killed"; empty if none has failed.
    """

    date: str
    due_s: int
    failure: str = ""


def write_next_verification(checkpoints: Path, day: NextVerification | None) -> None:
    """Replace the file in one step, or remove it if no verdict is expected."""
    if day is None:
        (checkpoints / _NAME).unlink(missing_ok=True)
        return
    checkpoints.mkdir(parents=True, exist_ok=True)
    draft = checkpoints / f"{_NAME}.draft"
    draft.write_text(json.dumps(asdict(day)))
    draft.replace(checkpoints / _NAME)


def read_next_verification(checkpoints: Path) -> NextVerification | None:
    """Return the next scheduled verification; None if its file is absent or damaged."""
    try:
        fields = json.loads((checkpoints / _NAME).read_text())
        return NextVerification(str(fields["date"]), int(fields["due_s"]), str(fields["failure"]))
    except OSError, ValueError, LookupError, TypeError:
        return None
