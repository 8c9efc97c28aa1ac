"""Rate-limits the Kafka client's own log, so that an unavailable broker does not fill the disk."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

__all__ = ["RepeatFilter"]


@dataclass(slots=True)
class _LastLogged:
    at: float
    left_out: int = 0


class RepeatFilter(logging.Filter):
    """Lets the first message of a kind pass, then one every interval, with the number of those left out.

    A kind is a level and the first word of the message: librdkafka's facility, such as ``FAIL`` for a connection that
    could not be made, which it retries up to forty times a second.

    Args:
        every_s: seconds between two messages of one kind.
        clock: monotonic seconds.
    """

    def __init__(self, every_s: float = 30.0, *, clock: Callable[[], float] = time.monotonic) -> None:
        super().__init__()
        self._every_s = every_s
        self._clock = clock
        self._last: dict[tuple[int, str], _LastLogged] = {}
        self._lock = threading.Lock()

    def filter(self, record: logging.LogRecord) -> bool:
        """Return whether the record is logged; changes its text when others were left out before it."""
        text = record.getMessage()
        kind = (record.levelno, text.partition(" ")[0])
        with self._lock:
            now = self._clock()
            last = self._last.get(kind)
            if last is not None and now - last.at < self._every_s:
                last.left_out += 1
                return False
            left_out = 0 if last is None else last.left_out
            self._last[kind] = _LastLogged(now)
        if left_out:
            record.msg = f"{text} (and {left_out} like it since the last)"
            record.args = None
        return True
