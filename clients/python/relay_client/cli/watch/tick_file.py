"""Writes live ticks to a Parquet file."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from types import TracebackType

from relay_client.common.files import batch_writer, open_for_atomic_write
from relay_client.live.batches import DECIMAL_COLUMNS, ticks_to_record_batch
from relay_client.values.tick import Tick

__all__ = ["TickFile"]

_ROWS_MAX = 50_000


class TickFile:
    """A context manager that writes a file. Ctrl-C completes the file; any other error removes it."""

    def __init__(self, path: Path) -> None:
        self._ticks: list[Tick] = []
        with ExitStack() as stack:
            file = stack.enter_context(open_for_atomic_write(path))
            self._write = stack.enter_context(batch_writer(file, DECIMAL_COLUMNS, "parquet"))
            stack.callback(self._flush)
            self._stack = stack.pop_all()

    def append(self, tick: Tick) -> None:
        """Add a tick."""
        self._ticks.append(tick)
        if len(self._ticks) >= _ROWS_MAX:
            self._flush()

    def __enter__(self) -> TickFile:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, KeyboardInterrupt):
            self._stack.close()
        else:
            self._stack.__exit__(kind, error, trace)

    def _flush(self) -> None:
        if self._ticks:
            self._write(ticks_to_record_batch(self._ticks, is_scaled=False))
            self._ticks = []
