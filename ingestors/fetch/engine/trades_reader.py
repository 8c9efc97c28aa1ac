"""Reads one segment of trades page by page, accepting a page only if it connects to the trades so far.

Trade ids of a market have no gaps, so a page proves itself::

    first page   begins before the segment (looked for ever farther back), or with the market's first trade
    next page    continues at the next id, or holds the newest known trade
    the end      a page that holds the newest known trade and nothing newer; an empty one says nothing.
                 Settled buckets after that trade's stay unknown: the endpoint may be late

Trades without ids are accepted when two identical requests return the same page.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import pairwise

from ingestors.engine.values import Trade, TradesPage
from ingestors.fetch.engine.plan import PlanSegment
from ingestors.fetch.engine.rows import is_sane_time
from ingestors.fetch.engine.trade_bars import TradeBarBuilder
from ingestors.fetch.engine.values import ReadCounts, Settled
from relay.errors import PeerError
from relay.model.contracts import BASE_UNIT, AmountUnit
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, intersect, subtract
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode

__all__ = ["TradesReader", "TradesWanted"]

_LOOKBACK_NS = 60 * SECOND_NS
_LOOKBACK_FACTOR = 8
_TRIES_MAX = 5
"""How many answers to one request may fail to connect to the known trades before the gap is accepted."""
_STARTS_MAX = 16
"""The maximum number of tries to find the first page. Each starts earlier; eleven tries go back forty years."""
_PAUSES_NS = (0, 0, SECOND_NS, 5 * SECOND_NS, 15 * SECOND_NS)


@dataclass(frozen=True, slots=True)
class TradesWanted:
    """One trade request: from ``start_ns`` on, or from ``cursor`` on where a page gave one (sent back unchanged)."""

    start_ns: int
    cursor: str | None


class TradesReader:
    """Reads one trade segment: :meth:`wanted` returns the next request, and :meth:`on_page` handles its answer."""

    def __init__(
        self, segment: PlanSegment, *, counts: ReadCounts, unsettled_ns: int = 2**63, unit: AmountUnit = BASE_UNIT
    ) -> None:
        self._unsettled_ns = align_down_ns(unsettled_ns, segment.fetch_period_seconds)
        self._period_seconds = segment.fetch_period_seconds
        self._span = segment.span
        self._counts = counts
        self._bars = TradeBarBuilder(
            segment.span, period_seconds=segment.fetch_period_seconds, counts=counts, unit=unit
        )
        self._lookback_ns = _LOOKBACK_NS
        self._listed_ns: int | None = None
        self._last: Trade | None = None
        self._cursor: str | None = None
        self._seen: frozenset[str] = frozenset()
        self._unconfirmed: frozenset[str] = frozenset()
        self._tries = self._starts = 0
        self._by_time = False
        self._pause_ns = 0
        self.unknown_from_ns: int | None = None
        """The start of the time that cannot be confirmed as empty, because the exchange has no later trade."""
        self.wants_listing = False
        """Whether the answers begin later than asked: the market may not have been listed yet."""

    @property
    def is_done(self) -> bool:
        """Whether the segment has been read to its end."""
        return self._bars.settled_ns >= self._span.end_ns

    def skip_to(self, time_ns: int) -> None:
        """Skip the time before a bucket start."""
        self._bars.skip_to(time_ns)

    def record_listing_time(self, first_trade_ns: int) -> None:
        """Record the time of the market's first trade."""
        self._listed_ns = first_trade_ns

    def take_pause_ns(self) -> int:
        """Return how long to wait before the next request."""
        taken = self._pause_ns
        self._pause_ns = 0
        return taken

    def wanted(self) -> TradesWanted:
        """Return the next request."""
        if self._last is None:
            return TradesWanted(max(0, self._bars.settled_ns - self._lookback_ns), None)
        if self._by_time:
            return TradesWanted(self._last.time_ns, None)
        return TradesWanted(self._bars.settled_ns, self._cursor)

    def on_page(self, page: TradesPage) -> Settled | None:
        """Handle an answer. Return the range of bars that it finishes, or None.

        Raises:
            PeerError: NO_PROGRESS or BAD_ANSWER, no answer joins what is known; NO_DATA, there are no trades at all.
        """
        self._counts.empty_answers += not page.trades
        trades = {trade.trade_id: trade for trade in page.trades}
        fresh = [trade for trade in trades.values() if not self._is_known(trade)]
        self._counts.doubled += len(page.trades) - len(trades)
        if self._needs_confirmation(trades):
            return None
        gaps = self._gaps(fresh, len(page.bad))
        if not self._continues_known_trades(trades.values(), len(page.bad)):
            self._prepare_retry(page, bool(fresh))
            return None
        if gaps and self._tries < _TRIES_MAX:
            self._prepare_retry(page, bool(fresh))
            return None
        if not fresh and not page.bad:
            return self._settle_rest()
        return self._apply_page(page, fresh, gaps)

    def _settle_rest(self) -> Settled | None:
        settled = self._bars.settle(self._span.end_ns)
        newest_ns = align_up_ns(self._last.time_ns + 1, self._period_seconds) if self._last else 0
        if settled is None or not (late := intersect(Range(newest_ns, self._unsettled_ns), settled.covered)):
            return settled
        self.unknown_from_ns = late[0].start_ns
        return replace(settled, covered=tuple(rest for part in settled.covered for rest in subtract(part, late)))

    def _is_known(self, trade: Trade) -> bool:
        number = _numeric_trade_id(trade)
        last = _numeric_trade_id(self._last)
        if number is not None and last is not None:
            return number <= last
        return trade.trade_id in self._seen

    def _needs_confirmation(self, trades: Iterable[str]) -> bool:
        """Return whether trades without ids must be asked for once more, and remember them."""
        ids = frozenset(trades)
        if all(map(_is_number, ids)) or ids == self._unconfirmed:
            return False
        self._unconfirmed = ids
        self._advance_retry_backoff()
        return True

    def _continues_known_trades(self, trades: Iterable[Trade], bad: int) -> bool:
        times = [trade.time_ns for trade in trades if is_sane_time(trade.time_ns)]
        if self._last is None:
            first_ns = min(times, default=self._span.end_ns)
            return first_ns < self._bars.settled_ns or (self._listed_ns is not None and first_ns <= self._listed_ns)
        ids = {trade.trade_id for trade in trades}
        if not ids:
            return False
        if self._last.trade_id in ids or ids == self._unconfirmed:
            return True
        last = _numeric_trade_id(self._last)
        first = min((n for n in map(_numeric_trade_id, trades) if n is not None), default=None)
        return last is not None and first is not None and last < first <= last + 1 + bad

    def _gaps(self, fresh: Iterable[Trade], bad: int) -> list[tuple[Trade, Trade]]:
        """Return the pairs of adjacent trades that have missing ids between them.

        Return none if the number of unreadable rows, ``bad``, accounts for all missing ids.
        """
        numbered = sorted((n, trade) for trade in fresh if (n := _numeric_trade_id(trade)) is not None)
        last = _numeric_trade_id(self._last)
        if last is not None and self._last is not None:
            numbered.insert(0, (last, self._last))
        pairs = pairwise(numbered)
        gaps = [(left, right, n - m - 1) for (m, left), (n, right) in pairs if n > m + 1]
        return [(left, right) for left, right, _ in gaps] if sum(lost for _, _, lost in gaps) > bad else []

    def _prepare_retry(self, page: TradesPage, has_fresh: bool) -> None:
        """Prepare a different request after an answer that does not connect to the known trades.

        Raises:
            PeerError: there is nothing left to try.
        """
        self._advance_retry_backoff()
        if self._last is not None:
            self._by_time = not self._by_time
            if self._tries <= _TRIES_MAX:
                return
        else:
            self._starts += 1
            self.wants_listing = self._listed_ns is None and self._starts == 1
            self._lookback_ns *= _LOOKBACK_FACTOR
            if self._starts < _STARTS_MAX:
                return
            if not page.trades:
                raise PeerError("no answer held a single trade of the market", code=ErrorCode.NO_DATA)
        known = "none" if self._last is None else f"{self._last.trade_id} at {format_ns(self._last.time_ns)}"
        raise PeerError(
            f"asked for trades that join the known ones (the newest: {known}), got {len(page.trades)} trades that do "
            f"not, {max(self._tries, self._starts)} times; no progress",
            code=ErrorCode.BAD_ANSWER if has_fresh and self._last is not None else ErrorCode.NO_PROGRESS,
        )

    def _advance_retry_backoff(self) -> None:
        self._pause_ns = _PAUSES_NS[min(self._tries, len(_PAUSES_NS) - 1)] if self._last is not None else 0
        self._tries += 1

    def _apply_page(self, page: TradesPage, fresh: list[Trade], gaps: list[tuple[Trade, Trade]]) -> Settled | None:
        for bad in page.bad:
            self._bars.record_invalid_trade(bad.start_ns, bad.reason)
        for left, right in gaps:
            reason = f"trades between {left.trade_id} and {right.trade_id} are lost, in {self._tries} answers"
            self._bars.record_missing_trades(left.time_ns, right.time_ns, reason)
        for trade in fresh:
            self._bars.add(trade)
        sane = [trade for trade in fresh if is_sane_time(trade.time_ns)]
        self._last = max(sane, key=lambda t: (_numeric_trade_id(t) or 0, t.time_ns), default=self._last)
        self._seen = frozenset(trade.trade_id for trade in page.trades)
        self._cursor = page.cursor
        self._by_time = False
        self._tries = 0
        latest_ns = max((trade.time_ns for trade in sane), default=0)
        # Trades of the newest instant may go on in the next page, so only what lies before it is known.
        return self._bars.settle(align_down_ns(latest_ns, self._period_seconds))


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit()


def _numeric_trade_id(trade: Trade | None) -> int | None:
    return int(trade.trade_id) if trade is not None and _is_number(trade.trade_id) else None
