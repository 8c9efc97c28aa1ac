"""What the last verification of finished days has found, for the notifier, which reads no table."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

__all__ = ["VerdictNote", "read_note", "write_note"]

_NAME = "verified.json"


@dataclass(frozen=True, slots=True)
class VerdictNote:
    """The last verification's findings, stored as ``verified.json`` in the jobs' folder. The file is safe to delete.

    Attributes:
        differences: a line for each of the first few days whose verdict has newly become `differs`.
        summary: one line on the newest finished day; empty until all of it is verified. It begins with the date.
        conventions: a line for each probable convention of an exchange's candles that is new or has grown.
        failures: a line for each market that could not be verified, while the others were.
    """

    differences: tuple[str, ...] = ()
    summary: str = ""
    conventions: tuple[str, ...] = ()
    failures: tuple[str, ...] = ()


def write_note(checkpoints: Path, note: VerdictNote) -> None:
    """Replace the note in one step."""
    checkpoints.mkdir(parents=True, exist_ok=True)
    draft = checkpoints / f"{_NAME}.draft"
    draft.write_text(json.dumps(asdict(note)))
    draft.replace(checkpoints / _NAME)


def read_note(checkpoints: Path) -> VerdictNote:
    """Return the note; an empty one if it is absent or damaged."""
    try:
        fields = json.loads((checkpoints / _NAME).read_text())
        return VerdictNote(
            differences=tuple(map(str, fields["differences"])),
            summary=str(fields["summary"]),
            conventions=tuple(map(str, fields.get("conventions", ()))),
            failures=tuple(map(str, fields.get("failures", ()))),
        )
    except OSError, ValueError, LookupError, TypeError:
        return VerdictNote()
