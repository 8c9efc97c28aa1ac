"""The plain text of notifications: for one event, or as a summary of many."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from relay.model.kinds.registry import kind_word
from relay_client.events.values import EventType, UserEvent

__all__ = ["Notice", "PendingNotices", "event_to_notice", "is_repeat"]

_TITLE_MAX = 100
_BODY_MAX = 1_000
_PATTERN_MAX = 500
_LINE_MAX = 160
_LINES_MAX = 10
"""The most lines in a summary. With ``_LINE_MAX``, it fits the strictest chat's limit of 2,000 characters."""
_MENTION = re.compile(r"(?<![^\W_])@(?=[\w&!])")
_TITLE_MARKUP = re.compile(r"[<>\[\]`]|=(?=\?)")
"""Markup to escape in titles, which Apprise does not do for every service.

A mail reader also decodes ``=?…?=`` in a subject, even into line breaks.
"""
_RECORDING_KEYS = frozenset({"stalled_recording", "recovered_recording", "incomplete_recording", "recording"})
_NAMES_MAX = 3
_NO_WIDTH = "\N{ZERO WIDTH SPACE}"


@dataclass(frozen=True, slots=True)
class Notice:
    """One message. ``is_problem`` shows as the color or icon of a warning, where a service has one."""

    title: str
    body: str
    is_problem: bool = False

    @classmethod
    def from_untrusted_text(cls, title: str, body: str, *, is_problem: bool = False) -> Notice:
        """Return a notice with escaped text, which can neither inject lines nor @-mention anyone in a chat."""
        spelled = _TITLE_MARKUP.sub(lambda found: f"\\x{ord(found[0]):02x}", title)
        return cls(_escape(spelled, _TITLE_MAX), _escape(body, _BODY_MAX), is_problem)


@dataclass(slots=True)
class PendingNotices:
    """The notices that wait for one destination, in bounded memory."""

    count: int = 0
    _first: list[Notice] = field(default_factory=list)
    _counts: Counter[str] = field(default_factory=Counter)
    _newest: dict[str, Notice] = field(default_factory=dict)

    def add(self, notice: Notice) -> None:
        """Queue a notice. Only the first few, and the newest of each recent title, are kept in full."""
        self.count += 1
        if len(self._first) < _LINES_MAX:
            self._first.append(notice)
        self._counts[notice.title] += 1
        self._newest.pop(notice.title, None)
        self._newest[notice.title] = notice
        if len(self._newest) > _LINES_MAX:
            # Drop the oldest notice that is not a problem first, so that many other events cannot displace a problem.
            oldest = min(self._newest.values(), key=lambda one: one.is_problem)
            del self._newest[oldest.title]
            del self._counts[oldest.title]

    def message(self) -> Notice:
        """Combine the pending notices into one: a line for each, or if there are many, for the newest of each title."""
        if self.count == 1:
            return self._first[0]
        if self.count <= _LINES_MAX:
            lines = [f"{one.title}: {one.body}" for one in self._first]
        else:
            lines = [f"{title} ({self._counts[title]:,}): {one.body}" for title, one in self._newest.items()]
        lines = [_truncate(line, max(_LINE_MAX, _BODY_MAX // len(lines))) for line in lines]
        if self.count > _LINES_MAX:
            lines.append("Each line has the newest of its kind. `relay events --since TIME` lists the stored events.")
        is_problem = any(one.is_problem for one in self._newest.values())
        return Notice(f"{self.count:,} notifications", "\n".join(lines), is_problem)


def event_to_notice(event: UserEvent, *, simulates: Callable[[str], bool] = lambda _: False) -> Notice:
    """Return an event's notice: a sentence for the platform's own events, and the payload for any other.

    Args:
        simulates: returns whether a ticker's prices are simulated.
    """
    shown = event.to_dict()
    payload = event.payload
    fields = payload if isinstance(payload, dict) else {}
    if event.type is EventType.ALERT_TRIGGERED and {"trigger_id", "ticker", "fired_at"} <= fields.keys():
        price = f" at the {fields.get('series', 'price')} {fields['price']}" if fields.get("price") else ""
        cause = "a gap in a feed" if "series" in fields else "missing trades had been fetched"
        late = f" It fired late, after {cause}." if fields.get("is_late") else ""
        body = f"Fired at {fields['fired_at']}{price} (trigger {fields['trigger_id']}).{late}"
        if pattern := fields.get("pattern"):
            body = f"{_truncate(str(pattern), _PATTERN_MAX)}. {body}"
        simulated = " (simulated prices)" if simulates(str(fields["ticker"])) else ""
        return Notice.from_untrusted_text(f"Alert on {fields['ticker']}{simulated}", body)
    if event.type in (EventType.EVENT_ERROR, EventType.CUSTOM) and (notice := _recording_notice(fields)) is not None:
        return notice
    text = payload if isinstance(payload, str) else shown["payload"]
    is_problem = event.type in (EventType.EVENT_ERROR, EventType.STRATEGY_ERROR, EventType.POSITION_LIQUIDATED)
    return Notice.from_untrusted_text(shown["type"], f"{shown['time']} {text}", is_problem=is_problem)


def is_repeat(event: UserEvent) -> bool:
    """Return whether an event only repeats what was already reported for another recording."""
    fields = event.payload
    if event.type not in (EventType.EVENT_ERROR, EventType.CUSTOM) or not isinstance(fields, dict):
        return False
    return fields.get("is_repeat") is True and not _RECORDING_KEYS.isdisjoint(fields)


def _recording_notice(fields: Mapping[str, object]) -> Notice | None:
    kind = kind_word(str(fields.get("kind") or ""))
    place = f"{fields.get('ticker') or ''} {kind}".strip()
    others = _other_recordings_text(fields)
    if {"stalled_recording", "since", "reason"} <= fields.keys():
        body = f"Since {fields['since']}{place and ', '}{place}: {fields['reason']}."
        if fields.get("problems", 1) != 1:
            body += f" In all, {fields['problems']} of its series have a problem."
        title = f"Recording {fields['stalled_recording']} is stalled"
        return Notice.from_untrusted_text(title, f"{body}{others} See `relay record list`.", is_problem=True)
    if {"recovered_recording", "since", "until"} <= fields.keys():
        body = f"It was stalled from {fields['since']} until {fields['until']}.{others}"
        return Notice.from_untrusted_text(f"Recording {fields['recovered_recording']} runs again", body)
    if {"incomplete_recording", "start", "end", "feeds", "seconds", "total_seconds"} <= fields.keys():
        title = f"Recording {fields['incomplete_recording']} has missing data"
        return Notice.from_untrusted_text(
            title, f"{_loss_text(fields, place)}{others} See `relay record list`.", is_problem=True
        )
    if {"recording", "changed_channel", "since", "reason"} <= fields.keys():
        # The time and the message come first, because a line of a summary is cut short.
        body = f"Since {fields['since']}: {fields['reason']}."
        if raw := fields.get("raw_message"):
            body += f" The raw message of that time: {raw}"
        body += " Run `relay doctor --live`, and see 'Correct an adapter' in the manual."
        return Notice.from_untrusted_text(f"{fields['changed_channel']} may have changed", body, is_problem=True)
    if {"recording", "ticker", "reason", "trade_number"} <= fields.keys():
        title = f"Recording {fields['recording']} has a gap"
        return Notice.from_untrusted_text(title, f"{place}: {fields['reason']}.{others}", is_problem=True)
    return None


def _loss_text(fields: Mapping[str, object], place: str) -> str:
    times = re.sub(r"\.\d+Z", "Z", f"{fields['start']} and {fields['end']}")
    text = f"Between {times}, {place} lacks {fields['seconds']} s that could not be fetched."
    feeds = fields.get("all_feeds", fields["feeds"])
    if feeds != 1:
        text += f" In all, {feeds} feeds lack {fields.get('all_seconds', fields['total_seconds'])} s."
    if "cause" in fields:
        text += f" Cause: {fields['cause'] or 'unknown; see the logs of the ingestor and of the jobs'}."
    if reason := fields.get("not_fetched"):
        text += f" Not fetched because: {reason}."
    return text


def _other_recordings_text(fields: Mapping[str, object]) -> str:
    names = fields.get("other_recordings")
    if not isinstance(names, list) or not names:
        return ""
    more = " and others" if len(names) > _NAMES_MAX else ""
    return f" This also concerns {', '.join(map(str, names[:_NAMES_MAX]))}{more}."


def _escape(text: str, length_max: int) -> str:
    printable = "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text[: length_max + 1])
    return _truncate(_MENTION.sub(f"@{_NO_WIDTH}", printable), length_max)


def _truncate(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else f"{text[: length_max - 1]}…"
