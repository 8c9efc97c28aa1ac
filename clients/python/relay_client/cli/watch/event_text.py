"""Formats events for ``relay watch``."""

from __future__ import annotations

from dataclasses import fields

from relay.model.times import format_ns
from relay_client.values.feed_events import FeedEvent, Gap

__all__ = ["event_text", "is_before_all"]


def is_before_all(event: object) -> bool:
    """Return whether an event is the gap before a ticker's first recorded trade, which is not a loss."""
    return isinstance(event, Gap) and event.is_before_all


def event_text(event: FeedEvent) -> str:
    """Return a line of text, or an empty one if the next event supersedes this one.

    The gap before a ticker's first recording arrives twice, as OPEN and then at once as UNFILLABLE. Only the second
    event is printed.
    """
    if not isinstance(event, Gap) or not is_before_all(event):
        return _format_event_fields(event)
    return "" if event.state == "OPEN" else str(event)


def _format_event_fields(event: FeedEvent) -> str:
    """Return the event's type and its non-empty values."""
    values = [(one.name, getattr(event, one.name)) for one in fields(event) if getattr(event, one.name) != one.default]
    reported = [
        f"{name} {_value_text(name, value)}" for name, value in values if value not in ("", None) and name != "text"
    ]
    text = getattr(event, "text", "")
    return "  ".join([type(event).__name__, *reported, *([text] if text else [])])


def _value_text(name: str, value: object) -> str:
    return format_ns(value) if name.endswith("_ns") and isinstance(value, int) and value else str(value)
