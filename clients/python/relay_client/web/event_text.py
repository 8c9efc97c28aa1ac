"""User events as sentences. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from relay.errors import RelayError
from relay.model.times import format_ns
from relay_client.common.arguments import checked_ticker
from relay_client.common.times import parse_time_ns
from relay_client.events.values import EventType, UserEvent
from relay_client.notify.notices import event_to_notice

__all__ = ["EventText", "FiredAlert", "event_text"]

_TEXT_MAX = 1_000
_TIME_FIELDS = ("fired_at", "time", "start", "since")


@dataclass(frozen=True, slots=True)
class FiredAlert:
    """The details of a trigger's firing. They come from its event, and so remain after the trigger has ended."""

    trigger_id: str
    pattern: str
    price: str | None
    is_late: bool


@dataclass(frozen=True, slots=True)
class EventText:
    """An event in words. `ticker` and `at` are the market and the time that it is about, if it names both."""

    title: str
    text: str
    is_problem: bool
    ticker: str | None
    at: str | None
    alert: FiredAlert | None


def event_text(event: UserEvent) -> EventText:
    """Describe an event: the platform's own as `relay notify` does, and any other by its fields."""
    shown = event.to_dict()
    notice = event_to_notice(event)
    payload = event.payload
    fields = payload if isinstance(payload, dict) else {}
    ticker, at = _extract_ticker_and_time(fields)
    if notice.title != shown["type"]:
        alert = _parse_fired_alert(fields) if event.type is EventType.ALERT_TRIGGERED and ticker else None
        text = _alert_text(alert, str(fields.get("series", "price"))) if alert else notice.body
        return EventText(notice.title, text, notice.is_problem, ticker, at, alert)
    title = shown["type"].removeprefix("EVENT_").replace("_", " ").capitalize()
    text = f"{_format_payload(fields)}." if fields else payload if isinstance(payload, str) else shown["payload"]
    return EventText(title, text[:_TEXT_MAX], notice.is_problem, ticker, at, None)


def _extract_ticker_and_time(fields: Mapping[str, object]) -> tuple[str | None, str | None]:
    time = next((fields[name] for name in _TIME_FIELDS if name in fields), None)
    if isinstance(time, str):
        with suppress(RelayError):
            return checked_ticker(fields.get("ticker")), format_ns(parse_time_ns(time, what="time"))
    return None, None


def _parse_fired_alert(fields: Mapping[str, object]) -> FiredAlert:
    price = str(fields["price"]) if fields.get("price") else None
    return FiredAlert(str(fields["trigger_id"]), str(fields.get("pattern", "")), price, bool(fields.get("is_late")))


def _alert_text(alert: FiredAlert, series: str) -> str:
    price = f" at the {series} {alert.price}" if alert.price else ""
    late = ", late, after a gap had been filled" if alert.is_late else ""
    pattern = f"{alert.pattern}. " if alert.pattern else ""
    return f"{pattern}The trigger {alert.trigger_id[:8]} fired{price}{late}."[:_TEXT_MAX]


def _format_payload(value: object, depth: int = 0) -> str:
    """Return ``{"order_id": 7, "fills": [1, 2]}`` as ``order id: 7, fills: (1, 2)``."""
    if isinstance(value, dict | list):
        if depth > 3:
            return "…"
        if isinstance(value, dict):
            parts = [f"{name.replace('_', ' ')}: {_format_payload(one, depth + 1)}" for name, one in value.items()]
        else:
            parts = [_format_payload(one, depth + 1) for one in value]
        return f"({', '.join(parts)})" if depth else ", ".join(parts)
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "none" if value is None else str(value)
