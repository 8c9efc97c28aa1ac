"""Recognizes a convention of an exchange's candles that is not declared, by its recurrence in several markets."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from statistics import median
from typing import NamedTuple

import pyarrow.compute as pc

from relay.errors import RelayError
from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.tables.check_results import CheckResult, MovedVolume
from relay.tables.port import TableReader
from relay.tables.verify.verdicts import CANDLES, VerifiedDay

__all__ = ["Convention", "as_convention", "decided", "moved_volume", "noted", "stored_peers", "unreported"]

_MARKETS_MIN = 5
_LOOK_BACK_NS = 7 * DAY_NS
"""A quiet market does not show the convention on every day."""
_GROWTH = 2
_LISTED_MAX = 100


class Convention(NamedTuple):
    """A probable convention on one day. The shares are medians of the markets' moved volume."""

    exchange: str
    markets: int
    share: float
    reported_share: float

    @property
    def needs_notice(self) -> bool:
        """Whether it is new, or has grown since the last notice."""
        return self.share > _GROWTH * self.reported_share

    def __str__(self) -> str:
        grown = f" (up from {_format_percent(self.reported_share)})" if self.reported_share else ""
        return (
            f"{self.exchange}: in {self.markets:,} markets, "
            f"the candles count about {_format_percent(self.share)}{grown} of "
            "the volume in a neighboring minute. The differences cancel, so this is probably a convention of the "
            "exchange; these trades stay unchecked"
        )


def moved_volume(day: VerifiedDay) -> MovedVolume | None:
    """Return a day's moved volume if only the candles differ and their differences cancel; otherwise None."""
    result = day.result_of(CANDLES)
    if result is None or day.rows is None or day.difference_count > result.difference_count:
        return None
    return result.moved


def stored_peers(tables: TableReader, days: Iterable[VerifiedDay]) -> list[VerifiedDay]:
    """Return the past week's stored verdicts with moved volume, which :func:`decided` counts too.

    Nothing is read unless one of ``days`` has moved volume.
    """
    starts = {one.span.start_ns // DAY_NS * DAY_NS for one in days if moved_volume(one)}
    found: list[VerifiedDay] = []
    for at in sorted({at for last in starts for at in range(max(0, last - _LOOK_BACK_NS), last + 1, DAY_NS)}):
        # Without readable verdicts, only the markets of this run count.
        with suppress(RelayError):
            rows = tables.read_verdicts("*", within=Range(at, at + DAY_NS)).filter(pc.field("kind") == "tick")
            found += filter(moved_volume, map(VerifiedDay.of_row, rows.to_pylist()))
    return found


def decided(days: Sequence[VerifiedDay], peers: Sequence[VerifiedDay]) -> list[VerifiedDay]:
    """Mark cancelling differences as a convention if enough markets of the exchange have them; unmark the others."""
    markets: dict[tuple[str, int], set[str]] = {}
    for one in (*days, *peers):
        moved = moved_volume(one)
        if moved is not None and moved.is_proved:
            for later in range(_LOOK_BACK_NS // DAY_NS + 1):
                markets.setdefault((one.exchange, one.span.start_ns // DAY_NS + later), set()).add(one.ticker)
    found = []
    for day in days:
        sharing = markets.get((day.exchange, day.span.start_ns // DAY_NS), ())
        moved = moved_volume(day)
        is_convention = moved is not None and (len(sharing) >= _MARKETS_MIN or moved.reported_share > 0)
        found.append(as_convention(day) if is_convention else _unmark_convention(day))
    return found


def as_convention(day: VerifiedDay) -> VerifiedDay:
    """Mark a day's cancelling differences as a convention, which makes it unchecked. Other days are unchanged."""
    result = day.result_of(CANDLES)
    moved = moved_volume(day)
    if result is None or moved is None or result.original:
        return day
    percent = _format_percent(moved.share)
    reason = f"{percent} of the volume is in a neighboring candle, probably by the exchange's convention"
    skipped = CheckResult.skipped(CANDLES, reason)
    kept = result.shortened(_LISTED_MAX)
    return day.with_result(replace(skipped, basis=result.basis, moved=moved, original=kept))


def unreported(days: Sequence[VerifiedDay], peers: Sequence[VerifiedDay]) -> list[Convention]:
    """Return the probable candle conventions in one day's verdicts that are not marked as notified yet.

    ``days`` must have passed through :func:`decided`. :func:`noted` sets the mark.
    """
    found = []
    for exchange in sorted({one.exchange for one in days if one.has_probable_convention}):
        own = _moved_volumes_at_exchange(exchange, days)
        if all(one.reported_share for one in own):
            continue
        earlier = _moved_volumes_at_exchange(exchange, peers)
        reported = max(one.reported_share for one in (*own, *earlier))
        # With few markets, the share of volume in neighboring candles is too noisy to show that it has grown since
        # the last notice, so the peers' days are included.
        measured = own if len(own) >= _MARKETS_MIN else [*own, *earlier]
        tickers = {one.ticker for one in (*days, *peers) if one.exchange == exchange and moved_volume(one)}
        found.append(Convention(exchange, len(tickers), median(one.share for one in measured), reported))
    return found


def noted(day: VerifiedDay, convention: Convention) -> VerifiedDay:
    """Record the notified share of a convention in a verdict, so that later runs can tell whether it has grown."""
    result = day.result_of(CANDLES)
    if result is None or result.moved is None or not result.original or day.exchange != convention.exchange:
        return day
    share = convention.share if convention.needs_notice else convention.reported_share
    return day.with_result(replace(result, moved=replace(result.moved, reported_share=share)))


def _unmark_convention(day: VerifiedDay) -> VerifiedDay:
    result = day.result_of(CANDLES)
    return day.with_result(result.original) if result and result.original else day


def _moved_volumes_at_exchange(exchange: str, days: Iterable[VerifiedDay]) -> list[MovedVolume]:
    return list(filter(None, (moved_volume(one) for one in days if one.exchange == exchange)))


def _format_percent(share: float) -> str:
    return f"{100 * share:.2g} %"
