"""Reads the daily verification's results from a data folder, and records there which notices were sent."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from relay.observability.next_verification import read_next_verification
from relay.observability.replaced_log import CHECKPOINTS
from relay.observability.verdict_note import VerdictNote, read_note
from relay_client.notify.day_grades import DayGrades
from relay_client.notify.notices import Notice
from relay_client.notify.verdict_notices import VerdictNotices

__all__ = ["VerdictWatch"]


class VerdictWatch:
    """Polls the daily verification's results, and records the sent notices in ``notified.json``.

    If that file is lost or cannot be written, a restart repeats the last night's notices.

    Args:
        grades: adds the day's grades to the daily line.
    """

    def __init__(self, data_folder: Path, *, is_daily: bool, grades: DayGrades | None = None) -> None:
        self._grades = grades if is_daily else None
        self._checkpoints = data_folder / CHECKPOINTS
        self._path = self._checkpoints / "notified.json"
        self._sent: set[str] = set()
        with suppress(OSError, ValueError, TypeError):
            self._sent = set(map(str, json.loads(self._path.read_text())))
        self._notices = VerdictNotices(self._sent, is_daily=is_daily, now_s=time.time())

    def poll(self, disk: str) -> Iterator[tuple[Notice, Callable[[], None]]]:
        """Yield each new notice, with what to call once it is sent."""
        note = self._with_grades(read_note(self._checkpoints))
        pending = read_next_verification(self._checkpoints)
        for key, notice in self._notices.poll(note, pending, disk, time.time()).items():
            yield notice, partial(self._on_sent, key)

    def _with_grades(self, note: VerdictNote) -> VerdictNote:
        """Add the grades to a summary that is yet to be sent, and hold it back while they are being read."""
        date = note.summary.partition(":")[0]
        if self._grades is None or not date or date in self._notices.reported:
            return note
        grades = self._grades.poll(date)
        if grades is None:
            return replace(note, summary="")
        return replace(note, summary=f"{note.summary}; {grades}") if grades else note

    def _on_sent(self, key: str) -> None:
        self._sent.add(key)
        self._sent.intersection_update(self._notices.reported)
        draft = self._path.with_suffix(".draft")
        with suppress(OSError):
            draft.write_text(json.dumps(sorted(self._sent)))
            draft.replace(self._path)
