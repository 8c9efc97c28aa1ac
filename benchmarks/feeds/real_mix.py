"""A cycle of Binance's recorded trades, quotes and book deltas, in their order and bursts, spread over many markets.

Each tenth of a second of the recording goes to one market, drawn by Zipf's law. A market's deltas are played forwards
and then undone, so that its book is the same at the start of each cycle. Without the recording, messages are invented.

At a few thousand messages a second, that would leave 3 % of a whole exchange's feeds active in a second. Real captures
have 21 % and more. So the mix can also be *spread*: each message of a second then goes to a different feed.

The platform compares a silent market's last quote with its book and with REST. So that they agree, each book has fixed
best levels between its recorded sides, and the last quote of each burst shows those.
"""

from __future__ import annotations

import gzip
import json
import os
import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal
from operator import itemgetter
from typing import Any, NamedTuple

from benchmarks.feeds.book_exchange import RECORDING, Levels, book_cycle

__all__ = ["BEST", "FIRST_NUMBER", "STREAMS", "Message", "Mix", "real_mix", "text_of"]

STREAMS = {"tick": "trade", "quote": "bookTicker", "book": "depth@100ms"}
FIRST_NUMBER = int(os.environ.get("MIXED_FIRST_NUMBER") or 10**11)
"""Of ids and sequences, so that all have the same twelve or more digits."""
BEST = {"b": "100000.00000000", "B": "1.00000000", "a": "100000.01000000", "A": "1.00000000"}
"""The best levels of every market at rest. The recorded bids are lower, and the asks are raised above them."""
_BURST_S = 0.1
_DELTAS_MAX = 200
"""Played before they are undone."""
_Event = tuple[float, str, dict[str, Any]]
_Placed = tuple[str, int, float, dict[str, Any]]


class Message(NamedTuple):
    """One message without its symbol, number and time.

    Attributes:
        at_s: in the recording.
        checksum: its amount, its bid's amount or the amounts of its bids, in units of 10^-8.
    """

    kind: str
    market: int
    at_s: float
    fields: dict[str, Any]
    checksum: int


@dataclass(frozen=True, slots=True)
class Mix:
    """The messages of a cycle, and every market's book at its start."""

    messages: list[Message]
    book: Levels


def real_mix(markets: int, spread_rate: int = 0) -> Mix:
    """Return the cycle for so many markets. With ``spread_rate``, it is spread for so many messages a second."""
    events = _recorded() if RECORDING.exists() else _invented()
    placed = list(_spread(events, markets, spread_rate)) if spread_rate else _in_bursts(events, markets)
    placed = sorted([*placed, *_lacking_deltas(placed)], key=itemgetter(2))
    recorded_book, recorded_deltas = book_cycle(_DELTAS_MAX)
    bids, asks = _with_raised_asks(recorded_book)
    book = [[[BEST["b"], BEST["B"]], *bids], [[BEST["a"], BEST["A"]], *asks]]
    deltas = list(map(_with_raised_asks, recorded_deltas))
    counts = Counter(market for kind, market, _, _ in placed if kind == "book")
    loops = {market: iter(_closed_loops(deltas, count)) for market, count in counts.items()}
    messages = []
    for kind, market, at_s, recorded in placed:
        fields = dict(zip("ba", next(loops[market]), strict=True)) if kind == "book" else recorded
        amounts = [level[1] for level in fields["b"]] if kind == "book" else [recorded["q" if kind == "tick" else "B"]]
        messages.append(Message(kind, market, at_s, fields, sum(int(one.replace(".", "")) for one in amounts)))
    return Mix(messages, book)


def text_of(message: Message, number: int, time: int) -> bytes:
    """Return a message as a combined stream carries it."""
    symbol = f"C{message.market:04}USDT"
    heads: dict[str, dict[str, Any]] = {
        "tick": {"e": "trade", "E": time, "s": symbol, "t": number, "T": time},
        "quote": {"u": number, "s": symbol},
        "book": {"e": "depthUpdate", "E": time, "s": symbol, "U": number, "u": number},
    }
    whole = {"stream": f"{symbol.lower()}@{STREAMS[message.kind]}", "data": heads[message.kind] | message.fields}
    return json.dumps(whole, separators=(",", ":")).encode()


def _in_bursts(events: list[_Event], markets: int) -> list[_Placed]:
    bursts = int(events[-1][0] / _BURST_S) + 1
    owners = random.Random(1).choices(range(markets), [1 / rank for rank in range(1, markets + 1)], k=bursts)
    last_quotes = {int(at_s / _BURST_S): fields for at_s, kind, fields in events if kind == "quote"}
    for fields in last_quotes.values():
        fields.update(BEST)
    return [(kind, owners[int(at_s / _BURST_S)], at_s, fields) for at_s, kind, fields in events]


def _lacking_deltas(placed: list[_Placed]) -> list[_Placed]:
    """Return a delta for each market that has trades but no delta, because its silent book would count as mute."""
    with_deltas = {market for kind, market, _, _ in placed if kind == "book"}
    last_s = {market: at_s for kind, market, at_s, _ in placed if kind == "tick" and market not in with_deltas}
    return [("book", market, at_s, {}) for market, at_s in last_s.items()]


def _spread(events: list[_Event], markets: int, rate: int) -> Iterator[_Placed]:
    """Give each second's messages of a kind to different markets, which are drawn by Zipf's law for all kinds."""
    draw = random.Random(1)
    for first in range(0, len(events), rate):
        active = sorted(range(markets), key=lambda market: draw.expovariate(1 / (market + 1)))
        taken = Counter[str]()
        for index, (_, kind, fields) in enumerate(events[first : first + rate], first):
            yield kind, active[taken[kind] % markets], index / rate, BEST if kind == "quote" else fields
            taken[kind] += 1


def _with_raised_asks(levels: Levels) -> Levels:
    bids, asks = levels
    return [bids, [[str(Decimal(price) + Decimal(BEST["a"])), amount] for price, amount, *_ in asks]]


def _closed_loops(deltas: list[Levels], count: int) -> list[Levels]:
    """Return so many deltas that leave the book as it was. An odd one out changes nothing."""
    loops: list[Levels] = []
    while half := min(count - len(loops), len(deltas)) // 2:
        loops += deltas[:half] + deltas[-half:]
    return loops + [[[], []]] * (count - len(loops))


def _recorded() -> list[_Event]:
    kinds = {stream: kind for kind, stream in STREAMS.items()}
    kept = {"tick": ("p", "q", "m", "M"), "quote": ("b", "B", "a", "A"), "book": ()}
    events = []
    with gzip.open(RECORDING) as file:
        for line in file:
            time, _, text = line.partition(b": ")
            if text.startswith(b'{"stream"'):
                message = json.loads(text)
                kind = kinds[message["stream"].partition("@")[2]]
                events.append((float(time), kind, {name: message["data"][name] for name in kept[kind]}))
    events.sort(key=lambda event: event[0])
    return [(at_s - events[0][0], kind, fields) for at_s, kind, fields in events]


def _invented() -> list[_Event]:
    draw = random.Random(1)
    events = []
    for at in range(20_000):
        price = draw.randrange(6_000_000, 6_001_000) / 100
        amount, other = (f"{draw.randrange(1, 10**5) / 10**5:.8f}" for _ in range(2))
        fields: dict[str, dict[str, Any]] = {
            "tick": {"p": f"{price:.8f}", "q": amount, "m": draw.random() < 0.5, "M": True},
            "quote": {"b": f"{price:.8f}", "B": amount, "a": f"{price + 0.01:.8f}", "A": other},
            "book": {},
        }
        [kind] = draw.choices(list(STREAMS), [21, 72, 7])
        events.append((at / 150, kind, fields[kind]))
    return events
