"""Former names of renamed metrics. Each is exported beside its current name, so existing dashboards keep working."""

from __future__ import annotations

from typing import Final

__all__ = ["RELEASED_METRICS", "legacy_metric_name"]

RELEASED_METRICS: Final[dict[str, str]] = {
    # Gateway and manager
    "broadcast.unencodable": "broadcast.unfit",
    "live.publish.reconnects": "live.publish.redialled",
    "manager.commit_notifications.received": "manager.hints.received",
    "manager.outcomes.no_subscriber": "manager.outcomes.unheard",
    "manager.periods.unpublished": "manager.periods.untold",
    "manager.triggers.unpublished": "manager.triggers.untold",
    "manager.reconnects": "manager.redialled",
    "publisher.reconnects": "publisher.redialled",
    #
    # Ingestor
    "broker.reconnects": "broker.redialled",
    "history.gaps": "history.holes",
    "feed.gaps": "feed.holes",
    "live.*.polls": "live.*.looks",
    "live.*.polls.failed": "live.*.looks.failed",
    "live.*.stalled": "live.*.muted",
    #
    # Spark jobs
    "bars.gaps_forgotten": "bars.holes_forgotten",
    "bars.republished": "bars.told_again",
    "bars.tickers.invalidated": "bars.tickers.doubted",
    "bars.unencodable": "bars.unfit",
    "history.batches.buffered": "history.batches.held",
    "history.listings.implausible": "history.listings.doubted",
    "notifications.dropped": "hints.dropped",
    "notifications.sent": "hints.sent",
    "triggers.buffered": "triggers.held",
    "triggers.expired": "triggers.let_go",
    "triggers.matcher.all_partials_overflow": "triggers.matcher.begun_overflow",
    "triggers.matcher.buffer_overflow": "triggers.matcher.held_overflow",
    "triggers.partial_matches": "triggers.begun",
    "triggers.republished": "triggers.told_again",
}
"""Current name to released name. One ``*`` stands for a variable part, such as an exchange."""


def legacy_metric_name(name: str) -> str | None:
    """Return the released name of a metric, or None if it has only one name."""
    for current, released in RELEASED_METRICS.items():
        prefix, star, suffix = current.partition("*")
        if name == current:
            return released
        if star and name.startswith(prefix) and name.endswith(suffix):
            return released.replace("*", name.removeprefix(prefix).removesuffix(suffix))
    return None
