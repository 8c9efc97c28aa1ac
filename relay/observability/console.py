"""The console for tables. It fits a terminal's width, and truncates nothing."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from rich.console import Console, RenderableType
from rich.measure import measure_renderables
from rich.table import Column, Table

__all__ = ["live_display", "table_console"]

_WIDTH_MAX = 10_000
_WRAPPED_WIDTH_MIN = 20
"""Shorter texts, such as a date with its time, stay on one line."""


class _ColumnWidths(NamedTuple):
    """A column, the width at which none of its words is broken, and the width at which nothing is wrapped."""

    column: Column
    needed: int
    wanted: int


class _TerminalConsole(Console):
    """A console that splits a table that is too wide into several. Rich would truncate tickers, paths and numbers."""

    def print(self, *objects: Any, **options: Any) -> None:
        parts: list[Any] = []
        for one in objects:
            parts += self._split_to_fit(one) if isinstance(one, Table) else [one]
        super().print(*parts, **options)

    def _split_to_fit(self, table: Table) -> list[Table]:
        columns = [self._measure_column(column) for column in table.columns]
        if sum(one.wanted for one in columns) <= self._text_width(table, len(columns)):
            return [table]
        keys = columns[: _key_column_count(table)]
        groups = [list(keys)]
        for one in columns[len(keys) :]:
            group = [*groups[-1], one]
            is_full = sum(member.needed for member in group) > self._text_width(table, len(group))
            if is_full and len(groups[-1]) > len(keys):
                groups.append(list(keys))
            groups[-1].append(one)
        parts = [self._subtable(table, group) for group in groups]
        for part in parts[1:]:
            part.title = None
        return parts

    def _measure_column(self, column: Column) -> _ColumnWidths:
        unlimited = self.options.update_width(_WIDTH_MAX)
        word, line = measure_renderables(self, unlimited, [column.header, *column.cells])
        needed = line if column.no_wrap else min(line, max(word, _WRAPPED_WIDTH_MIN))
        return _ColumnWidths(column, needed, line)

    def _text_width(self, table: Table, column_count: int) -> int:
        """Return the width that padding and borders leave for text."""
        _, right, _, left = table.padding
        return self.width - column_count * (left + right + 1) - 1

    def _subtable(self, table: Table, group: list[_ColumnWidths]) -> Table:
        widths = [one.wanted for one in group]
        needs = [one.needed for one in group]
        places = range(len(group))
        for _ in range(sum(widths) - self._text_width(table, len(group))):
            # A word is broken over lines only when no other text can be wrapped any more.
            wrappable = [place for place in places if widths[place] > needs[place]]
            widths[max(wrappable or places, key=widths.__getitem__)] -= 1
        part = copy(table)
        part.columns = [
            replace(one.column, width=max(1, width), overflow="fold", no_wrap=False)
            for one, width in zip(group, widths, strict=True)
        ]
        return part


def _key_column_count(table: Table) -> int:
    """Return how many leading columns each piece of a split table repeats: one, or two if the first is not unique."""
    names = [str(cell) for column in table.columns[:1] for cell in column.cells]
    return 1 if len(set(names)) == len(names) else 2


def table_console() -> Console:
    """Return a console for standard output; without a terminal (and without ``COLUMNS``) no cell is wrapped."""
    if sys.stdout.isatty() or os.environ.get("COLUMNS"):
        return _TerminalConsole()
    return Console(width=_WIDTH_MAX)


@contextmanager
def live_display(*, screen: bool = False) -> Iterator[Callable[[RenderableType], None]]:
    """Yield a function that redraws the terminal's output. To a pipe it prints every update, which Rich would not.

    Args:
        screen: fill the terminal, and draw at each call instead of ten times a second.
    """
    from rich.live import Live

    console = table_console()
    if not console.is_interactive:
        yield console.print
        return
    with Live(console=console, auto_refresh=not screen, refresh_per_second=10, screen=screen) as live:
        yield partial(live.update, refresh=screen)
