"""The texts that ``relay record add`` and ``list`` share."""

from __future__ import annotations

from collections.abc import Sequence

import click

from relay.model.feed_limits import RecordedFeeds, limit_warnings
from relay.model.kinds.registry import kind_word
from relay.model.periods import format_period
from relay.protocol.recordings import BARS
from relay_client.values.recording import Recording

__all__ = [
    "feed_limit_warnings",
    "format_kinds_of_markets",
    "format_recorded_kinds",
    "replace_unprintable",
    "show_first_problems",
    "show_problems",
]

_PROBLEMS_SHOWN = 5
_TROUBLED_SHOWN = 10


def feed_limit_warnings(entries: Sequence[Recording]) -> dict[str, str]:
    """Return a warning for each exchange that cannot serve so many feeds."""
    return limit_warnings(RecordedFeeds(entry.tickers, entry.kinds, entry.standby) for entry in entries)


def replace_unprintable(text: str) -> str:
    """Return an exchange's text without what could control a terminal."""
    return "".join(one if one.isprintable() else " " for one in text)


def show_first_problems(entries: Sequence[Recording]) -> None:
    """Print the problems of the first recordings that have any, so that an outage does not fill the screen."""
    troubled = [entry for entry in entries if entry.problem_count or entry.standby_notice]
    for entry in troubled[:_TROUBLED_SHOWN]:
        show_problems(entry)
    if rest := troubled[_TROUBLED_SHOWN:]:
        click.echo(f"{len(rest):,} more wait; `relay record list {rest[0].name}` says why this one does", err=True)


def show_problems(entry: Recording) -> None:
    """Print why the first of a recording's feeds and fetches wait."""
    for problem in entry.problems[:_PROBLEMS_SHOWN]:
        what = f"bars of {format_period(problem.period_seconds)}" if problem.period_seconds else kind_word(problem.kind)
        reason = replace_unprintable(problem.reason)
        click.echo(f"{problem.ticker or entry.name} {what}".rstrip() + f": {reason}", err=True)
    if entry.problem_count > _PROBLEMS_SHOWN:
        click.echo(f"{entry.name}: {entry.problem_count - _PROBLEMS_SHOWN} more wait; see list --json", err=True)
    if entry.standby_notice:
        click.echo(f"{entry.name}: {entry.standby_notice}", err=True)


def format_recorded_kinds(entry: Recording) -> str:
    """Return a recording's kinds and bars, each with its start."""
    standby = ", with a standby" if entry.standby else ""
    if entry.starts:
        named = [(kind, entry.since_of(kind)) for kind in entry.kinds]
        named += [(f"bars of {format_period(period)}", entry.since_of(BARS, period)) for period in entry.periods]
        return "; ".join(f"{name} (since {since:%Y-%m-%d %H:%M})" if since else name for name, since in named) + standby
    bars = f"bars of {', '.join(map(format_period, entry.periods))}" if entry.periods else ""
    start = f" since {entry.since:%Y-%m-%d %H:%M}" if entry.since else ""
    return "; ".join(filter(None, (*entry.kinds, bars))) + start + standby


def format_kinds_of_markets(entries: Sequence[Recording]) -> str:
    """Return the kinds and bars that any of an asset's markets has."""
    words = list(dict.fromkeys(kind_word(kind) for entry in entries for kind in entry.kinds))
    if periods := sorted({period for entry in entries for period in entry.periods}):
        words.append(f"bars of {', '.join(map(format_period, periods))}")
    return ", ".join(words)
