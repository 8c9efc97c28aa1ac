"""The event log, the archive and the tables. Records are decoded, and evidence is judged, by the product's code."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict, deque
from dataclasses import replace
from operator import attrgetter

import numpy as np
import pyarrow as pa

from relay.errors import AccessError, RetryableError
from relay.eventlog import PAST_TOPIC
from relay.eventlog.bundles import unbundle
from relay.model.evidence import (
    LOCAL_NUMBERS,
    WITNESSED,
    Span,
    SpanSource,
    find_consecutive_runs,
    joined,
    unrefuted_spans_from_dicts,
)
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range, common, intersect
from relay.protocol.past_rows import is_from_feed
from relay.protocol.record_batch import batch_messages
from relay.protocol.topics import feed_name, split_feed
from relay.protocol.v1 import market_pb2
from relay.tables.read.grading import grade_time
from relay.tables.read.missing import Evidence, proved_time
from relay.tables.rows.coverage import coverage_row
from relay.tables.rows.loss_marks import loss_row
from relay.tables.rows.spans import span_row
from relay.tables.store.rules.id_restarts import renumber_to_stored_series
from relay.tables.store.rules.overlapping_runs import without_overlaps
from relay.tables.store.spans import fetched_spans
from relay.tables.verify.lost_quotes import LostQuoteFinder
from spark_jobs.fetch.rows.decode import progress_receipt_row, read_fetched
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import messages_of
from tests.simulation.scheduler import MS, SECOND, Pipe
from tests.support.stored.tables import MemoryTables

_ALWAYS = Range(0, 2**63 - 1)
_KIND_OF = {kind.message: kind.name for kind in KINDS.values()}


class Log:
    """Keeps the records that the archive has not read.

    Attributes:
        missing: topics that it lacks for a while.
        refused: topics whose records it refuses, as for a missing right.
        refused_books: the rows of books in those records.
    """

    def __init__(self, scheduler):
        self.records = deque()
        self.is_away = False
        self.missing = set()
        self.refused = set()
        self.refused_books = []
        self.scheduler = scheduler


class LogClient:
    """One process's connection to the log. A record on its way is written even if the process dies."""

    def __init__(self, log, process):
        self._log = log
        self._process = process
        self._pipe = Pipe(log.scheduler, 5 * MS)

    def prepare(self, topic):
        if self._log.is_away:
            raise RetryableError("the log is away")
        if topic in self._log.missing:
            raise RetryableError("the log lacks the topic")
        return 1

    def append_then(self, topic, *, key, value, done):
        self.prepare(topic)
        if not self._process.is_dead:
            self._pipe.send(self._write, topic, key, value, done)

    def _write(self, topic, key, value, done):
        if topic in self._log.refused:
            if topic == KINDS["book"].log_topic:
                for member in unbundle(key, value):
                    self._log.refused_books += messages_of(RawRecord._make(_record_fields(*member)))
            done(AccessError("not authorized for this topic"))
            return
        self._log.records.extend((topic, *member) for member in unbundle(key, value))
        done(None)


class Tables(MemoryTables):
    """What the archive has committed, by feed.

    Attributes:
        listed, changed_ns: the markets by ticker, and when the status of each was last changed.
        rows, late: messages and late states by their number.
        conflicts: numbers that two different trades were given.
    """

    def __init__(self, scheduler, log):
        super().__init__()
        self.listed = {}
        self.changed_ns = {}
        self.rows = defaultdict(dict)
        self.late = defaultdict(dict)
        self.conflicts = []
        self.is_lagging = False
        self._times = defaultdict(list)
        self._runs = defaultdict(list)
        self._not_in_runs = defaultdict(dict)
        self._spans = defaultdict(dict)
        self._fetched_spans = defaultdict(list)
        self._from_pages = set()
        self._gaps = defaultdict(list)
        self._highest = {}
        self._contested = {}
        self._log = log
        scheduler.every(5 * SECOND, self._archive)

    def markets(self, *, ticker="", exchange="", text="", limit=100):
        self._check()
        found = [one for one in self.listed.values() if exchange in ("", one.exchange_id)]
        return found, hash(tuple(one.SerializeToString() for one in self.listed.values()))

    def having_rows(self, wanted):
        self._check()
        return [
            one
            for one in wanted
            if self.has_row(feed_name(one.ticker, one.kind), one.within.start_ns, one.within.end_ns)
        ]

    def proved_of(self, wanted):
        self._check()
        return [intersect(one.within, self.complete_time(feed_name(one.ticker, one.kind))) for one in wanted]

    def has_row(self, feed, start_ns, end_ns):
        times = self._times[feed]
        return bisect_left(times, start_ns) < bisect_left(times, end_ns)

    def forget_books(self, before_ns):
        """Books have a row every few seconds, so a long run keeps only those that are still to be checked."""
        for feed in [one for one in self.rows if one.endswith("|book")]:
            self.rows[feed] = {number: row for number, row in self.rows[feed].items() if row.timestamp >= before_ns}
            del self._times[feed][: bisect_left(self._times[feed], before_ns)]
            self._runs[feed] = []
            self._not_in_runs[feed] = {number: row.timestamp for number, row in self.rows[feed].items()}

    def runs(self, feed):
        """The manager asks every minute, so a month can only afford to look at the new rows."""
        if times := self._not_in_runs.pop(feed, None):
            new = pa.table({"number": list(times), "time_ns": list(times.values())})
            self._runs[feed] = joined([*self._runs[feed], *find_consecutive_runs(new, "number")])
        return self._runs[feed]

    def complete_time(self, feed):
        """Return the ranges that a read would call complete."""
        return proved_time(KINDS[split_feed(feed)[1]], self._evidence(feed), _ALWAYS)

    def proved_time(self, feed, read=None):
        """Return the ranges that have the grade "proved". A book needs its rows."""
        ticker, name = split_feed(feed)
        evidence = replace(self._evidence(feed), read=read)
        complete = proved_time(KINDS[name], evidence, _ALWAYS)
        return grade_time(KINDS[name], ticker, evidence, complete, within=_ALWAYS).proved

    def check_quotes(self, ticker):
        """Compare a market's quotes with its book as the maintenance job does. Return the checked time."""
        quotes, books = (
            sorted(self.rows[feed_name(ticker, name)].values(), key=attrgetter("timestamp", "number"))
            for name in ("quote", "book")
        )
        if not quotes or not books:
            return []
        agreeing, lost = LostQuoteFinder().add(_table("quote", quotes), _table("book", books)).get(ticker, ([], []))
        self._fetched_spans[feed_name(ticker, "quote")] += [loss_row(ticker, "quote", one, "book") for one in lost]
        return common(agreeing, self.complete_time(feed_name(ticker, "quote")))

    def _evidence(self, feed):
        runs = self.runs(feed)
        # A feed's span has an effect only at the end of a run.
        at_ends = {run.last: self._spans[feed][run.last] for run in runs if run.last in self._spans[feed]}
        spans = [
            span_row(
                feed,
                Span(heartbeat.last_trade_time, heartbeat.quiet_until, last=last),
                source=SpanSource.FEED,
                origin=WITNESSED if heartbeat.is_witnessed else "",
            )
            for last, heartbeat in at_ends.items()
        ]
        gaps = [{"first_number": first, "cause": cause} for first, cause in self._gaps[feed]]
        claims = unrefuted_spans_from_dicts([*spans, *self._fetched_spans[feed]], gaps)
        return Evidence(runs, claims)

    def _archive(self):
        if self.is_lagging or self.is_away or self._log.is_away:
            return
        batches = defaultdict(list)
        while self._log.records:
            topic, key, value = self._log.records.popleft()
            record = RawRecord._make(_record_fields(key, value))
            if topic == PAST_TOPIC:
                self._store_fetched(read_fetched(record))
                continue
            for message in messages_of(record):
                if isinstance(message, market_pb2.Heartbeat | market_pb2.Gap):
                    self._store_evidence(message)
                else:
                    batches[feed_name(message.ticker, _KIND_OF[type(message)])].append(message)
        for feed, messages in batches.items():
            for message in self._unrivaled(feed, messages):
                if not isinstance(message, market_pb2.Tick) or (feed, message.amount) not in self._from_pages:
                    self._store_row(message)

    def _unrivaled(self, feed, messages):
        """As the sink does it. Arrow is too slow for the batches that only continue their run."""
        ticker, name = split_feed(feed)
        numbers = [_number(message) for message in messages]
        highest = self._highest.get(feed, 0)
        self._highest[feed] = max(highest, *numbers)
        is_next = numbers == list(range(highest + 1, highest + 1 + len(numbers)))
        if name == "book" or numbers[0] not in LOCAL_NUMBERS or (is_next and feed not in self._contested):
            return messages

        def read(_tickers, within):
            stored = self.rows[feed].values()
            return _table(name, [one for one in stored if within.start_ns <= one.timestamp < within.end_ns])

        rows, contested, misplaced = without_overlaps(
            _table(name, messages),
            KINDS[name],
            read,
            highest={ticker: highest},
            contested=self._contested.get(feed, {}),
        )
        if contested:
            self._contested[feed] = contested
        kept = [messages[index] for index in rows["log_offset"].to_pylist()]
        for index in () if misplaced is None else misplaced["log_offset"].to_pylist():
            self.late[feed][messages[index].number] = messages[index]
        self._highest[feed] = max([highest, *map(_number, kept)])
        if feed in self._contested and messages[0].timestamp > self._contested[feed][ticker]:
            del self._contested[feed]
        return kept

    def _store_fetched(self, fetched):
        """As the job for fetched rows does it, a record at a time."""
        message = fetched.message
        if is_from_feed(message):
            self._store_page(message)
            return
        base = renumber_to_stored_series([message], _StoredTrades(self, message.ticker))
        refusal = ("REQUEST_CONFLICT", "of an earlier listing") if base is None else None
        if refusal is None:
            times = np.frombuffer(message.times, "<i8").tolist()
            amounts = np.frombuffer(message.amounts, "<i8").tolist()
            for number, (time_ns, amount) in enumerate(zip(times, amounts, strict=True), message.first_number):
                trade = {"trade_id": str(number), "timestamp": time_ns, "amount": amount}
                self._store_row(market_pb2.Tick(ticker=message.ticker, **trade))
            self._fetched_spans[feed_name(message.ticker, message.kind)] += fetched_spans([message])
        self.commit(coverage_row(progress_receipt_row([fetched], refusal=refusal)), with_bars=False)

    def _store_page(self, message):
        """Add the trades of a feed's page whose ids are not stored. A trade's amount is its id."""
        stored = {row.amount for row in self.rows[message.ticker].values()}
        columns = (np.frombuffer(column, "<i8").tolist() for column in (message.times, message.amounts))
        new = [(time_ns, amount) for time_ns, amount in zip(*columns, strict=True) if amount not in stored]
        for index, (time_ns, amount) in enumerate(new):
            number = new[0][0] // 1_000 - 1_000 - len(new) + index
            self._store_row(
                market_pb2.Tick(ticker=message.ticker, trade_id=str(number), timestamp=time_ns, amount=amount)
            )
            self._from_pages.add((message.ticker, amount))
        self._fetched_spans[message.ticker] += fetched_spans([message])

    def _store_evidence(self, message):
        if isinstance(message, market_pb2.Heartbeat):
            if message.late_batch:
                for state in batch_messages(message.late_batch):
                    self.late[feed_name(state.ticker, _KIND_OF[type(state)])][state.number] = state
            elif message.lost_by:
                kind = message.feed or "tick"
                mark = loss_row(message.ticker, kind, Range(message.lost_from, message.lost_until), message.lost_by)
                self._fetched_spans[feed_name(message.ticker, kind)].append(mark)
            elif message.quiet_until and message.last_trade_id:
                feed = feed_name(message.ticker, message.feed or "tick")
                self._spans[feed][int(message.last_trade_id)] = message
        else:
            first = int(message.from_trade_id) if message.from_trade_id else None
            self._gaps[message.ticker].append((first, market_pb2.Gap.Cause.Name(message.cause)))

    def _store_row(self, message):
        is_trade = isinstance(message, market_pb2.Tick)
        feed = feed_name(message.ticker, _KIND_OF[type(message)])
        number = _number(message)
        stored = self.rows[feed].setdefault(number, message)
        if stored is message:
            insort(self._times[feed], message.timestamp)
            self._not_in_runs[feed][number] = message.timestamp
        elif is_trade and stored.amount != message.amount:
            self.conflicts.append(f"{feed}: the number {number} is given to two trades")


class _StoredTrades:
    """What ``renumber_to_stored_series`` asks of a table."""

    def __init__(self, tables, ticker):
        self._tables = tables
        self._ticker = ticker

    def having_rows(self, wanted):
        return [one for one in wanted if self._tables.has_row(self._ticker, one[1].start_ns, one[1].end_ns)]

    def neighbors(self, _ticker, _within):
        rows = self._tables.rows[self._ticker]
        return pa.table({"trade_number": list(rows), "time_ns": [row.timestamp for row in rows.values()]})

    def summarized_runs(self, _ticker, _within):
        """The neighbors are all the rows already."""
        return {}


def _number(message):
    return int(message.trade_id) if isinstance(message, market_pb2.Tick) else message.number


def _table(name, messages):
    """Return the columns by which rivals are found. ``log_offset`` is the index of the message."""
    if name != "tick":
        storage = KINDS[name].storage
        return storage.series_table(messages, [0] * len(messages), range(len(messages)))
    columns = {
        "ticker": pa.array([one.ticker for one in messages], pa.string()),
        "trade_number": pa.array(map(_number, messages), pa.int64()),
        "log_offset": pa.array(range(len(messages)), pa.int64()),
        "imported_from": pa.nulls(len(messages), pa.string()),
    }
    fields = {"time_ns": "timestamp", "received_ns": "received_at", "exchange_trade_id": "amount"}
    fields |= dict.fromkeys(("price", "amount", "taker_buy"), "amount")
    for column, field in fields.items():
        columns[column] = pa.array([getattr(one, field) for one in messages], pa.int64())
    return pa.table(columns)


def _record_fields(key, value):
    given = {"key": key, "value": value}
    return (given.get(name, 0) for name in RawRecord._fields)
