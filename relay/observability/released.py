"""Released metric names. Each is exported beside its current name, so existing dashboards keep working."""

from __future__ import annotations

from typing import Final

__all__ = ["RELEASED_METRICS", "released_name"]

RELEASED_METRICS: Final[dict[str, str]] = {
    # Gateway and manager
    "manager.reconnects": "manager.redialled",
    #
    # Ingestor
    #
    # Spark jobs
}
"""Current name to released name. One ``*`` stands for a variable part, such as an exchange."""


def released_name(name: str) -> str | None:
    """Return the released name of a metric, or None if it has only one name."""
    for current, released in RELEASED_METRICS.items():
        prefix, star, suffix = current.partition("*")
        if name == current:
            return released
        if star and name.startswith(prefix) and name.endswith(suffix):
            return released.replace("*", name.removeprefix(prefix).removesuffix(suffix))
    return None
