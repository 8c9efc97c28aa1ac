"""Reads the grades of a day for the daily line, on a thread of its own, so that no alert waits for it."""

from __future__ import annotations

import threading
from concurrent.futures import Future

import structlog

from relay.errors import RelayError
from relay.model.graded_time import GradeTotals
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.times import parse_iso_ns
from relay_client.client import Client

__all__ = ["DayGrades"]

_LOG = structlog.get_logger(__name__)
_READ_S = 120
_KINDS = {TICK.name: "trades", QUOTE.name: "quotes", BOOK.name: "books"}
"""The kinds that can be more than received."""


class DayGrades:
    """Tells the grades of one day at a time."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._date = ""
        self._text: Future[str] = Future()

    def poll(self, date: str) -> str | None:
        """Return a text such as ``trades 99 % proved``; None while it is being read, and empty if it cannot be."""
        if date != self._date:
            self._date = date
            self._text = Future()
            threading.Thread(
                target=self._read, args=(date, self._text), name="relay-notify-grades", daemon=True
            ).start()
        return self._text.result() if self._text.done() else None

    def _read(self, date: str, result: Future[str]) -> None:
        text = ""
        try:
            text = ", ".join(filter(None, (self._headline(kind, date) for kind in _KINDS)))
        except RelayError as error:
            _LOG.warning("day_grades_unread", date=date, error=str(error))
        finally:
            # Whatever has failed, the daily line must still be sent.
            result.set_result(text)

    def _headline(self, kind: str, date: str) -> str:
        start_ns = parse_iso_ns(date)
        day = Range(start_ns, start_ns + DAY_NS)
        stored = self._client.inventory(kind=kind, since=date, timeout=_READ_S)
        headline = GradeTotals.of(one.grades.inside(day) for one in stored).headline
        return f"{_KINDS[kind]} {headline}" if headline else ""
