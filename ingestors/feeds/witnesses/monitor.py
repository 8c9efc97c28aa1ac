"""Checks silent channels of quotes and books against the market's other feeds, and against REST (decision 0076)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

import structlog

from ingestors.clock import Clock
from ingestors.engine.timetable import Timetable
from ingestors.exchanges.quotes import best_of
from ingestors.feeds.engine.values import Connected, Messages, Stalled
from ingestors.feeds.engine.witness import BOOK_RULES, QUOTE_RULES, BestLevels, MuteChannelDetector, WitnessResult
from ingestors.feeds.kinds.feed import Feed
from ingestors.feeds.witnesses.channel import ChannelEvidence, WatchedChannel
from ingestors.feeds.witnesses.polls import PricePolls
from relay.model.kinds.registry import QUOTE
from relay.model.periods import SECOND_NS
from relay.model.scaled import INT64_MAX
from relay.observability import Counters
from relay.protocol.topics import feed_name
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["MuteChannelMonitor"]

_LOG = structlog.get_logger(__name__)
_CLOCK_STEP_NS = SECOND_NS // 10
_CHECK_INTERVAL_MAX_NS = 30 * SECOND_NS
_ROUND_JITTER_NS = SECOND_NS // 4
_AT_ONCE = 256


class MuteChannelMonitor:
    """Checks a process's channels for muteness, each at its deadline or after a message of its own.

    A witness that agrees with a steady channel extends its confirmed time without a check.

    Args:
        feed_of: returns the running feed of a name, or None.
    """

    def __init__(self, feed_of: Callable[[str], Feed | None], clock: Clock, counters: Counters) -> None:
        self._feed_of = feed_of
        self._clock = clock
        self._counters = counters
        self._watched: dict[str, ChannelEvidence] = {}
        self._by_ticker: dict[str, list[ChannelEvidence]] = {}
        self._activated: dict[str, None] = {}
        self._traded: dict[str, None] = {}
        self._polls: dict[str, PricePolls] = {}
        self._timetable = Timetable()
        self._checked_ns = 0
        self._offset_ns = 0
        self._is_unfinished = False
        """Whether the last round of checks did not finish, which leaves the remaining channels unscheduled."""

    def add(self, channel: WatchedChannel) -> None:
        """Watch a channel."""
        ticker = str(channel.listing.ticker)
        is_quote = channel.kind == QUOTE.name
        now_ns = self._clock.monotonic_ns()
        has_amounts = channel.prices is None or channel.prices.has_amounts
        watch = MuteChannelDetector(QUOTE_RULES if is_quote else BOOK_RULES, now_ns, has_amounts=has_amounts)
        name = feed_name(ticker, channel.kind)
        needs_witness = is_quote and channel.prices is not None
        one = self._watched[name] = ChannelEvidence(name, channel, watch, ticker, needs_witness, now_ns)
        for other in self._by_ticker.setdefault(ticker, []):
            one.sibling = other
            other.sibling = one
        self._by_ticker[ticker].append(one)
        self._activated[name] = None
        if channel.prices is not None:
            if channel.source not in self._polls:
                self._polls[channel.source] = PricePolls(channel.prices, self._on_answer, self._clock, self._counters)
            self._polls[channel.source].channels[name] = one

    def activate(self, name: str) -> None:
        """Schedule a check of the affected channels, because this feed may have had a message."""
        if (one := self._watched.get(name)) is not None:
            one.checked_ns = max(one.checked_ns, self._checked_ns)
            self._activated[name] = None
        elif name in self._by_ticker:
            self._traded[name] = None

    def remove(self, name: str) -> None:
        """Stop watching a feed's channel."""
        if (one := self._watched.pop(name, None)) is None:
            return
        if one.sibling is None:
            del self._by_ticker[one.ticker]
        else:
            self._by_ticker[one.ticker].remove(one)
            one.sibling.sibling = None
        if one.channel.prices is not None:
            del self._polls[one.channel.source].channels[name]

    def close(self) -> None:
        """Cancel the running polls."""
        for polls in self._polls.values():
            polls.close()

    async def check_due(self) -> None:
        """Check the channels that are due, and yield to the loop between batches. Call this once a second."""
        await self._check_all(self._pop_due_channels())
        self._count_trades()
        # Those checks have scheduled the channels that differ from their market's other one.
        await self._check_all(list(self._activated))
        self._is_unfinished = False
        for polls in self._polls.values():
            polls.start_if_due(self._clock.monotonic_ns())

    async def _check_all(self, names: Sequence[str]) -> None:
        for start in range(0, len(names), _AT_ONCE):
            now_ns = self._clock.monotonic_ns()
            offset_ns = self._clock.wall_ns() - now_ns
            for name in names[start : start + _AT_ONCE]:
                self._activated.pop(name, None)
                if (one := self._watched.get(name)) is not None:
                    self._check_channel(one, now_ns, offset_ns)
                    self._schedule(one, now_ns)
            await asyncio.sleep(0)

    def _pop_due_channels(self) -> list[str]:
        now_ns = self._clock.monotonic_ns()
        offset_ns = self._clock.wall_ns() - now_ns
        # Check all channels after a clock step, because feeds store their confirmed time as wall time.
        has_stepped = abs(offset_ns - self._offset_ns) >= _CLOCK_STEP_NS
        self._activated |= dict.fromkeys(self._timetable.take(now_ns // SECOND_NS))
        names = list(self._activated)
        if has_stepped or self._is_unfinished:
            names = list(self._watched)
            self._offset_ns = offset_ns
        self._checked_ns = now_ns
        self._is_unfinished = True
        return names

    def _count_trades(self) -> None:
        """Pass new trades to the channels that this round has not checked, and which therefore had no message."""
        now_ns = self._clock.monotonic_ns()
        for ticker in self._traded:
            for one in self._by_ticker.get(ticker, ()):
                if one.checked_ns < self._checked_ns and one.heard is not None:
                    self._compare_with_trades(one, now_ns)
                    if one.watch.is_suspected_mute or one.watch.doubted_from_ns <= now_ns + _CHECK_INTERVAL_MAX_NS:
                        self._activated[one.name] = None
        self._traded.clear()

    def _schedule(self, one: ChannelEvidence, now_ns: int) -> None:
        """Schedule a channel's next check and poll, and pass new evidence on to the market's other channel."""
        other = one.sibling
        if other is not None and one.watch.agreed_ns > other.compared_ns and not self._confirm(other, one, now_ns):
            self._activated[other.name] = None
        if one.channel.prices is not None:
            self._polls[one.channel.source].schedule(one)
        self._timetable.put(one.name, self._next_check_ns(one, now_ns) // SECOND_NS)

    def _confirm(self, one: ChannelEvidence, witness: ChannelEvidence, now_ns: int) -> bool:
        """Compare a channel with the market's other one by their last checks; return False if it needs a new check."""
        feed = witness.channel.feed
        if not one.is_steady or feed.is_stale:
            return False
        seen_ns = witness.watch.agreed_ns - feed.lag.age_ms * 1_000_000
        if one.watch.is_settled(seen_ns):
            if witness.levels is None or not one.watch.agrees(one.levels, witness.levels):
                return False
            one.watch.on_other_channel_levels(one.levels, witness.levels, seen_ns, now_ns)
            # The witness must not get its own evidence back, which would clear a later suspicion.
            witness.compared_ns = max(witness.compared_ns, seen_ns)
            if one.needs_witness:
                self._report_silence(one, now_ns, self._clock.wall_ns() - self._clock.monotonic_ns())
        one.compared_ns = witness.watch.agreed_ns
        return True

    def _next_check_ns(self, one: ChannelEvidence, now_ns: int) -> int:
        watch = one.watch
        if watch.is_suspected_mute or watch.is_mute:
            return now_ns
        if one.needs_witness and not one.is_doubted:
            return min(_doubted_from_ns(one), now_ns + _CHECK_INTERVAL_MAX_NS)
        return now_ns + _CHECK_INTERVAL_MAX_NS

    def _check_channel(self, one: ChannelEvidence, now_ns: int, offset_ns: int) -> None:
        """Check one channel against its witnesses. ``offset_ns`` is the wall clock minus the monotonic one."""
        channel = one.channel
        if not self._has_new_message(one, now_ns):
            self._compare_with_other_feeds(one, now_ns)
            if one.watch.is_suspected_mute and one.watch.detect_mute(channel.passed_ns() - offset_ns, now_ns):
                self._on_mute(one)
        channel.feed.is_overdue = one.watch.is_overdue
        if one.needs_witness:
            self._report_silence(one, now_ns, offset_ns)
        if one.watch.is_mute and channel.feed.best is not None:
            one.watch.is_mute = False
            channel.deliver(Connected(one.ticker))
        elif one.watch.take_due_resubscription(now_ns):
            channel.resubscribe()

    def _report_silence(self, one: ChannelEvidence, now_ns: int, offset_ns: int) -> None:
        """Tell a quote feed whether its silence is doubted. A book's sequence reveals a loss by itself."""
        channel = one.channel
        doubted_from_ns = _doubted_from_ns(one)
        is_doubted = now_ns >= doubted_from_ns
        if is_doubted and not one.is_doubted:
            # After a pause of this process, messages may still wait in the connection.
            is_doubted = one.watch.is_overdue or channel.passed_ns() - offset_ns >= doubted_from_ns
        witnessed_ns = one.watch.agreed_ns + offset_ns
        channel.feed.on_witnessed(witnessed_ns, is_doubted=is_doubted, lead_ns=channel.clock_lead_ns())
        if is_doubted != one.is_doubted:
            one.is_doubted = is_doubted
            channel.note({"is_unproved": is_doubted})

    def _has_new_message(self, one: ChannelEvidence, now_ns: int) -> bool:
        """Return whether a message has come since the last call, or none can be expected."""
        since_ns = one.checked_ns
        one.checked_ns = now_ns
        feed = one.channel.feed
        heard = feed.heard()
        earlier_levels = one.levels
        one.levels = feed.best
        if heard is not None and heard == one.heard:
            return False
        if earlier_levels is None or heard is None:
            one.watch.reset_silence(since_ns, now_ns)
        else:
            self._offer_newer_levels(one, earlier_levels, now_ns)
            one.watch.on_message(since_ns, now_ns)
        one.heard = heard
        one.traded_ns = self._trade_baseline_ns(one)
        one.newer_levels = None
        return True

    def _trade_baseline_ns(self, one: ChannelEvidence) -> int:
        """Return the time after which trades count against a new silence; 0 to ignore its first trade.

        If REST has no amounts, that trade may be the only sign of a missed change.
        """
        prices = one.channel.prices
        if prices is None or not prices.is_price_only:
            return 0
        trades = self._feed_of(one.ticker)
        return 0 if trades is None else trades.output.newest_ns

    def _offer_newer_levels(self, book: ChannelEvidence, earlier_levels: BestLevels, now_ns: int) -> None:
        """Have the market's quotes checked if a book update differs from them, and is newer than their last message.

        The book's confirmed time is only that of its previous check, which is too early for such an update to count.
        """
        quotes = book.sibling
        feed = book.channel.feed
        if quotes is None or book.channel.kind == QUOTE.name or feed.is_stale:
            return
        if book.levels is None or quotes.watch.agrees(quotes.levels, book.levels):
            return
        if quotes.watch.agrees(quotes.levels, earlier_levels):
            # The book had already caught up with the quotes, so it is enough that they were silent for one round.
            seen_ns = now_ns + _ROUND_JITTER_NS
        else:
            seen_ns = now_ns - max(0, self._clock.wall_ns() - feed.received_ns)
        if quotes.watch.is_settled(seen_ns - feed.lag.age_ms * 1_000_000):
            quotes.newer_levels = book.levels
            self._activated[quotes.name] = None

    def _compare_with_other_feeds(self, one: ChannelEvidence, now_ns: int) -> None:
        """Compare a silent channel with what the market's other feeds have received since the last call."""
        watch = one.watch
        other = one.sibling
        if other is not None and other.watch.agreed_ns > one.compared_ns and not other.channel.feed.is_stale:
            one.compared_ns = other.watch.agreed_ns
            seen_ns = one.compared_ns - other.channel.feed.lag.age_ms * 1_000_000
            if watch.is_settled(seen_ns) and _is_comparable(one) and (shown := other.channel.feed.best) is not None:
                watch.on_other_channel_levels(one.levels, shown, seen_ns, now_ns)
        if one.newer_levels is not None and one.levels is not None:
            watch.on_newer_levels(one.levels, one.newer_levels, now_ns)
        one.newer_levels = None
        self._compare_with_trades(one, now_ns)

    def _compare_with_trades(self, one: ChannelEvidence, now_ns: int) -> None:
        if (trades := self._feed_of(one.ticker)) is not None:
            if 0 < one.traded_ns < trades.output.newest_ns:
                one.watch.on_trade(now_ns, has_sibling=_other_channel_agrees(one))
            one.traded_ns = trades.output.newest_ns

    def _on_mute(self, one: ChannelEvidence) -> None:
        self._counters.add(f"live.{one.channel.kind}.muted")
        _LOG.warning("channel_fell_mute", ticker=one.ticker, kind=one.channel.kind)
        one.channel.note({"is_mute": True})
        one.channel.feed.on_mute()
        one.channel.deliver(Stalled(one.ticker))
        one.levels = None

    def _on_answer(self, one: ChannelEvidence, quote: Quote | None, asked_ns: int, now_ns: int) -> None:
        if not self._is_unfinished:
            # Count the channel as silent up to the last round of checks, because any message would have scheduled it
            # for that round.
            one.checked_ns = max(one.checked_ns, self._checked_ns)
        if not self._has_new_message(one, now_ns):
            self._compare_with_answer(one, quote, asked_ns, now_ns)
        if not one.is_steady:
            self._activated[one.name] = None
        elif one.needs_witness:
            self._report_silence(one, now_ns, self._clock.wall_ns() - self._clock.monotonic_ns())
        self._schedule(one, now_ns)

    def _compare_with_answer(self, one: ChannelEvidence, quote: Quote | None, asked_ns: int, now_ns: int) -> None:
        channel = one.channel
        if quote is None or not _is_comparable(one):
            one.watch.on_unanswered(now_ns)
            return
        if channel.prices is not None and channel.prices.is_price_only:
            _compare_prices(one, best_of(quote), asked_ns, now_ns)
            return
        # The market's other channel matters only for a subscription's first state.
        other = one.sibling if one.levels is None else None
        sibling = None if other is None or other.channel.feed.is_stale else other.channel.feed.best
        sighting = one.watch.on_answer(one.levels, best_of(quote), asked_ns, now_ns, sibling=sibling)
        if sighting is WitnessResult.PRESENT_STATE and channel.begins_empty and not channel.feed.is_stale:
            channel.after_reads(partial(_deliver_first_state, channel, quote, one.heard))


def _deliver_first_state(channel: WatchedChannel, quote: Quote, heard: int | None) -> None:
    """Begin a run with REST's quote, unless the stream has sent one meanwhile, which would repeat or predate it."""
    if channel.feed.heard() == heard:
        channel.note({"quote": quote.SerializeToString()})
        channel.deliver(Messages(str(channel.listing.ticker), [quote]))


def _compare_prices(one: ChannelEvidence, shown: BestLevels, asked_ns: int, now_ns: int) -> None:
    """Compare with an answer that has no amounts. It never becomes a subscription's first state."""
    if one.levels is not None:
        shown = shown._replace(bid_amount=one.levels.bid_amount, ask_amount=one.levels.ask_amount)
        if shown == one.levels and one.watch.has_unexplained_trade:
            # Most trades change only an amount, which this answer cannot show.
            one.watch.on_unanswered(now_ns)
            return
    elif one.sibling is not None:
        # The market's book is the witness until the first quote, and its amounts would differ from the placeholders.
        one.watch.postpone_poll(now_ns)
        return
    one.watch.on_answer(one.levels, shown, asked_ns, now_ns)


def _doubted_from_ns(quotes: ChannelEvidence) -> int:
    """Return from when a silence is doubted. With a book, the comparison of the stored rows shows a loss in either."""
    if quotes.watch.is_overdue:
        return 0
    has_book = quotes.sibling is not None and quotes.sibling.levels is not None
    return INT64_MAX if has_book else quotes.watch.doubted_from_ns


def _other_channel_agrees(one: ChannelEvidence) -> bool:
    """Return whether the market's other channel had the same best levels at its last check."""
    return one.sibling is not None and one.watch.agrees(one.levels, one.sibling.levels)


def _is_comparable(one: ChannelEvidence) -> bool:
    """Return whether a witness can be compared: with quotes always, with a book unless crossed or incomplete."""
    return one.channel.kind == QUOTE.name or one.levels is not None
