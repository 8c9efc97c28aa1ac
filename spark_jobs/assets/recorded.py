"""Decides which recordings have begun or ended, by comparing the manager's list with ``market.recorded``. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

import pyarrow as pa

from relay.model.contracts import matches_market
from relay.protocol.recordings import series_added_ns
from relay.protocol.v1.recording_pb2 import Recording, RecordingState
from relay.tables.assets.presence import RecordingChange
from relay.tables.schema import RECORDED_COLUMNS

__all__ = ["RecordingLog", "Series"]

Series = tuple[str, str]
"""A ticker and a data kind."""


class RecordingLog:
    """Each series' last change.

    Args:
        stored: the rows of ``market.recorded``, oldest first.
        started_ns: since when the manager's list is followed. A recording may have come and gone before.
    """

    def __init__(self, stored: pa.Table, *, started_ns: int) -> None:
        self._last: dict[Series, RecordingChange] = {}
        self._started_ns = self._seen_ns = started_ns
        self.note(stored, started_ns)

    def changes(self, states: Sequence[RecordingState], stored: Iterable[Series]) -> pa.Table:
        """Return the rows to add, given the present recordings and the series that have new rows."""
        new = {series for series in stored if series not in self._last}
        recorded = self._starts(states, new)
        patterns = [state.recording for state in states if "*" in state.recording.name]
        found = dict.fromkeys(new, RecordingChange(self._started_ns, is_recorded=False))
        for series, last in self._last.items():
            if last.is_recorded and series not in recorded and not _is_matched(series, patterns):
                # It has ended since the previous list. A later time would make its totals null.
                found[series] = RecordingChange(max(self._seen_ns, last.time_ns + 1), is_recorded=False)
        for series, start_ns in recorded.items():
            last = self._last.get(series, RecordingChange(0, is_recorded=False))
            if not last.is_recorded:
                found[series] = RecordingChange(max(start_ns, last.time_ns + 1), is_recorded=True)
        rows = [dict(zip(RECORDED_COLUMNS.names, (*series, *found[series]), strict=True)) for series in sorted(found)]
        return pa.Table.from_pylist(rows, RECORDED_COLUMNS)

    def note(self, rows: pa.Table, seen_ns: int) -> None:
        """Take rows that are stored, and the time of the list that they came from."""
        for ticker, kind, *change in zip(*(column.to_pylist() for column in rows.columns), strict=True):
            self._last[ticker, kind] = RecordingChange(*change)
        self._seen_ns = seen_ns

    def _starts(self, states: Iterable[RecordingState], new: Collection[Series]) -> dict[Series, int]:
        """A pattern skips the kinds that a market lacks, so its series count only once they have rows."""
        starts: dict[Series, int] = {}
        for state in states:
            recording = state.recording
            is_pattern = "*" in recording.name
            for kind in recording.kinds:
                # A pattern gains a market when that is listed.
                start_ns = max(series_added_ns(recording, kind), self._seen_ns if is_pattern else 0)
                for series in ((ticker, kind) for ticker in state.tickers):
                    if not is_pattern or series in new or series in self._last:
                        starts[series] = min(start_ns, starts.get(series, start_ns))
        return starts


def _is_matched(series: Series, patterns: Iterable[Recording]) -> bool:
    """A pattern stands for no market while the market list cannot be read, and that is an outage."""
    ticker, kind = series
    return any(kind in one.kinds and matches_market(ticker, one.name) for one in patterns)
