"""What goes wrong, and what users do meanwhile. Each fault is a generator: it yields once, and then undoes itself."""

from __future__ import annotations

import math
from inspect import isgeneratorfunction

from ingestors.engine.outcomes import CallOutcome, OutcomeKind
from relay.model.kinds.registry import KINDS
from tests.simulation.parts import RECORDED_KINDS, store_markets
from tests.simulation.scheduler import HOUR, MINUTE, MS, SECOND, START

_REFUSALS = (
    CallOutcome(OutcomeKind.MAINTENANCE, "HTTP 503"),
    CallOutcome(OutcomeKind.THROTTLED, "HTTP 429", wait_ns=20 * SECOND),
    CallOutcome(OutcomeKind.TRANSIENT, "connection refused"),
)
_MARKETS_MAX = 4


class Faults:
    """Every public method that is a generator is a fault.

    Attributes:
        muted: when each ticker's channel has fallen mute.
        without_series: tickers whose ids have started again before the manager had heard of any (decision 0073).
        without_rest: from when to when each exchange has answered no request.
        clock_steps: by how much an ingestor's clock has been wrong.
        without_room: from when to when records could be kept nowhere.
    """

    def __init__(self, world):
        self.history = []
        self.muted = {}
        self.without_series = set()
        self.without_rest = {name: [] for name in world.exchanges}
        self.clock_steps = set()
        self.without_room = []
        self._world = world
        self._random = world.random
        self._chosen = []
        self._active = {}
        self._end = 0

    def choose_some(self):
        """A storm has only some kinds of fault, so that the rare combinations of those come up."""
        self._chosen = self._random.sample(ALL, self._random.randint(3, len(ALL)))

    def begin_one(self, end_by):
        seconds = self._random.choice((2, 10, 30, 90, 240)) * self._random.uniform(0.5, 1)
        duration = min(round(seconds * SECOND), end_by - self._world.scheduler.now)
        self.begin(self._random.choice(self._chosen), duration)

    def begin(self, name, duration, **targets):
        """Begin a fault, unless one of its kind is in progress. ``targets`` replace the random choices."""
        if name in self._active:
            return
        scheduler = self._world.scheduler
        self._end = scheduler.now + duration
        fault = getattr(self, name)(**targets)
        detail = next(fault, None)
        if detail is None:
            return
        self._active[name] = scheduler.now
        self.history.append(f"{(scheduler.now - START) / SECOND:8.1f} s: {name} {detail} for {duration / SECOND:.1f} s")
        scheduler.at(self._end, self._undo, name, fault)

    def _undo(self, name, fault):
        del self._active[name]
        next(fault, None)

    def _exchange(self):
        return self._random.choice(list(self._world.exchanges.values()))

    def _sockets(self, exchange):
        return [socket for socket in exchange.sockets if self._random.random() < 0.6]

    def _working(self, *parts):
        able = [part for part in parts if not (part.process.is_dead or part.process.is_paused)]
        return self._random.choice(able) if able else None

    def refused_handshakes(self, exchange=None, refusal=None):
        exchange = exchange or self._exchange()
        exchange.refusal = refusal or self._random.choice(_REFUSALS)
        for socket in list(exchange.sockets):
            socket.drop()
        yield f"{exchange.name} {exchange.refusal.message}"
        exchange.refusal = None

    def slow_handshakes(self, exchange=None):
        exchange = exchange or self._exchange()
        exchange.handshake = self._random.randint(5, 14) * SECOND
        yield exchange.name
        exchange.handshake = 50 * MS

    def rest_outage(self):
        exchange = self._exchange()
        exchange.is_rest_down = True
        self.without_rest[exchange.name].append((self._world.scheduler.now, self._end))
        yield exchange.name
        exchange.is_rest_down = False

    def rest_refusal(self, exchange=None):
        """A feed gives its gap up at once, so only the recording can come back to it."""
        exchange = exchange or self._exchange()
        exchange.is_rest_refusing = True
        self.without_rest[exchange.name].append((self._world.scheduler.now, self._end))
        for socket in exchange.sockets:
            if socket.kind == "tick" and exchange.has_ids:
                socket.skipped = 2
        yield exchange.name
        exchange.is_rest_refusing = False
        for socket in exchange.sockets:
            if socket.kind == "tick":
                socket.skipped = 0

    def slow_rest(self):
        exchange = self._exchange()
        exchange.rest_latency = self._random.randint(1, 10) * SECOND
        yield exchange.name
        exchange.rest_latency = 50 * MS

    def disconnects(self):
        exchange = self._exchange()
        for socket in self._sockets(exchange):
            socket.drop()
        yield exchange.name

    def half_open_sockets(self):
        exchange = self._exchange()
        for socket in self._sockets(exchange):
            socket.down.is_cut = True
        yield exchange.name

    def stalled_sockets(self):
        exchange = self._exchange()
        for socket in self._sockets(exchange):
            socket.down.stalled_until = self._end
        yield exchange.name

    def lost_messages(self):
        """Only where ids or sequence numbers can show it."""
        exchange = self._exchange()
        for socket in self._sockets(exchange):
            if socket.kind == "book" or exchange.has_ids:
                socket.skipped = self._random.randint(1, 3)
        yield exchange.name
        for socket in exchange.sockets:
            socket.skipped = 0

    def mute_channel(self):
        """Of trades."""
        exchange = self._exchange()
        sockets = [socket for socket in exchange.sockets if socket.kind == "tick" and socket.tickers]
        if sockets:
            ticker = self._random.choice(sockets).tickers.pop()
            self.muted.setdefault(ticker, []).append(self._world.scheduler.now)
            yield ticker

    def mute_state(self, kind=None, ticker=None):
        """Of quotes or a book, until it is subscribed again."""
        kind = kind or self._random.choice(("quote", "book"))
        ticker = ticker or self._random.choice(sorted(self._world.markets))
        exchange = self._world.exchanges[ticker.rpartition(".")[2]]
        sockets = [socket for socket in exchange.sockets if socket.kind == kind and ticker in socket.tickers]
        if sockets:
            self._random.choice(sockets).mute(ticker)
            yield f"{ticker} {kind}"

    def killed_ingestor(self, ingestor=None):
        ingestor = ingestor or self._working(*self._world.ingestors)
        if ingestor is not None:
            ingestor.kill()
            process = ingestor.process
            yield ingestor.name
            if ingestor.process is process:
                ingestor.start()

    def stopped_ingestor(self):
        if (ingestor := self._working(*self._world.ingestors)) is not None:
            ingestor.stop()
            process = ingestor.process
            yield ingestor.name
            if ingestor.process is process:
                ingestor.kill()
                ingestor.start()

    def killed_manager(self):
        if (manager := self._working(self._world.manager)) is not None:
            manager.kill()
            yield "manager"
            manager.start()

    def paused_process(self):
        if (part := self._working(self._world.manager, *self._world.ingestors)) is not None:
            process = part.process
            process.pause()
            yield getattr(part, "name", "manager")
            process.resume()

    def sleep(self):
        """One machine runs everything. The exchanges give up on its connections."""
        processes = [part.process for part in (self._world.manager, *self._world.ingestors)]
        for process in processes:
            process.pause()
        yield "all"
        for exchange in self._world.exchanges.values():
            for socket in list(exchange.sockets):
                socket.drop()
        scheduler = self._world.scheduler
        # Real processes do not wake in the same microsecond, from which each would number its late quotes.
        for index, process in enumerate(processes):
            scheduler.at(scheduler.now + index * 3 * MS, process.resume)

    def partition(self):
        ingestor = self._random.choice(self._world.ingestors)
        link = ingestor.link
        link.loss = self._random.choice((0.2, 0.5, 1))
        yield f"{ingestor.name} loses {link.loss:.0%}"
        link.loss = 0

    def late_work_messages(self):
        ingestor = self._random.choice(self._world.ingestors)
        direction = self._random.choice(("up", "down"))
        getattr(ingestor.link, direction).stalled_until = self._end
        yield f"{ingestor.name} {direction}"

    def clock_step(self, part=None, step=None):
        """An ingestor's clock stays within the ten minutes that the archive accepts."""
        part = part or self._random.choice((self._world.manager, *self._world.ingestors))
        sizes = (5 * SECOND, MINUTE, 8 * MINUTE, 5 * HOUR if part is self._world.manager else 30 * SECOND)
        # Timers fire on a grid, so after a step of whole seconds two runs could start at the same microsecond.
        part.host.offset = step or self._random.choice(sizes) * self._random.choice((-1, 1)) + SECOND // 7
        if part is not self._world.manager:
            self.clock_steps.add(part.host.offset)
        yield f"{getattr(part, 'name', 'manager')} by {part.host.offset // SECOND} s"
        part.host.offset = 0

    def log_outage(self):
        self._world.log.is_away = True
        yield "log"
        self._world.log.is_away = False

    def missing_topic(self):
        topic = KINDS[self._random.choice(RECORDED_KINDS)].log_topic
        self._world.log.missing.add(topic)
        yield topic
        self._world.log.missing.remove(topic)

    def full_disk(self):
        """The log stops, and the spills take only a little more."""
        self.without_room.append((self._world.scheduler.now, self._end + SECOND))
        self._world.log.is_away = True
        for ingestor in self._world.ingestors:
            ingestor.spill_max = len(ingestor.spill) + self._random.choice((100, 1_000))
        yield "all"
        self._world.log.is_away = False
        for ingestor in self._world.ingestors:
            ingestor.spill_max = math.inf

    def refused_topic(self):
        topic = KINDS[self._random.choice(RECORDED_KINDS)].log_topic
        self._world.log.refused.add(topic)
        # Records that wait in a spill are refused too.
        spilling = [self._active[name] for name in ("missing_topic", "log_outage") if name in self._active]
        spilling += [one.spilling_since_ns for one in self._world.ingestors if one.spill]
        self.without_room.append((min([self._world.scheduler.now, *spilling]), self._end))
        yield topic
        self._world.log.refused.remove(topic)

    def lagging_archive(self):
        self._world.tables.is_lagging = True
        yield "archive"
        self._world.tables.is_lagging = False

    def tables_outage(self):
        self._world.tables.is_away = True
        yield "tables"
        self._world.tables.is_away = False

    def listing(self):
        exchange = self._world.exchanges["BINANCE"]
        if len(exchange.markets) < _MARKETS_MAX:
            yield exchange.list_market(f"NEW{len(exchange.markets)}", 3 * SECOND * self._world.pace).ticker
            if self._random.random() < 0.5:
                store_markets(self._world.tables, exchange)

    def relisting(self, market=None):
        """A market is delisted, and comes back under its name with new trade ids."""
        exchange = self._world.exchanges["BINANCE"]
        market = market or self._random.choice(list(exchange.markets.values()))
        if market.next_id > 1_000:
            exchange.delist(market)
            yield market.ticker
            exchange.relist(market)
            jobs = self._world.manager.service._realtime.jobs.values()
            if not any(job.feed == market.ticker and job.resume_after for job in jobs):
                self.without_series.add(market.ticker)

    def changed_recording(self):
        world = self._world
        if self._working(world.manager) is not None:
            name = self._random.choice(sorted({*world.recorded, "BUSY/USDT.BINANCE"}))
            kinds = world.recorded.get(name, ["tick"])
            if name in world.recorded:
                world.stop_recording(name)
            yield name
            if self._working(world.manager) is not None:
                world.record(name, kinds)

    def subscriber(self):
        ticker = self._random.choice(sorted(self._world.markets))
        kind = self._random.choice(RECORDED_KINDS)
        self._world.subscribe(ticker, kind, is_on=True)
        yield f"{ticker} {kind}"
        self._world.subscribe(ticker, kind, is_on=False)


ALL = sorted(name for name, member in vars(Faults).items() if isgeneratorfunction(member))
