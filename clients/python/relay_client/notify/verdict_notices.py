"""Notices about the daily verification: what it has found, and that it has failed or is overdue. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from relay.model.periods import HOUR_SECONDS
from relay.observability.next_verification import NextVerification
from relay.observability.verdict_note import VerdictNote
from relay_client.notify.notices import Notice

__all__ = ["VerdictNotices"]

_OVERDUE_HOURS = 12
"""The delay after which verification is reported as overdue: several times what the largest day takes."""
_FORGET_S = 12 * HOUR_SECONDS
"""How long a sent notice is remembered after its cause has disappeared from the verification's results.

A retried run clears its results and writes them again, which must not repeat the notices.
"""
_DATE_LENGTH = len("2026-01-31")
_UNVERIFIED = "unverified "


class VerdictNotices:
    """Turns the daily verification's results into notices, each reported once by its key. Times are Unix seconds.

    Args:
        reported: the keys of the notices that an earlier process has sent.
        is_daily: also send a one-line summary of each verified day.
    """

    def __init__(self, reported: Iterable[str], *, is_daily: bool, now_s: float) -> None:
        self._seen_s = dict.fromkeys(reported, now_s)
        self._is_daily = is_daily
        self._polled_s = now_s
        self._watching_since_s = now_s

    @property
    def reported(self) -> Collection[str]:
        """The keys of the reported notices that are still remembered."""
        return self._seen_s.keys()

    def poll(self, note: VerdictNote, pending: NextVerification | None, disk: str, now_s: float) -> dict[str, Notice]:
        """Return the notices that have not been reported yet, by their keys."""
        if abs(now_s - self._polled_s) > HOUR_SECONDS:
            # Restart the overdue timer: the machine was suspended or its clock was set, so the jobs could not run.
            self._watching_since_s = now_s
        self._polled_s = now_s
        present = {} if pending is None else self._overdue_notices(pending, now_s)
        present.update(self._result_notices(note, disk))
        new_notices = {key: notice for key, notice in present.items() if key not in self._seen_s}
        self._seen_s.update(dict.fromkeys(present, now_s))
        for key, seen_s in list(self._seen_s.items()):
            if now_s - seen_s > _FORGET_S and not key.startswith(_UNVERIFIED):
                del self._seen_s[key]
        return new_notices

    def _result_notices(self, note: VerdictNote, disk: str) -> Iterator[tuple[str, Notice]]:
        for title, lines, is_problem in (
            ("Stored data differ", note.differences, True),
            ("A market could not be verified", note.failures, True),
            ("Candles probably follow another convention", note.conventions, False),
        ):
            for line in lines:
                yield line, Notice.from_untrusted_text(title, f"{line}. See `relay verify`.", is_problem=is_problem)
        if self._is_daily and note.summary:
            yield note.summary[:_DATE_LENGTH], Notice.from_untrusted_text("The relay's day", f"{note.summary}; {disk}.")

    def _overdue_notices(self, day: NextVerification, now_s: float) -> dict[str, Notice]:
        if now_s < day.due_s:
            return self._clear_overdue_alarms()
        if day.failure:
            body = f"The daily verification {day.failure}. It is tried again each hour; see the log of the jobs."
        elif now_s - max(day.due_s, self._watching_since_s) >= _OVERDUE_HOURS * HOUR_SECONDS:
            body = (
                f"The daily verification is {_OVERDUE_HOURS} hours overdue: the jobs are down, or it hangs or is short "
                "of CPU. See `relay status`."
            )
        else:
            return {}
        return {
            _UNVERIFIED + day.date: Notice.from_untrusted_text(f"{day.date} is not verified", body, is_problem=True)
        }

    def _clear_overdue_alarms(self) -> dict[str, Notice]:
        alarms = [key for key in self._seen_s if key.startswith(_UNVERIFIED)]
        if not alarms:
            return {}
        for key in alarms:
            del self._seen_s[key]
        notice = Notice.from_untrusted_text(
            "The daily verification works again", "`relay data list` shows the verdicts."
        )
        return {f"no longer {max(alarms)}": notice}
