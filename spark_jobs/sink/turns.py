"""Lets the two jobs that write ``market.ticks`` take turns, so that neither stores a trade that the other has."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from dataclasses import replace

from relay.tables.store.series_files import SeriesFiles, SeriesFileWriter

__all__ = ["TICK_WRITERS"]


class _TickWriters:
    """State shared by the two jobs, which always run in one driver under the lease of the job "ticks"."""

    def __init__(self) -> None:
        self.turn = threading.Lock()
        self._fetched: dict[str, int] = {}

    def note(self, fetched: Iterable[SeriesFiles]) -> None:
        """Remember the highest ids that were fetched."""
        for ticker, number in (item for part in fetched for item in part.highest.items()):
            self._fetched[ticker] = max(number, self._fetched.get(ticker, number))

    def aware(self, writer: SeriesFileWriter) -> SeriesFileWriter:
        """Return a writer of live ticks that also checks for duplicates among ids that a fetch has already stored."""
        ahead = {t: number for t, number in self._fetched.items() if number > writer.highest.get(t, number)}
        return replace(writer, highest={**writer.highest, **ahead}) if ahead else writer


TICK_WRITERS = _TickWriters()
