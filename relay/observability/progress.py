"""The progress bar of long calls and commands."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from typing import Any

__all__ = ["is_interactive", "progress_bar"]


def is_interactive() -> bool:
    """Return whether a person is watching: standard error is a terminal, or this is a notebook kernel."""
    return "ipykernel" in sys.modules or (sys.stderr is not None and sys.stderr.isatty())


@contextmanager
def progress_bar(label: str) -> Iterator[Callable[[float], None]]:
    """Yield a function that takes the fraction done. The bar appears at its first call, and only if interactive."""
    with ExitStack() as stack:

        @cache
        def bar() -> Any:
            from tqdm import tqdm

            return stack.enter_context(tqdm(desc=label, total=1, leave=False, bar_format="{l_bar}{bar}| {elapsed}"))

        def show(fraction: float) -> None:
            if is_interactive():
                bar().n = min(fraction, 1)
                bar().refresh()

        yield show
