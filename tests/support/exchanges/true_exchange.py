"""An exchange in Binance's dialect that remembers its book at every moment, and the judge of what users were shown.

It does no I/O and is given the time, so it serves a virtual clock and real sockets alike.
"""

import json
import random
from bisect import bisect_right
from collections import Counter, defaultdict, deque
from typing import NamedTuple

S, MS = 10**9, 10**6
GRACE_NS = 3 * S
SNAPSHOT_LEVELS = 100
_LEVELS = 150


class State(NamedTuple):
    time_ns: int
    sequence: int
    bids: list
    asks: list


class TrueMarket:
    """A level at most whole prices around a wandering mid. It changes about every ``pause_ns``."""

    def __init__(self, symbol, pause_ns, now_ns, seed):
        self.symbol = symbol
        self._pause_ns = pause_ns
        self._random = random.Random(f"{symbol}{seed}")
        self._mid = 10_000
        self._due_ns = now_ns + min(pause_ns, 2 * S)
        self._sides = [{self._mid + sign * step: 1 for step in range(1, _LEVELS)} for sign in (-1, 1)]
        self.states = []
        self.losses = []
        self.hidden = []
        self.next_faults = {}
        self._remember(now_ns // MS * MS, 100)

    def at(self, time_ns):
        return self.states[self._index(time_ns)]

    def between(self, start_ns, end_ns):
        return self.states[self._index(start_ns) : self._index(end_ns) + 1]

    def step(self, now_ns):
        """Change the book if that is due; return what each stream sends."""
        if now_ns < self._due_ns:
            return {}
        self._due_ns = now_ns + int(self._pause_ns * self._random.uniform(0.5, 1.5))
        faults, self.next_faults = self.next_faults, {}
        self._mid += faults.get("jump", self._random.choice((-1, 0, 1)))
        bids, asks = (self._changes(side, sign) for side, sign in zip(self._sides, (-1, 1), strict=True))
        state = self._remember(now_ns // MS * MS, self.states[-1].sequence + 1)
        stamp_ms = (state.time_ns + faults.get("misdated_ns", 0)) // MS
        head = {"s": self.symbol, "E": stamp_ms, "T": stamp_ms, "u": state.sequence}
        best = dict(zip("bBaA", map(str, (*state.bids[0], *state.asks[0])), strict=True))
        sent = {"bookTicker": head | best}
        is_unrevealed = self.losses and self.losses[-1][1] is None
        if faults.get("is_lost"):
            if not is_unrevealed:
                self.losses.append([state.time_ns, None])
        else:
            if is_unrevealed:
                self.losses[-1][1] = now_ns
            links = {"U": state.sequence, "pu": state.sequence - 1}
            sent["depth@100ms"] = head | links | {"b": _texts(bids.items()), "a": _texts(asks.items())}
        return sent

    def hide_loss(self, now_ns, unread=()):
        """The connection fails, perhaps before the next message is read. Then nothing shows that a delta was lost."""
        if not self.losses:
            return
        lost_ns, revealed_ns = self.losses[-1]
        if revealed_ns is None or (self.symbol, self.at(revealed_ns).sequence) in unread:
            self.hidden.append((lost_ns, now_ns))

    def snapshot(self, *, is_dated):
        state = self.states[-1]
        book = {"bids": _texts(state.bids[:SNAPSHOT_LEVELS]), "asks": _texts(state.asks[:SNAPSHOT_LEVELS])}
        return book | {"lastUpdateId": state.sequence} | ({"T": state.time_ns // MS} if is_dated else {})

    def _index(self, time_ns):
        return max(0, bisect_right(self.states, time_ns, key=lambda state: state.time_ns) - 1)

    def _changes(self, side, sign):
        changes = {price: 0 for price in side if (price - self._mid) * sign <= 0}
        # The second is far outside any snapshot, and the third keeps the side from running empty.
        for distance in (1, self._random.randrange(1, 2 * _LEVELS), _LEVELS):
            changes[self._mid + sign * distance] = self._random.randrange(1, 1_000)
        side.update(changes)
        for price in [price for price, amount in changes.items() if not amount]:
            del side[price]
        return changes

    def _remember(self, time_ns, sequence):
        bids, asks = (sorted(side.items()) for side in self._sides)
        self.states.append(State(time_ns, sequence, bids[::-1], asks))
        return self.states[-1]


class Pong(NamedTuple):
    payload: object


class Link:
    """One connection. Frames keep their order, except that a pong passes messages that the exchange holds back."""

    def __init__(self, exchange):
        self._exchange = exchange
        self._held = deque()
        self._sent = deque()
        self.streams = set()
        self.stalled_until_ns = 0
        self.is_cut = False

    def on_text(self, text, now_ns):
        asked = json.loads(text)
        change = self.streams.update if asked["method"] == "SUBSCRIBE" else self.streams.difference_update
        change(asked["params"])
        self.send({"result": None, "id": asked["id"]}, now_ns)

    def on_ping(self, payload, now_ns):
        self._sent.append((now_ns + 2 * self._exchange.latency_ns, Pong(payload)))

    def send(self, message, now_ns):
        self._held.append((now_ns + self._exchange.lag_ns, json.dumps(message, separators=(",", ":"))))

    def unread_deltas(self):
        """Return the symbol and the sequence of each delta that is still on its way."""
        frames = (frame for _, frame in (*self._held, *self._sent) if not isinstance(frame, Pong))
        messages = (json.loads(frame).get("data", {}) for frame in frames)
        return {(one["s"], one["u"]) for one in messages if "U" in one}

    def due(self, now_ns):
        while self._held and self._held[0][0] <= now_ns:
            self._sent.append((now_ns + self._exchange.latency_ns, self._held.popleft()[1]))
        frames = []
        while self._sent and max(self._sent[0][0], self.stalled_until_ns) <= now_ns:
            frames.append(self._sent.popleft()[1])
        return frames


class TrueExchange:
    """A busy market and a quiet one. The methods after :meth:`step` are its faults."""

    def __init__(self, now_ns, *, seed=1, quiet_ns=20 * S):
        pauses = {"BTCUSDT": S // 5, "ETHUSDT": quiet_ns}
        self.markets = {symbol: TrueMarket(symbol, pause_ns, now_ns, seed) for symbol, pause_ns in pauses.items()}
        self.now_ns = now_ns
        self.links = []
        self.latency_ns = self.lag_ns = 0

    def market_of(self, ticker):
        return self.markets[ticker.partition("/")[0] + "USDT"]

    def connect(self):
        self.links.append(Link(self))
        return self.links[-1]

    def step(self, now_ns):
        self.now_ns = now_ns
        for symbol, market in self.markets.items():
            for kind, data in market.step(now_ns).items():
                stream = f"{symbol.lower()}@{kind}"
                for link in self.links:
                    if stream in link.streams:
                        link.send({"stream": stream, "data": data}, now_ns)

    def stall(self, seconds):
        """The open connections carry nothing for a time, and then all that has waited. New ones work."""
        for link in self.links:
            link.stalled_until_ns = max(link.stalled_until_ns, self.now_ns + int(seconds * S))
        for market in self.markets.values():
            market.hide_loss(self.now_ns)

    def half_open(self):
        self.stall(10**6)

    def disconnect(self):
        for link in self.links:
            link.is_cut = True
        unread = {delta for link in self.links for delta in link.unread_deltas()}
        for market in self.markets.values():
            market.hide_loss(self.now_ns, unread)

    def lag(self, seconds):
        self.lag_ns = int(seconds * S)

    def slow_down(self, seconds):
        self.latency_ns = int(seconds * S)

    def lose(self, symbol):
        self.markets[symbol].next_faults["is_lost"] = True

    def misdate(self, symbol, seconds):
        self.markets[symbol].next_faults["misdated_ns"] = seconds * S

    def jump(self, symbol, steps):
        self.markets[symbol].next_faults["jump"] = steps


class Judge:
    """Counts answers as right, unavailable or wrong, for each way in which they were obtained."""

    def __init__(self, exchange):
        self._exchange = exchange
        self.counts = defaultdict(Counter)
        self.wrong = []

    def live(self, way, ticker, shown, now_ns, *, may_miss_deltas=True, until_ns=0):
        """A live answer may be three seconds old, or older until the message after a lost one has come."""
        market = self._exchange.market_of(ticker)
        since_ns = now_ns - GRACE_NS - self._exchange.latency_ns
        for lost_ns, revealed_ns in market.losses if may_miss_deltas else ():
            if revealed_ns is None or revealed_ns >= since_ns:
                since_ns = min(since_ns, lost_ns - 1)
        self._count(way, ticker, shown, market.between(since_ns, until_ns or now_ns), now_ns)

    def stored(self, way, ticker, shown, time_ns, *, within_ns=0):
        market = self._exchange.market_of(ticker)
        states = market.between(time_ns - within_ns, time_ns + within_ns)
        states += [market.at(lost_ns - 1) for lost_ns, until_ns in market.hidden if lost_ns <= time_ns <= until_ns]
        self._count(way, ticker, shown, states, time_ns)

    def share_right(self, way):
        return self.counts[way]["right"] / self.counts[way].total()

    def _count(self, way, ticker, shown, states, time_ns):
        """``shown`` is None or bids and asks. Each side must be the true one's beginning, without a hole."""
        if shown is None or not all(shown):
            verdict = "unavailable"
        else:
            bids, asks = shown
            is_right = any(bids == state.bids[: len(bids)] and asks == state.asks[: len(asks)] for state in states)
            verdict = "right" if is_right else "wrong"
        self.counts[way][verdict] += 1
        if verdict == "wrong":
            self.wrong.append((way, ticker, (time_ns - self._exchange.market_of(ticker).states[0].time_ns) / S))


def sides_of(value):
    """Return the bids and asks of a book or a quote; None for None."""
    if value is None:
        return None
    if hasattr(value, "bids"):
        # The units are whole numbers here, and making decimals of them would take most of a test's time.
        return value._levels.side(False, 0, len(value.bids)), value._levels.side(True, 0, len(value.asks))
    return [(value.bid_price, value.bid_amount)], [(value.ask_price, value.ask_amount)]


def books_of_updates(updates, missing, times):
    """Yield the sides at each time as a user would rebuild them, within the range that the updates state."""
    updates = deque(updates)
    bids, asks = {}, {}
    low = high = None
    for time_ns in times:
        while updates and updates[0].time_ns <= time_ns:
            update = updates.popleft()
            if update.is_snapshot:
                bids, asks = {}, {}
            bids.update(tuple(map(int, level)) for level in update.bids)
            asks.update(tuple(map(int, level)) for level in update.asks)
            low, high = (None if edge is None else int(edge) for edge in update.complete_range)
        if any(start_ns <= time_ns < end_ns for start_ns, end_ns in missing):
            yield None
            continue
        yield (
            sorted((level for level in bids.items() if level[1] and (low is None or level[0] >= low)), reverse=True),
            sorted(level for level in asks.items() if level[1] and (high is None or level[0] <= high)),
        )


def _texts(levels):
    return [[str(price), str(amount)] for price, amount in levels]
