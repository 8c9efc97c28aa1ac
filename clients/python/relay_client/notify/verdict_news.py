"""Notices about the daily verification: what it has found, and that it has failed or is overdue. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from relay.model.periods import HOUR_SECONDS
from relay.observability.next_verification import NextVerification
from relay.observability.verdict_note import VerdictNote
from relay_client.notify.notices import Notice

__all__ = ["VerdictNews"]

_OVERDUE_HOURS = 12
"""Several times what the largest day takes."""
_FORGET_S = 12 * HOUR_SECONDS
"""A run that is tried again empties the note, and then writes the same lines."""
_DATE_LENGTH = len("2026-01-31")
_UNVERIFIED = "unverified "


class VerdictNews:
    """Each notice has a key, and each key is told once. Times are seconds since 1970.

    Args:
        told: the keys that an earlier process has sent.
        is_daily: the line on each verified day is wanted.
    """

    def __init__(self, told: Iterable[str], *, is_daily: bool, now_s: float) -> None:
        self._seen_s = dict.fromkeys(told, now_s)
        self._is_daily = is_daily
        self._looked_s = now_s
        self._watching_since_s = now_s

    @property
    def told(self) -> Collection[str]:
        """The keys that are still remembered."""
        return self._seen_s.keys()

    def look(self, note: VerdictNote, awaited: NextVerification | None, disk: str, now_s: float) -> dict[str, Notice]:
        """Return the notices that are news, by their keys."""
        if abs(now_s - self._looked_s) > HOUR_SECONDS:
            # The machine was suspended or its clock was set, so the jobs have not had that time.
            self._watching_since_s = now_s
        self._looked_s = now_s
        present = {} if awaited is None else self._of_awaited(awaited, now_s)
        present.update(self._of_note(note, disk))
        news = {key: notice for key, notice in present.items() if key not in self._seen_s}
        self._seen_s.update(dict.fromkeys(present, now_s))
        for key, seen_s in list(self._seen_s.items()):
            if now_s - seen_s > _FORGET_S and not key.startswith(_UNVERIFIED):
                del self._seen_s[key]
        return news

    def _of_note(self, note: VerdictNote, disk: str) -> Iterator[tuple[str, Notice]]:
        for title, lines, is_problem in (
            ("Stored data differ", note.differences, True),
            ("A market could not be verified", note.failures, True),
            ("Candles probably follow another convention", note.conventions, False),
        ):
            for line in lines:
                yield line, Notice.of_text(title, f"{line}. See `relay verify`.", is_problem=is_problem)
        if self._is_daily and note.summary:
            yield note.summary[:_DATE_LENGTH], Notice.of_text("The relay's day", f"{note.summary}; {disk}.")

    def _of_awaited(self, day: NextVerification, now_s: float) -> dict[str, Notice]:
        if now_s < day.due_s:
            return self._end_alarm()
        if day.failure:
            body = f"The daily verification {day.failure}. It is tried again each hour; see the log of the jobs."
        elif now_s - max(day.due_s, self._watching_since_s) >= _OVERDUE_HOURS * HOUR_SECONDS:
            body = (
                f"The daily verification is {_OVERDUE_HOURS} hours overdue: the jobs are down, or it hangs or is short "
                "of CPU. See `relay status`."
            )
        else:
            return {}
        return {_UNVERIFIED + day.date: Notice.of_text(f"{day.date} is not verified", body, is_problem=True)}

    def _end_alarm(self) -> dict[str, Notice]:
        alarms = [key for key in self._seen_s if key.startswith(_UNVERIFIED)]
        if not alarms:
            return {}
        for key in alarms:
            del self._seen_s[key]
        notice = Notice.of_text("The daily verification works again", "`relay data list` shows the verdicts.")
        return {f"no longer {max(alarms)}": notice}
