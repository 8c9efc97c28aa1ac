"""The feeds and recordings in ``relay status``. An outage hits hundreds at once, so each reason gets one row."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any

from rich.markup import escape
from rich.table import Table

from relay.protocol.reasons import reason_grouping_key
from relay.protocol.topics import split_feed

__all__ = ["count_failing_feeds", "recordings_table", "tickers_table"]

_Fields = Mapping[str, Any]


def count_failing_feeds(part: _Fields) -> int:
    """Return how many feeds fail in a process's status, not counting delisted or expired markets."""
    return sum(1 for feed in part.get("tickers", {}).values() if feed.get("reason") and not feed.get("has_ended"))


def tickers_table(parts: Iterable[_Fields], *, shows_all: bool = True) -> Table | None:
    """Return a table of all live feeds, or without ``shows_all`` a row per reason for failure or lag; None if empty."""
    rows: defaultdict[tuple[str, str], list[_Fields]] = defaultdict(list)
    for part in parts:
        for name, feed in part.get("tickers", {}).items():
            shown = {"reason": "", **feed, "name": name, "part": part["name"]}
            if shows_all:
                rows[part["name"], name].append(shown)
            elif shown["lagging"] or shown["reason"]:
                rows[_failure_group_key(shown["reason"], split_feed(name)[0])].append(shown)
    table = Table("live ticker", "state")
    table.add_column("data age", justify="right")
    table.add_column("reason")
    for feeds in rows.values():
        first = min(feeds, key=lambda one: one.get("is_shadow", False))
        names = _format_first_and_count(first["name"], len({one["name"] for one in feeds}))
        age_ms = max(one["data_age_ms"] for one in feeds)
        table.add_row(names, _format_feed_state(first), f"{age_ms / 1_000:.2f} s", _one_line(first["reason"]))
    return table if rows else None


def recordings_table(parts: Iterable[_Fields]) -> Table | None:
    """Return a row for each reason why recordings fail, with the feeds of the worst; None when there is none."""
    rows: defaultdict[tuple[str, str], list[_Fields]] = defaultdict(list)
    for part in parts:
        for recording in part.get("failing_recordings", ()):
            # Until `relay restart`, the manager may be of a release that gives only the first reason.
            for one in recording.get("reasons", [recording]):
                rows[_failure_group_key(one["reason"], one["ticker"])].append({**one, "name": recording["name"]})
    table = Table("failing recording", "feed", "since", "reason")
    for failures in rows.values():
        worst = max(failures, key=lambda one: one["count"])
        names = _format_first_and_count(worst["name"], len(failures))
        feeds = _format_first_and_count(f"{worst['ticker']} {worst['kind']}".strip(), worst["count"])
        table.add_row(f"[red]{names}[/red]", feeds, worst["since"], _one_line(worst["reason"]))
    return table if rows else None


def _failure_group_key(reason: str, ticker: str) -> tuple[str, str]:
    """Return the key that groups failures: the exchange and the normalized reason."""
    return ticker.rpartition(".")[2], reason_grouping_key(reason, ticker)


def _format_feed_state(feed: _Fields) -> str:
    state = "ENDED" if feed.get("has_ended") else str(feed["state"])
    if feed["lagging"]:
        state += " [red]lagging[/red]"
    if feed.get("is_shadow"):
        state += f", standby on {feed['part']}"
    return state


def _format_first_and_count(first: str, count: int) -> str:
    return escape(first if count == 1 else f"{first} and {count - 1:,} more")


def _one_line(text: str) -> str:
    return escape("".join(character if character.isprintable() else " " for character in text))
