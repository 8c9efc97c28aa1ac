"""Warnings that point at the caller's line, however deep in the library they arise."""

from __future__ import annotations

import inspect
import warnings

__all__ = ["warn_caller"]


def warn_caller(text: str, category: type[Warning]) -> None:
    """Warn at the nearest line outside this package."""
    frame = inspect.currentframe()
    level = 1
    while frame is not None and frame.f_globals.get("__name__", "").startswith("relay_client."):
        frame = frame.f_back
        level += 1
    warnings.warn(text, category, stacklevel=level)
