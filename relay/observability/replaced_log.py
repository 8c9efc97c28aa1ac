"""Remembers which log the jobs have read, and that it was replaced, until an operator acknowledges that.

::

    CHECKPOINTS/log/TOPIC            the ids of the cluster and the topic
    CHECKPOINTS/log/TOPIC.replaced   when other ids were first found
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

__all__ = ["CHECKPOINTS", "acknowledge_replacement", "record_topic_identity", "replacement_warning"]

CHECKPOINTS = "checkpoints"
"""The jobs' folder in a data folder."""
_FOLDER = "log"
_SUFFIX = ".replaced"


def record_topic_identity(checkpoints: Path, topic: str, identity: str, *, at: str) -> bool:
    """Save a topic's identity; return whether a different one was saved before.

    Raises:
        OSError: the identity cannot be saved. A later call detects the replacement again.
    """
    path = checkpoints / _FOLDER / topic
    known = path.read_text() if path.exists() else ""
    if known == identity:
        return False
    path.parent.mkdir(parents=True, exist_ok=True)
    if known:
        _write_atomically(path.with_name(topic + _SUFFIX), at)
    _write_atomically(path, identity)
    return bool(known)


def replacement_warning(checkpoints: Path) -> str:
    """Return the warning about a replaced event log that no operator has acknowledged yet; empty if there is none."""
    times = {}
    for path in _replacement_files(checkpoints):
        with suppress(OSError):
            times[path.stem] = path.read_text()
    if not times:
        return ""
    return (
        f"the event log was replaced ({', '.join(times)}; noticed at {max(times.values())}), and what only the old one "
        "held is lost; see `relay data list` for missing time, then run `relay log acknowledge`"
    )


def acknowledge_replacement(checkpoints: Path) -> list[str]:
    """Clear the warning about a replaced event log; return the topics that it named."""
    notes = _replacement_files(checkpoints)
    for path in notes:
        path.unlink(missing_ok=True)
    return [path.stem for path in notes]


def _replacement_files(checkpoints: Path) -> list[Path]:
    with suppress(OSError):
        return sorted((checkpoints / _FOLDER).glob(f"*{_SUFFIX}"))
    return []


def _write_atomically(path: Path, text: str) -> None:
    draft = path.with_name(f"{path.name}.draft")
    with draft.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    draft.replace(path)
