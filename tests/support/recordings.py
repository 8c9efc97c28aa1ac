"""A seeded life of one market: recordings, outages, restarts, imports and an archive that lags or loses records.

The real feed engine, wire records and decoder do the work. The exchange's own list of trades is the oracle.
"""

import random
from collections import deque
from dataclasses import dataclass

import pyarrow as pa

from ingestors.feeds.engine.commands import EmitGap, EmitTrades, FetchMissingTrades, GapFillRules
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.trades import TradeEngine
from ingestors.feeds.engine.values import LiveTrade, LostCause
from relay.model.ranges import Range
from relay.protocol.envelope import VERSION_FRAME
from tests.support.stored.sink import decode_ticks

TICKER = "BTC/USDT.BINANCE"
SECOND = 10**9
T0 = 1_700_006_280 * SECOND
"""Two minutes before a UTC midnight."""
MARGIN_NS = GapFillRules().quiet_ns + 2 * SECOND


@dataclass
class Logged:
    value: bytes
    number: int | None = None
    """Of a trade."""
    quiet: tuple[int, int] | None = None
    """Of a heartbeat of a healthy feed: the exchange's newest id and its time then."""


class Life:
    """``store`` takes decoded micro-batches, and ``store_file`` a list of imported trades."""

    def __init__(self, seed, *, store, store_file):
        self.random, self._store, self._store_file = random.Random(seed), store, store_file
        self.now_ns, self.trades, self.stored, self.quiet = T0, [], set(), []
        self._ahead_ns = self.random.choice([0, 0, 40 * SECOND, 10 * 86_400 * SECOND])
        self._log, self._fills, self._offset = deque(), [], 0
        self._engine, self._resume, self._attempt, self._is_connected = None, None, 0, False
        self._rate, self._last_ns, self._live_attempt, self._has_lost = 1.0, 0, 0, False

    def run(self, seconds):
        """Yield after each second."""
        for _ in range(seconds):
            self._disturb()
            self._trade()
            self._serve()
            yield

    def ranges(self, count):
        """Random ranges, many of which begin or end at a trade."""
        for _ in range(count):
            points = [t.time_ns + self.random.choice([0, 1]) for t in self.trades[-200:]]
            start = self.random.choice([self.random.randrange(T0 - SECOND, self.now_ns), *points[-1:]])
            start = self.random.choice([start, *self.random.sample(points, min(1, len(points)))])
            later = [point for point in points if point > start][:8]
            yield Range(start, self.random.choice([start + self.random.randrange(1, 20 * SECOND), *later[-1:]]))

    def ids_in(self, span):
        return [t.number for t in self.trades if span.start_ns <= t.time_ns < span.end_ns]

    def has_evidence(self, span):
        """Whether the tables hold an unbroken chain from before the range to a trade or a heartbeat after it."""
        before = [t.number for t in self.trades if t.time_ns < span.start_ns]
        if not before or not self.stored.issuperset([before[-1], *self.ids_in(span)]):
            return False
        last = max([before[-1], *self.ids_in(span)])
        is_quiet = any(number == last and at_ns - MARGIN_NS >= span.end_ns for number, at_ns in self.quiet)
        return last + 1 in self.stored or is_quiet

    def archive(self, count, *, loses=False):
        records = [self._log.popleft() for _ in range(min(count, len(self._log)))]
        if loses and records:
            del records[self.random.randrange(len(records))]
        self.stored.update(one.number for one in records if one.number is not None)
        self.quiet += [one.quiet for one in records if one.quiet]
        # A later heartbeat of an unbroken feed replaces the earlier ones, so a lost trade takes that evidence along.
        self._has_lost |= loses
        self.quiet = [] if self._has_lost else self.quiet
        columns = {
            "topic": pa.array(["market-tick"] * len(records), pa.string()),
            "partition": pa.array([0] * len(records), pa.int32()),
            "offset": pa.array(range(self._offset, self._offset + len(records)), pa.int64()),
            "key": pa.array([TICKER.encode()] * len(records), pa.binary()),
            "value": pa.array([one.value for one in records], pa.binary()),
        }
        self._offset += len(records)
        decoded = decode_ticks(pa.table(columns), seen_at_us=0)
        assert not len(decoded.quarantine)
        self._store(decoded)

    def _disturb(self):
        chance = self.random.random()
        if chance < 0.06:
            self._rate = self.random.choice([0, 0, 0.3, 1, 3])
        elif self._engine is None and chance < 0.2:
            self._start()
        elif self._engine is not None and chance < 0.075:
            if self.random.random() < 0.5:
                self._execute(self._engine.stop(self.now_ns))
            self._engine, self._fills, self._is_connected = None, [], False
        elif self._is_connected and chance < 0.095:
            self._is_connected = False
            self._execute(self._engine.on_interrupted(LostCause.DISCONNECT, self.now_ns))
        elif self._engine is not None and not self._is_connected and chance < 0.35:
            self._connect()
        elif chance > 0.99 and self.trades:
            self._import()
        elif chance > 0.85:
            self.archive(self.random.choice([3, 30, 10_000]), loses=self.random.random() < 0.01)

    def _start(self):
        self._attempt, self._last_ns = self._attempt + 1, 0
        # The manager forgets a feed that was idle for long.
        resume = self._resume if self.random.random() < 0.7 else None
        number, time_ns = (resume.number, resume.time_ns) if resume else (None, 0)
        self._engine = TradeEngine(resume_after=number, resumed_ns=time_ns, rules=GapFillRules(), count=lambda *_: None)
        self._records = FeedRecordEncoder(TICKER, "ingestor", 7, self._attempt)
        self._execute(self._engine.start())

    def _connect(self):
        self._is_connected = True
        self._execute(self._engine.on_connected(self.now_ns))
        if self.random.random() < 0.3:
            self._execute(self._engine.on_trades(self.trades[-5:], self.now_ns, is_snapshot=True))

    def _import(self):
        """Files hold whole timestamps, as an export by time does."""
        start_ns = self.random.choice(self.trades).time_ns
        file = [t for t in self.trades if start_ns <= t.time_ns < start_ns + self.random.choice([1, 20]) * SECOND]
        file = [t for t in self.trades if file[0].time_ns <= t.time_ns <= file[-1].time_ns]
        self.stored.update(t.number for t in file)
        self._store_file(file)

    def _trade(self):
        count = int(self._rate * self.random.random() * 2 + self.random.random()) if self._rate else 0
        for time_ns in sorted(self.now_ns + self.random.randrange(3) * SECOND // 3 for _ in range(count)):
            trade = LiveTrade(100 + len(self.trades), time_ns, 5, 1, 0, 0, True, time_ns + self._ahead_ns)
            self.trades.append(trade)
            if self._is_connected:
                self._execute(self._engine.on_trades([trade], self.now_ns))
        self.now_ns += SECOND

    def _serve(self):
        if (engine := self._engine) is None:
            return
        if self._fills and self.random.random() < 0.3:
            fill, keeps = self._fills.pop(0), self.random.random() < 0.8
            found = [t for t in self.trades if fill.first <= t.number <= (fill.last or t.number)]
            self._execute(engine.on_filled([t for t in found if keeps or not fill.gap or self.random.random() < 0.5]))
            self._execute(engine.on_fill_done(fill))
        self._execute(engine.on_timer(self.now_ns))
        wall_ns = self.now_ns + self._ahead_ns
        # Until its first live trade, a feed cannot know that the local clock is ahead.
        is_alive = self._is_connected and (not self._ahead_ns or self._attempt == self._live_attempt)
        engine.on_alive(wall_ns if is_alive else 0, self.now_ns)
        body = self._records.heartbeat(
            engine.state,
            reached_ns=engine.exchange_time_reached_ns,
            last_number=engine.last_number,
            now_ns=wall_ns,
            last_ns=self._last_ns,
            quiet_until_ns=engine.quiet_until_ns,
            gap_count=engine.gap_count,
        )
        is_healthy = is_alive and engine.expected == 100 + len(self.trades)
        self._log.append(Logged(VERSION_FRAME + body, quiet=(engine.last_number, self.now_ns) if is_healthy else None))

    def _execute(self, commands):
        for command in commands:
            if isinstance(command, FetchMissingTrades):
                self._fills.append(command)
            elif isinstance(command, EmitGap):
                self._log.append(Logged(VERSION_FRAME + self._records.gap(command)))
            elif isinstance(command, EmitTrades):
                self._live_attempt = self._live_attempt if command.is_backfill else self._attempt
                for trade in command.trades:
                    body = self._records.tick(trade, is_backfill=command.is_backfill)
                    self._log.append(Logged(VERSION_FRAME + body, trade.number))
                    self._last_ns = max(self._last_ns, trade.time_ns)
                    self._resume = trade if not self._engine.open_gaps else self._resume
