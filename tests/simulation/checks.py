"""What must hold. Each check compares the product's word with the models' truth, and yields what is wrong."""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections import Counter, deque
from itertools import pairwise, takewhile
from operator import attrgetter

import pyarrow.compute as pc

from relay.model.books.stored import read_stretches, sampled
from relay.model.books.validity import DELISTED, MUTE
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.model.times import parse_iso_ns
from relay.protocol.topics import feed_name, split_feed
from relay.protocol.v1.book_pb2 import BookUpdate
from relay.protocol.v1.market_pb2 import Heartbeat
from tests.simulation.deliveries import sequence_of
from tests.simulation.scheduler import HOUR, MINUTE, MS, SECOND, START

_TIME = attrgetter("time_ns")
_REPORTED_WITHIN = 150 * SECOND
_STALE_MAX = 3 * SECOND
_MUTE_BOOK = 50 * SECOND
"""The manual's 40 s, and the slowest answer of REST."""
_QUEUE_MAX = 200
_CACHES = {
    "LocalNumbering._seen": 5_000,
    "SlotEngine._ended": 1_000,
    "_BufferedBook._rows": 400,
    "LogWatermark._times": 65_536,
}
_PRODUCT = ("relay.", "ingestors.")


def safety(world):
    """Nothing is stored twice or made up, and what is called complete equals the exchange's truth.

    Received time may lack what nothing has revealed. Proved time has no exception.
    """
    yield from world.tables.conflicts
    for ticker, market in world.markets.items():
        yield from _trades(world, market)
        yield from _quotes(world, market)
        times = [book.time_ns for book in market.books]
        stored = _stored_books(world, ticker, times)
        wrong = [time_ns for time_ns, best in stored if best != _book_at(market, time_ns).best]
        proved = world.tables.proved_time(feed_name(ticker, "book"), _book_reader(world, ticker)) if wrong else ()
        for time_ns in wrong:
            if _is_inside(time_ns, proved):
                yield f"safety: the stored book of {ticker} is called proved at {_at(time_ns)}, and is wrong"
            elif not _is_unrevealed_delta(world, market, time_ns):
                yield f"safety: the stored book of {ticker} is wrong at {_at(time_ns)}"


def all_stored(world, from_ns, end_ns):
    """Every wanted feed has stored everything of a time."""
    for feed in world.recorded_feeds():
        ticker, kind = split_feed(feed)
        market = world.markets[ticker]
        # A pattern follows the stored list of markets, which the manager reads once a minute.
        start_ns = max(from_ns, world.tables.changed_ns.get(ticker, 0) + 2 * MINUTE)
        if kind == "book":
            books = _between(market.books, start_ns, end_ns)
            if books and books[0].sequence - 1 in market.lost_sequences:
                # Only this delta shows the storm's last loss, and a new snapshot takes a moment.
                books = _between(books, books[0].time_ns + 15 * SECOND, end_ns)
            times = [book.time_ns for book in books]
            is_stored = len(list(_stored_books(world, ticker, times))) == len(times)
        elif kind == "quote":
            stored = set(map(sequence_of, [*world.tables.rows[feed].values(), *world.tables.late[feed].values()]))
            is_stored = all(book.sequence in stored for book in _between(market.books, start_ns, end_ns))
        else:
            stored = {row.amount for row in world.tables.rows[feed].values()}
            is_stored = all(trade.serial in stored for trade in _between(market.trades, start_ns, end_ns))
        if not is_stored and not _may_be_mute(world, feed, start_ns):
            yield f"progress: {feed} does not work from {_at(start_ns)} on"


def progress(world, from_ns, end_ns):
    """In a time without faults, every wanted feed stores everything, and nothing else runs."""
    yield from all_stored(world, from_ns, end_ns)
    wanted = world.recorded_feeds()
    running = Counter(
        feed for one in world.ingestors for feed, own in one.live.attempts.items() if own.feed.output.is_open
    )
    for feed in running - Counter(wanted):
        yield f"progress: {feed} runs twice, or for nobody"
    for feed in Counter(wanted) - running:
        yield f"progress: {feed} does not run"
    realtime = world.manager.service._realtime
    for feed in realtime.standby_feeds:
        if not realtime.has_standby(feed) and not _has_shadow_of_delisted_market(world, feed):
            yield f"progress: {feed} has no standby"
    for problems in world.manager.service._recorder.health.problems.values():
        for problem in (one for one in problems if not _is_last_row_lost(world, one, from_ns, end_ns)):
            yield f"progress: {problem.place} is still reported: {problem.reason}"
    for ticker, market in world.markets.items():
        if ticker not in world.tables.listed and ticker.endswith(".BINANCE") and end_ns > market.listed_ns + 2 * HOUR:
            yield f"progress: the listing of {ticker} has not been noticed in two hourly fetches"


def fetching(world, until_ns):
    """Old holes that are being fetched. One that no source has is asked for again now and then, for a moment."""
    recorder = world.manager.service._recorder
    for entry in recorder.recordings.entries.values():
        for hole in recorder._reconciler.holes_of(entry).newest:
            is_due = world.markets[hole.ticker].listed_ns < hole.end - MINUTE
            if hole.state == hole.FETCHING and is_due and hole.end < until_ns - 2 * MINUTE:
                yield f"repair: {hole.ticker} {hole.kind} at {_at(hole.start)} is still being fetched"


def repair(world, until_ns, tickers):
    """Every trade that a recording promises and the exchange still serves is stored."""
    for entry in world.manager.service._recorder.recordings.entries.values():
        start_ns = entry.recording.added_at + 30 * SECOND
        for ticker in sorted(tickers & set(entry.tickers)) if entry.recording.name.endswith(".BINANCE") else ():
            stored = {row.amount for row in world.tables.rows[ticker].values()}
            unserved = len(world.markets[ticker].trades) - len(world.markets[ticker].served)
            if ticker in world.faults.without_series and any(serial <= unserved for serial in stored):
                continue
            if _awaits_listing(world, ticker):
                continue
            due = _between(world.markets[ticker].served, start_ns, until_ns)
            lacking = [trade for trade in due if trade.serial not in stored]
            if lacking := [one for one in lacking if not _may_be_mute(world, ticker, one.time_ns)]:
                yield f"repair: {ticker} lacks {len(lacking)} trades from {_at(lacking[0].time_ns)} on"


def growth(world):
    """No queue, table of leases or other record of a process is longer than its work explains."""
    roots = [world.manager.service, *(one.worker for one in world.ingestors)]
    for name, size in _sizes(roots).items():
        if size > _CACHES.get(name, _QUEUE_MAX):
            yield f"growth: {name} holds {size:,} entries"
    for ingestor in world.ingestors:
        if len(ingestor.process.tasks) > _QUEUE_MAX or ingestor.spill:
            yield f"growth: {ingestor.name} has {len(ingestor.process.tasks)} tasks, {len(ingestor.spill)} spilled"
    for exchange in world.exchanges.values():
        # Each feed has at most a connection of its own, and one that replaces it.
        if len(exchange.sockets) > 2 * 3 * len(exchange.markets):
            yield f"growth: {exchange.name} has {len(exchange.sockets)} connections"


class HealthAudit:
    """A recorded feed that has been shown without a problem for a while has rows of that time in the tables."""

    def __init__(self, world):
        self.violations = []
        self._world = world
        self._healthy_since = {}
        self._health = None
        world.scheduler.every(5 * SECOND, self._sample)

    def _sample(self):
        world = self._world
        now = world.scheduler.now
        health = world.manager.service._recorder.health
        if health is not self._health or world.manager.process.is_dead or world.manager.process.is_paused:
            self._health = health
            self._healthy_since = {}
            return
        reported = {feed_name(*one.place[:2]) for problems in health.problems.values() for one in problems}
        healthy = sorted(world.manager.service._recordings.feeds - reported)
        self._healthy_since = {feed: self._healthy_since.get(feed, now) for feed in healthy}
        for feed, since in self._healthy_since.items():
            ticker, kind = split_feed(feed)
            market = world.markets[ticker]
            events = market.trades if kind == "tick" else market.books
            due = _between(events, since, now - _REPORTED_WITHIN)
            if not due or world.tables.has_row(feed, due[-1].time_ns, 2**63):
                continue
            if kind == "tick" and _awaits_first_fetch(world, market):
                continue
            is_lost = kind == "tick" and _is_lost_for_good(world, market, due[-1])
            # What a poll has fetched is reported as unstored no sooner than any other row.
            is_stalled = world.tables.is_away or world.tables.is_lagging or world.log.is_away
            is_mute = _may_be_mute(world, feed, now) or (
                is_stalled and _may_be_mute(world, feed, now - _REPORTED_WITHIN)
            )
            if not is_lost and not is_mute and not _awaits_poll(world, market, due):
                self.violations.append(f"health: at {_at(now)}, {feed} stores nothing and has no problem")
                self._healthy_since[feed] = now


class LiveBookAudit:
    """Each second, the last published book is at most three seconds behind the exchange's, or unavailable.

    A paused or dead ingestor and a feed after its cut publish nothing, and the SDK's own timer ends their books.
    A lost delta counts only once the next one has been sent.

    Attributes:
        right: how often a current book was found.
    """

    def __init__(self, world):
        self.violations = []
        self.right = 0
        self._world = world
        self._shown = {}
        self._attempts = {}
        self._heard_ns = {}
        world.scheduler.every(SECOND, self._sample)

    def on_published(self, topic, body, process):
        if topic.endswith((b"|book", b"|state:book")):
            self._heard_ns[topic.partition(b"|")[0].decode()] = self._world.scheduler.now
        if topic.endswith(b"|state:book"):
            self._on_heartbeat(topic.partition(b"|")[0].decode(), body, process)
        if not topic.endswith(b"|book"):
            return
        update = BookUpdate.FromString(body[1:])
        if update.kind != BookUpdate.DELTA:
            self._attempts[update.ticker] = update.attempt
        if update.kind == BookUpdate.INVALID:
            self._shown.pop(update.ticker, None)
        else:
            self._shown[update.ticker] = update.sequence, process
            self._judge(update.ticker, update.sequence, process)

    def _on_heartbeat(self, ticker, body, process):
        """The SDK ends a book when another ingestor or a later attempt has the feed, and no book yet."""
        heartbeat = Heartbeat.FromString(body[1:])
        if ticker not in self._shown or heartbeat.state != Heartbeat.CONNECTING:
            return
        if self._shown[ticker][1] is not process or heartbeat.attempt > self._attempts[ticker]:
            del self._shown[ticker]

    def _sample(self):
        for ticker, (sequence, process) in list(self._shown.items()):
            is_silent = self._world.scheduler.now - self._heard_ns[ticker] >= _STALE_MAX
            if process.is_dead or process.is_paused or is_silent:
                del self._shown[ticker]
            else:
                self._judge(ticker, sequence, process)

    def _judge(self, ticker, sequence, process):
        market = self._world.markets[ticker]
        while sequence + 1 in market.lost_sequences:
            sequence += 1
        now = self._world.scheduler.now
        age = now - market.books[sequence].time_ns if sequence < len(market.books) else 0
        # A paused process cannot compare its book with a witness.
        paused = sum(end - max(start, now - age) for start, end in process.pauses if end > now - age)
        if _unnoticed_mutes(self._world, market, sequence + 1, now - paused):
            return
        if age > _STALE_MAX + self._world.scheduler.slack:
            self.violations.append(f"safety: at {_at(now)}, the current book of {ticker} is {age // MS} ms old")
        else:
            self.right += 1


def _trades(world, market):
    rows = world.tables.rows[market.ticker].values()
    stored = Counter(row.amount for row in rows)
    for row in rows:
        if stored[row.amount] > 1 or market.trades[row.amount - 1].time_ns != row.timestamp:
            yield f"safety: the trade of {market.ticker} at {_at(row.timestamp)} is doubled or wrong"
    for span in world.tables.complete_time(market.ticker):
        for trade in _between(market.trades, span.start_ns, span.end_ns):
            if trade.serial not in stored and not _is_unrevealed(world, market, trade):
                yield f"safety: {market.ticker} is called complete at {_at(trade.time_ns)}, and lacks a trade"
    for span in world.tables.proved_time(market.ticker):
        for trade in _between(market.trades, span.start_ns, span.end_ns):
            if trade.serial not in stored:
                yield f"safety: {market.ticker} is called proved at {_at(trade.time_ns)}, and lacks a trade"


def _quotes(world, market):
    feed = feed_name(market.ticker, "quote")
    rows = sorted(world.tables.rows[feed].values(), key=attrgetter("number"))
    stored = Counter(map(sequence_of, rows))
    # A subscription begins with the present state, which an earlier one may have had.
    changes = (row for before, row in pairwise(rows) if row.number == before.number + 1)
    copies = Counter(sequence_of(row) for row in changes if not _has_time_of_wrong_clock(world, market, row))
    yield from (f"safety: {feed} has the quote {one} twice" for one, count in copies.items() if count > 1)
    for run in world.tables.runs(feed):
        quotes = [world.tables.rows[feed][number] for number in range(run.first, run.last + 1)]
        sequences = list(map(sequence_of, quotes))
        if not quotes[0].sequence and sequences[0] in sequences[1:2]:
            # The first quote has come by REST, and has overtaken the stream's message of the same change.
            del sequences[0]
        if sequences != sorted(set(sequences)):
            yield f"safety: the run of {feed} from {_at(run.first_ns)} repeats a quote"
        elif any(one not in stored for one in range(sequences[0], sequences[-1])):
            yield f"safety: the run of {feed} from {_at(run.first_ns)} lacks a quote"
    if not world.exchanges[market.ticker.split(".")[-1]].has_quote_times:
        # Their times are those of a host's clock, which may be wrong.
        return
    for span in world.tables.complete_time(feed):
        for book in _between(market.books, span.start_ns, span.end_ns):
            if book.sequence not in stored:
                yield f"safety: {feed} is called complete at {_at(book.time_ns)}, and lacks a quote"


def _has_time_of_wrong_clock(world, market, quote):
    """Copies of a quote are looked for near its time. Without the exchange's time, it has that of a host's clock."""
    error_ns = quote.timestamp - market.books[sequence_of(quote) - 1].time_ns
    return any(abs(error_ns - step_ns) < _STALE_MAX for step_ns in world.faults.clock_steps)


def _book_reader(world, ticker):
    messages = sorted(world.tables.rows[feed_name(ticker, "book")].values(), key=attrgetter("timestamp", "number"))
    table = BOOK.storage.series_table(messages, [0] * len(messages), range(len(messages)))

    def read(within, columns):
        inside = table.filter((pc.field("time_ns") >= within.start_ns) & (pc.field("time_ns") < within.end_ns))
        return inside if columns is None else inside.select(columns.names), within.end_ns

    return read


def _stored_books(world, ticker, times):
    """Yield the best levels at those of the times at which a read gives a book."""
    if not world.tables.rows[feed_name(ticker, "book")] or not times:
        return
    stretches = read_stretches(_book_reader(world, ticker), Range(times[0], times[-1] + 1))
    for time_ns, cursor in zip(times, sampled(stretches, times), strict=True):
        if cursor is not None:
            yield time_ns, cursor.levels.best()


def _is_last_row_lost(world, problem, from_ns, end_ns):
    """The report is true, and only the next row of a quiet market can show that the feed is stored again."""
    if (found := re.match(r"received, but not stored since (\S+);", problem.reason)) is None:
        return False
    market = world.markets[problem.place.ticker]
    if _between(market.trades if problem.place.kind == "tick" else market.books, from_ns - MINUTE, end_ns - MINUTE):
        return False
    since_ns = parse_iso_ns(found[1])
    rows = world.tables.rows[feed_name(*problem.place[:2])].values()
    later = [row for row in rows if since_ns <= row.timestamp < end_ns - MINUTE]
    # A snapshot without a time waits for the exchange's clock, and of it only the row that ends it may be stored.
    return all(isinstance(row, BookUpdate) and row.kind == BookUpdate.INVALID for row in later)


def _is_unrevealed(world, market, trade):
    """Return whether nothing that the exchange has sent or still serves shows that the trade is missing."""
    if _is_of_unseen_listing(world, market, trade):
        return True
    # A mute channel counts as quiet until a poll shows otherwise, and its connection may end before that.
    is_in_run = any(run.first_ns < trade.time_ns < run.last_ns for run in world.tables.runs(market.ticker))
    is_mute = trade in market.unrevealed_trades or _may_be_mute(world, market.ticker, trade.time_ns)
    return is_mute and not is_in_run


def _is_of_unseen_listing(world, market, trade):
    """A market was delisted before any of its trades was stored, and the exchange now answers that there were none."""
    unserved = len(market.trades) - len(market.served)
    last = next((one.serial - 1 for one in market.trades[trade.serial : unserved] if one.trade_id == 1), unserved)
    return trade.serial <= unserved and all(row.amount > last for row in world.tables.rows[market.ticker].values())


def _has_shadow_of_delisted_market(world, feed):
    """An ingestor learns only from its next list of markets that a market is back."""
    shadows = (one.live.attempts[feed].feed for one in world.ingestors if feed in one.live.attempts)
    is_recent = world.scheduler.now < world.tables.changed_ns.get(split_feed(feed)[0], 0) + 2 * HOUR
    return is_recent and any(one.reason(one.phase) == DELISTED for one in shadows)


def _awaits_listing(world, ticker):
    """Until the next list of markets is stored, a market that is back counts as delisted."""
    stored = world.tables.listed.get(ticker)
    is_delisted = stored is not None and stored.status == stored.DELISTED
    return is_delisted and world.scheduler.now < world.tables.changed_ns[ticker] + 2 * HOUR


def _is_unrevealed_delta(world, market, time_ns):
    """A lost delta shows only in the next one. The connection may end before that, or the log refuse a row up to it."""
    sequence = _book_at(market, time_ns).sequence
    if sequence in market.unrevealed_sequences:
        return True
    is_refused = any(row.ticker == market.ticker and row.reason == MUTE for row in world.log.refused_books)
    if any(is_refused or not mute.is_noticed for mute in _unnoticed_mutes(world, market, sequence, time_ns)):
        return True
    if sequence not in market.lost_sequences:
        return False
    while sequence in market.lost_sequences:
        sequence -= 1
    refused = [row for row in world.log.refused_books if row.ticker == market.ticker and row.timestamp >= time_ns]
    return any(row.sequence == sequence or f"between sequence {sequence} and" in row.reason for row in refused)


def _unnoticed_mutes(world, market, sequence, time_ns):
    """Return the mute subscriptions that have left a delta out, and that a witness need not have shown by a time."""
    found = (mute for mute in market.mute_books if sequence in mute.sequences)
    return [mute for mute in found if time_ns < _after_polls(world, market, mute.first_ns, _MUTE_BOOK)]


def _after_polls(world, market, since_ns, patience):
    """Return when a poll must have been answered."""
    noticed_ns = since_ns + patience
    for start_ns, end_ns in world.faults.without_rest[market.ticker.split(".")[-1]]:
        if start_ns < noticed_ns and end_ns > since_ns:
            noticed_ns = max(noticed_ns, end_ns + min(patience + MINUTE, 2 * MINUTE))
    return noticed_ns


def _is_lost_for_good(world, market, trade):
    """Without ids, a trade cannot be fetched if its channel was mute, or if it came between two subscriptions."""
    exchange = world.exchanges[market.ticker.split(".")[-1]]
    if exchange.has_ids:
        return False
    if trade.serial not in market.delivered and market.subscribed_ns > trade.time_ns:
        return True
    return _may_be_mute(world, market.ticker, trade.time_ns)


def _awaits_poll(world, market, due):
    """The exchange has not sent the last trades, which only a poll can show. Those that it has sent are stored."""

    def is_unknown(trade):
        is_just_revealed = world.scheduler.now - market.revealed_ns.get(trade, 0) < _REPORTED_WITHIN
        return trade in market.unrevealed_trades or is_just_revealed

    lost = list(takewhile(is_unknown, reversed(due)))
    if not lost or world.scheduler.now - lost[-1].time_ns >= 11 * MINUTE:
        return False
    sent = due[: -len(lost)]
    return not sent or world.tables.has_row(market.ticker, sent[-1].time_ns, 2**63)


def _awaits_first_fetch(world, market):
    """A feed that has never had a trade opens no gap. Its time is missing, and is fetched after 15 minutes."""
    is_first = not market.delivered and not world.tables.rows[market.ticker]
    return is_first and world.scheduler.now - market.trades[0].time_ns < 17 * MINUTE


def _may_be_mute(world, feed, time_ns):
    """Polls of a quiet market are up to ten minutes apart, and a market that was delisted has looked quiet to one."""
    market = world.markets[split_feed(feed)[0]]
    was_delisted = len(market.served) < len(market.trades)
    patience = 11 * MINUTE if market.pause > 5 * SECOND or was_delisted else 2 * MINUTE
    muted = world.faults.muted.get(feed, ())
    return any(muted_ns <= time_ns < _after_polls(world, market, muted_ns, patience) for muted_ns in muted)


def _is_inside(time_ns, ranges):
    return any(one.start_ns <= time_ns < one.end_ns for one in ranges)


def _book_at(market, time_ns):
    return market.books[bisect_right(market.books, time_ns, key=_TIME) - 1]


def _between(events, start_ns, end_ns):
    return events[bisect_left(events, start_ns, key=_TIME) : bisect_left(events, end_ns, key=_TIME)]


def _sizes(roots):
    """Return the largest size of each container attribute of the product's objects that the roots can reach."""
    sizes = Counter()
    seen = set()
    waiting = [("", root) for root in roots]
    while waiting:
        name, value = waiting.pop()
        if id(value) in seen:
            continue
        seen.add(id(value))
        if isinstance(value, dict | list | set | frozenset | deque):
            sizes[name] = max(sizes[name], len(value))
            waiting += [(name, one) for one in (value.values() if isinstance(value, dict) else value)]
        elif type(value).__module__.startswith(_PRODUCT):
            fields = getattr(value, "__dict__", None) or getattr(value, "__slots__", ())
            waiting += [(f"{type(value).__name__}.{field}", getattr(value, field, None)) for field in fields]
    return sizes


def _at(time_ns):
    return f"{(time_ns - START) / SECOND:.1f} s"
