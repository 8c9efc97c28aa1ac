"""Remembers which log the jobs have read, and that it was replaced, until an operator acknowledges that.

::

    CHECKPOINTS/log/TOPIC            the ids of the cluster and the topic
    CHECKPOINTS/log/TOPIC.replaced   when other ids were first found
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

__all__ = ["CHECKPOINTS", "acknowledge_replacement", "note_topic", "replacement_warning"]

CHECKPOINTS = "checkpoints"
"""The jobs' folder in a data folder."""
_FOLDER = "log"
_SUFFIX = ".replaced"


def note_topic(checkpoints: Path, topic: str, identity: str, *, at: str) -> bool:
    """Note a topic's identity; return whether it had another one.

    Raises:
        OSError: it cannot be noted. A later call finds the replacement again.
    """
    path = checkpoints / _FOLDER / topic
    known = path.read_text() if path.exists() else ""
    if known == identity:
        return False
    path.parent.mkdir(parents=True, exist_ok=True)
    if known:
        _write(path.with_name(topic + _SUFFIX), at)
    _write(path, identity)
    return bool(known)


def replacement_warning(checkpoints: Path) -> str:
    """Return what an operator has yet to acknowledge; empty if there is nothing."""
    times = {}
    for path in _notes(checkpoints):
        with suppress(OSError):
            times[path.stem] = path.read_text()
    if not times:
        return ""
    return (
        f"the event log was replaced ({', '.join(times)}; noticed at {max(times.values())}), and what only the old one "
        "held is lost; see `relay data list` for missing time, then run `relay log acknowledge`"
    )


def acknowledge_replacement(checkpoints: Path) -> list[str]:
    """End the warning; return the topics that it named."""
    notes = _notes(checkpoints)
    for path in notes:
        path.unlink(missing_ok=True)
    return [path.stem for path in notes]


def _notes(checkpoints: Path) -> list[Path]:
    with suppress(OSError):
        return sorted((checkpoints / _FOLDER).glob(f"*{_SUFFIX}"))
    return []


def _write(path: Path, text: str) -> None:
    draft = path.with_name(f"{path.name}.draft")
    with draft.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    draft.replace(path)
