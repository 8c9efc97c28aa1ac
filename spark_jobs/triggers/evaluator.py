"""Evaluates all triggers on the log's records, with the matcher and the bars that are built for it. Pure.

::

    definition ──► matcher ──► the tickers and periods that it needs
    trade, gap ──► bars                    │
    trade ───────► matcher                 ▼
    heartbeat ───► bars ──► final bars ──► matcher, then the watermark ──► matches

The watermark stops at an open gap. In an unfillable gap, no condition on the absence of events can match.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

from relay.errors import PeerError
from relay.model.times import TIME_NS_MAX
from relay.patterns.series import FUNDING_SPREAD, source_tickers, split_series
from relay.patterns.values import Source
from relay.protocol.v1 import trigger_pb2
from spark_jobs.bars.decode import FeedRecord
from spark_jobs.bars.engine.accumulator import SummedTrades
from spark_jobs.bars.engine.builder import BarBuilder
from spark_jobs.bars.engine.values import BarHeartbeat, BarRules, BarTrade, GapNotice, TradeBuiltBar
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import AHEAD_NS_MAX, messages_of
from spark_jobs.triggers.engine.gap_wait import GapWait
from spark_jobs.triggers.engine.matcher import Matcher
from spark_jobs.triggers.engine.series_feed import SeriesFeed
from spark_jobs.triggers.engine.spread_feed import SpreadFeed
from spark_jobs.triggers.engine.values import (
    BarEvent,
    MatcherOutput,
    MatcherRules,
    MatchItem,
    SourceWatermark,
    TickEvent,
    TriggerDefinition,
    TriggerMatch,
)

__all__ = ["OwnedMatch", "TriggerEvaluator"]


class _State(msgspec.Struct, array_like=True):
    matcher: bytes
    bars: bytes
    clients: dict[str, str]
    waits: dict[str, GapWait] = msgspec.field(default_factory=dict)
    series: list[SeriesFeed] = msgspec.field(default_factory=list)
    spreads: list[SpreadFeed] = msgspec.field(default_factory=list)


_DECODER = msgspec.msgpack.Decoder(_State)


class OwnedMatch(NamedTuple):
    """A match, and the client that owns its trigger; empty for none."""

    match: TriggerMatch
    client_id: str


class TriggerEvaluator:
    """Evaluates registered triggers on their tickers' log records, and returns the matches.

    Args:
        state: as :meth:`encode` returned it; a damaged one raises ``StorageError`` or ``MsgspecError``.
        lateness_ns: how long out-of-order events are waited for, in exchange time.
    """

    def __init__(self, state: bytes = b"", *, lateness_ns: int) -> None:
        self._lateness_ns = lateness_ns
        self._rules = MatcherRules(lateness_ns=lateness_ns)
        self.matcher = Matcher(self._rules)
        # Triggers use only a bar's first revision, so buckets are kept for open gaps but not for later revisions.
        self._bars = BarBuilder(BarRules(lateness_ns=lateness_ns, keep_ns=0, keeps_gaps=True), self._periods_of)
        self._periods_by_ticker: dict[str, frozenset[int]] = {}
        self._clients: dict[str, str] = {}
        self._waits: defaultdict[str, GapWait] = defaultdict(GapWait)
        self._feeds: dict[str, SeriesFeed | SpreadFeed] = {}
        self._series: dict[str, list[SeriesFeed | SpreadFeed]] = {}
        self._sources_changed = False
        if state:
            saved = _DECODER.decode(state)
            self.matcher = Matcher.decode(saved.matcher, self._rules)
            self._clients = saved.clients
            self._periods_by_ticker = _periods_by_ticker(self.matcher.sources)
            self._bars.restore(saved.bars)
            self._waits.update(saved.waits)
            self._sync_series([*saved.series, *saved.spreads])
            for ticker, bars in self._bars.tickers.items():
                self._waits[ticker].track_gaps(bars.gaps)

    @property
    def tickers(self) -> frozenset[str]:
        """Tickers that a trigger names; records of others are not needed."""
        self._sync_sources()
        return frozenset({*self._periods_by_ticker, *self._series})

    @property
    def trigger_ids(self) -> set[str]:
        """The active triggers, and the ended ones that are still remembered."""
        return {*self.matcher.triggers, *self.matcher.ended}

    def client_of(self, trigger_id: str) -> str:
        """Return the client id of a trigger's owner; empty if the trigger has no owner or is not active."""
        return self._clients.get(trigger_id, "")

    def register(self, request: trigger_pb2.CEPTriggerRequest, *, since_ns: int) -> bool:
        """Register a trigger; repeating a registration changes nothing.

        Args:
            since_ns: the time of registration. The trigger ignores earlier events.

        Returns:
            Whether the trigger is active; False if it has already ended.

        Raises:
            PatternError: the pattern is invalid. The error gives the location and the reason.
        """
        is_matched = self.matcher.add(TriggerDefinition.of(request, since_ns=since_ns))
        if is_matched and request.client_id:
            self._clients[request.trigger_id] = request.client_id
        else:
            self._clients.pop(request.trigger_id, None)
        self._sources_changed = True
        return is_matched

    def cancel(self, trigger_id: str) -> bool:
        """Stop matching a trigger; return whether it was known."""
        self._clients.pop(trigger_id, None)
        self._sources_changed = True
        return self.matcher.remove(trigger_id)

    def expire(self, before_ns: int) -> int:
        """Cancel triggers that expired before a time, even if their tickers lag behind it; return their number."""
        over = [t.trigger_id for t in self.matcher.triggers.values() if 0 < t.expires_ns < before_ns]
        for trigger_id in over:
            self.cancel(trigger_id)
        return len(over)

    def invalidate(self, tickers: Iterable[str]) -> None:
        """Note that records of tickers were lost, so their open bars are incomplete and no absence can be proven."""
        for ticker in set(tickers) & set(self._bars.tickers):
            self._bars.invalidate(ticker)
            self._waits[ticker].is_broken = True

    def process(self, events: Iterable[FeedRecord]) -> list[OwnedMatch]:
        """Process trades, gaps and heartbeats, each ticker's in log order, and return the matches."""
        self._sync_sources()
        fired: list[OwnedMatch] = []
        for event in events:
            ticker = event.ticker
            payload = event.payload
            if ticker not in self._periods_by_ticker:
                continue
            if isinstance(payload, SummedTrades):
                self._bars.on_run(ticker, payload)
                self._on_trades(ticker, payload.trades(), fired)
            elif isinstance(payload, BarTrade):
                self._bars.on_trade(ticker, payload)
                self._on_trades(ticker, [payload], fired)
            elif isinstance(payload, GapNotice):
                self._on_gap(ticker, payload, offset=event.offset)
            elif isinstance(payload, BarHeartbeat):
                self._on_heartbeat(ticker, payload, fired)
        return fired

    def process_series(self, records: Iterable[RawRecord]) -> list[OwnedMatch]:
        """Process records of quotes and other series in log order, and return the matches.

        Invalid records are skipped here; the sink quarantines them.
        """
        self._sync_sources()
        fired: list[OwnedMatch] = []
        for record in records:
            ticker = (record.key or b"").decode(errors="replace")
            feeds = self._series.get(ticker, ())
            with suppress(ValueError, PeerError):
                if feeds:
                    for message in messages_of(record):
                        if _is_plausible(message, ticker):
                            for feed in feeds:
                                self._collect_matches(
                                    feed.name, feed.on_message(self.matcher, message, record.offset), fired
                                )
        return fired

    def encode(self) -> bytes:
        """Return the state of the matcher and its bars, and the triggers' owners."""
        self._sync_sources()
        series = [feed for feed in self._feeds.values() if isinstance(feed, SeriesFeed)]
        spreads = [feed for feed in self._feeds.values() if isinstance(feed, SpreadFeed)]
        state = _State(self.matcher.encode(), self._bars.encode(), self._clients, self._waits, series, spreads)
        return msgspec.msgpack.encode(state)

    def _on_trades(self, ticker: str, trades: Iterable[BarTrade], fired: list[OwnedMatch]) -> None:
        wait = self._waits[ticker]
        fills_gap = bool(wait.filled)
        for trade in trades:
            if fills_gap:
                wait.on_trade(trade)
            if outcomes := self.matcher.on_tick(_to_tick_event(ticker, trade), fills_gap=fills_gap):
                self._collect_matches(ticker, outcomes, fired)

    def _on_gap(self, ticker: str, gap: GapNotice, *, offset: int) -> None:
        self._bars.on_gap(ticker, gap, offset=offset)
        gaps = self._bars.tickers[ticker].gaps
        wait = self._waits[ticker]
        if gap.first is not None and gap.last is not None:
            wait.mark_late(gap.from_ns, gap.to_ns)
        wait.track_gaps(gaps)
        for span in gaps.lost:
            self.matcher.mark_missing(ticker, *span)

    def _on_heartbeat(self, ticker: str, heartbeat: BarHeartbeat, fired: list[OwnedMatch]) -> None:
        known = self._bars.tickers.get(ticker)
        wait = self._waits[ticker]
        before_ns, attempt = (known.reached_ns, known.attempt) if known else (0, -1)
        if known is not None and heartbeat.attempt == attempt:
            for notice in wait.overdue(known.gaps, heartbeat.reached_ns):
                self.matcher.counts["gaps_given_up"] += 1
                self._on_gap(ticker, notice, offset=known.gap_offset)
        # Clear is_down, so that a stopped feed's gaps stay open: the next attempt fills them or reports them
        # unfillable.
        for made in self._bars.on_heartbeat(ticker, heartbeat._replace(is_down=False)):
            # Skip incomplete bars, because their true values are unknown.
            if isinstance(made, TradeBuiltBar) and not made.incomplete and not made.revision:
                self._collect_matches(ticker, self.matcher.on_bar(_to_bar_event(made)), fired)
        state = self._bars.tickers[ticker]
        if heartbeat.attempt != state.attempt:
            return
        wait.is_connected &= heartbeat.is_connected and heartbeat.attempt == attempt
        if state.reached_ns > before_ns:
            self._mark_unreported_gaps(ticker, before_ns, has_traded=heartbeat.last_number is not None)
            wait.is_connected = heartbeat.is_connected
            wait.is_broken = False
        wait.track_gaps(state.gaps)
        for gap in state.gaps.pending_fills:
            wait.mark_late(gap.from_ns, state.reached_ns)
        if not heartbeat.is_down:
            for watermark in self._watermarks(ticker):
                self._collect_matches(ticker, self.matcher.on_watermark(watermark), fired)

    def _mark_unreported_gaps(self, ticker: str, before_ns: int, *, has_traded: bool) -> None:
        """Mark the time since the previous watermark as possibly incomplete, if a gap in it would go unreported."""
        state = self._bars.tickers[ticker]
        wait = self._waits[ticker]
        known_from_ns = state.gaps.known_from_ns
        if wait.is_broken:
            self.matcher.mark_missing(ticker, before_ns, state.reached_ns)
        elif not before_ns:
            self.matcher.mark_missing(ticker, 0, min(state.reached_ns, known_from_ns or state.reached_ns) - 1)
        elif not (wait.is_connected or has_traded or known_from_ns):
            # A feed reports gaps only from its first trade on.
            self.matcher.mark_missing(ticker, before_ns, state.reached_ns - 1)

    def _watermarks(self, ticker: str) -> Iterator[SourceWatermark]:
        """Yield a ticker's watermarks for ticks and bars.

        They stop before any event that a gap's fill may still add.
        """
        state = self._bars.tickers[ticker]
        yield SourceWatermark(ticker, self._waits[ticker].limit_ns(state.reached_ns), 0)
        for period_seconds, series in state.series.items():
            buffered = [start for start in series.open if start >= series.active_ns]
            buffered += [
                start
                for gap in state.gaps.pending_fills
                if (start := series.first_open_bucket_ns(gap.from_ns)) <= gap.to_ns
            ]
            ends = [start + series.period_ns + self._lateness_ns for start in buffered]
            yield SourceWatermark(ticker, min([state.reached_ns, *ends]), period_seconds)

    def _collect_matches(self, ticker: str, outcomes: Iterable[MatcherOutput], fired: list[OwnedMatch]) -> None:
        for outcome in outcomes:
            if isinstance(outcome, TriggerMatch):
                tickers = {ticker, *(matched.item.ticker for matched in outcome.matched)}
                is_late = any(self._waits[one].is_late(outcome.fired_at_ns) for one in tickers if one in self._waits)
                is_late = is_late or any(self._follows_gap(matched.item) for matched in outcome.matched)
                fired.append(OwnedMatch(outcome._replace(is_late=is_late), self.client_of(outcome.trigger_id)))
            else:
                self._clients.pop(outcome.trigger_id, None)
                self._sources_changed = True

    def _follows_gap(self, item: MatchItem) -> bool:
        feed = self._feeds.get(item.ticker)
        return feed is not None and item.number in feed.late

    def _periods_of(self, ticker: str) -> frozenset[int]:
        return self._periods_by_ticker.get(ticker, frozenset())

    def _sync_sources(self) -> None:
        """Update the bars and series to those that triggers name now, and drop the state of all others."""
        if not self._sources_changed:
            return
        before = self._periods_by_ticker
        self._periods_by_ticker = _periods_by_ticker(self.matcher.sources)
        self._sources_changed = False
        self._sync_series(self._feeds.values())
        for ticker in before.keys() - self._periods_by_ticker.keys():
            self._bars.forget(ticker)
            self._waits.pop(ticker, None)
        for ticker, periods in self._periods_by_ticker.items():
            if periods != before.get(ticker):
                self._bars.update_periods(ticker)

    def _sync_series(self, known: Iterable[SeriesFeed | SpreadFeed]) -> None:
        by_name = {feed.name: feed for feed in known}
        names = sorted({source.ticker for source in self.matcher.sources if split_series(source.ticker)[1]})
        self._feeds = {name: by_name.get(name) or _new_feed(name) for name in names}
        self._series = {}
        for name, feed in self._feeds.items():
            for ticker in source_tickers(name):
                self._series.setdefault(ticker, []).append(feed)


def _new_feed(name: str) -> SeriesFeed | SpreadFeed:
    return SpreadFeed.new(name) if split_series(name)[1] == FUNDING_SPREAD else SeriesFeed(name)


def _is_plausible(message: Any, ticker: str) -> bool:
    """Return whether a message is of the ticker and not from the far future, which would make later values late."""
    if getattr(message, "ticker", "") != ticker or not hasattr(message, "stamp"):
        return False
    time_ns = getattr(message, "exchange_time_reached", 0) or getattr(message, "timestamp", 0)
    return bool(time_ns <= min(TIME_NS_MAX, (message.stamp.published_at or TIME_NS_MAX) + AHEAD_NS_MAX))


def _periods_by_ticker(sources: Iterable[Source]) -> dict[str, frozenset[int]]:
    """Return, by ticker, the bar periods that the sources need."""
    found: dict[str, set[int]] = {}
    for source in (source for source in sources if not split_series(source.ticker)[1]):
        periods = found.setdefault(source.ticker, set())
        if source.period_seconds:
            periods.add(source.period_seconds)
    return {ticker: frozenset(periods) for ticker, periods in found.items()}


def _to_tick_event(ticker: str, trade: BarTrade) -> TickEvent:
    return TickEvent(
        ticker,
        trade.time_ns,
        trade.number,
        trade.price,
        trade.price_decimals,
        trade.amount,
        trade.amount_decimals,
        trade.offset,
    )


def _to_bar_event(made: TradeBuiltBar) -> BarEvent:
    return BarEvent(
        made.ticker,
        made.period_seconds,
        made.start_ns,
        made.open,
        made.high,
        made.low,
        made.close,
        made.price_decimals,
        made.buy + made.sell,
        made.amount_decimals,
        made.trades,
        made.revision,
    )
