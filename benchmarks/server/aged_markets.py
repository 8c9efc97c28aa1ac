"""Invented markets whose trades, candles, quotes and books agree with each other. Part of ``aged``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from relay.model.kinds.registry import KINDS
from relay.model.kinds.storage import stored_numbers
from relay.tables.rows.trade_sums import run_starts, sums_to_bar_columns, trade_sums
from relay.tables.schema import OHLC_COLUMNS, conform_to_schema
from tests.support.stored.coverage_rows import MINUTE_NS

__all__ = ["DAY_NS", "PROFILES", "SLICE_NS", "Activity", "Market", "Profile", "candles_of"]

DAY_NS = 1_440 * MINUTE_NS
SLICE_NS = 3 * MINUTE_NS
"""Rows are made for so long at a time, beginning with a whole book."""
_HOLE_EVERY_NS = DAY_NS // 20
_MS = 10**6
_BEST = (500_000, 500_001)
"""Prices count hundredths, and amounts thousandths."""


class Activity(NamedTuple):
    """A market's messages in a slice, the levels of an update, and those of each side of its book."""

    trades: int
    quotes: int
    updates: int
    levels: int
    depth: int


class Profile(NamedTuple):
    """What a user records.

    Attributes:
        files_a_day: by table, as compaction leaves them on a machine of 2 GB.
        minutes: the stored time of the day before yesterday, and of yesterday.
    """

    name: str
    markets: tuple[Activity, ...]
    files_a_day: Mapping[str, int]
    minutes: tuple[int, int]

    @property
    def tickers(self) -> list[str]:
        """Those of the mixed exchange, which the platform goes on recording."""
        return [f"C{number:04}/USDT.BINANCE" for number in range(len(self.markets))]


def _ranked(rank: int) -> Activity:
    share = 16_700 / rank**1.3
    return Activity(int(1.44 * share), int(5 * share), min(1_800, int(1.5 * share)), 14, 1_000 if rank <= 60 else 200)


PROFILES = (
    Profile("A", tuple(map(_ranked, range(1, 101))), {"ticks": 144, "quotes": 504, "books": 96, "ohlc": 1}, (6, 60)),
    Profile(
        "B",
        (Activity(4_140, 81_000, 1_800, 310, 5_000),),
        {"ticks": 8, "quotes": 156, "books": 120, "ohlc": 1},
        (15, 150),
    ),
)


class Market:
    """Makes consecutive slices of a spot market. The values depend only on the time of day."""

    def __init__(self, ticker: str, activity: Activity, start_ns: int, *, has_holes: bool) -> None:
        self._ticker = ticker
        self._activity = activity
        self._has_holes = has_holes
        self._amounts = np.ones((2, activity.depth), np.int64)
        self._sequence = start_ns // 1_000
        self._numbers = {"tick": start_ns // _MS, "quote": start_ns // 1_000, "book": start_ns // 1_000}

    def rows(self, start_ns: int) -> dict[str, pa.Table]:
        """Return the next slice by table."""
        own = self._activity
        chance = np.random.default_rng([start_ns % DAY_NS, own.quotes])
        times = _spread(start_ns, own.quotes)
        tops = chance.integers(1, 99_999, (2, own.quotes))
        sequences = self._sequence + 1 + np.arange(own.quotes)
        quotes = {"time_ns": times + _MS, "received_ns": times + _MS, "sequence": sequences}
        for side, price, amounts in zip(("bid", "ask"), _BEST, tops, strict=True):
            quotes[f"{side}_price"] = _decimals(np.full(own.quotes, price), 2)
            quotes[f"{side}_amount"] = _decimals(amounts, 3)
        shown = np.arange(1, own.updates + 1) * own.quotes // own.updates - 1
        books = self._book(start_ns, times[shown], sequences[shown], tops[:, shown], chance)
        self._sequence += own.quotes
        return {"ticks": self._trades(start_ns, chance), "quotes": self._table("quote", quotes), "books": books}

    def _trades(self, start_ns: int, chance: np.random.Generator) -> pa.Table:
        times = _spread(start_ns, self._activity.trades)
        is_buy = chance.random(len(times)) < 0.5
        trades = {
            "time_ns": times,
            "received_ns": times + _MS,
            "price": _decimals(_BEST[0] + is_buy, 2),
            "amount": _decimals(chance.integers(1, 20_000, len(times)), 3),
            "taker_buy": is_buy,
            "backfill": False,
        }
        return self._table("tick", trades)

    def _book(self, start_ns: int, times: Any, sequences: Any, tops: Any, chance: np.random.Generator) -> pa.Table:
        kinds = ["CHECKPOINT", *["DELTA"] * len(times)]
        if self._has_holes and start_ns % _HOLE_EVERY_NS == 0:
            kinds[0] = "SNAPSHOT"
            self._numbers["book"] = start_ns // 1_000
        ends = int(self._has_holes and (start_ns + SLICE_NS) % _HOLE_EVERY_NS == 0)
        # Every second loss also withdraws some quiet time.
        quiet_ns = start_ns // _HOLE_EVERY_NS % 2 * 20 * _MS
        times = np.concatenate([[start_ns], times, times[-1:].repeat(ends) + quiet_ns])
        rows = {
            "time_ns": times,
            "received_ns": times + _MS,
            "sequence": np.concatenate([[self._sequence], sequences, sequences[-1:].repeat(ends)]),
            "kind": pa.array([*kinds, *["INVALID"] * ends]),
            "reason": pa.array([*[None] * len(kinds), *["updates are missing"] * ends], pa.string()),
            "price_decimals": 2,
            "amount_decimals": 3,
            "part": 0,
            "more": False,
        }
        for side, name in enumerate(("bid", "ask")):
            rows[f"{name}_prices"], rows[f"{name}_amounts"] = self._side(side, tops[side], ends, chance)
        return self._table("book", rows)

    def _side(self, side: int, tops: Any, ends: int, chance: np.random.Generator) -> list[pa.ListArray]:
        """Return the prices and the amounts of a whole book, its updates, and its end."""
        width = self._activity.levels // 2
        distances = np.cumsum(chance.integers(1, 12, (len(tops), width)), axis=1)
        places = (distances - distances[:, :1]).ravel()
        changed = np.where(chance.random(len(places)) < 0.75, chance.integers(1, 99_999, len(places)), 0)
        changed[::width] = tops
        held = np.flatnonzero(self._amounts[side])
        prices = _BEST[side] + (1 if side else -1) * np.append(held, places)
        amounts = np.append(self._amounts[side, held], changed)
        self._amounts[side, places] = changed
        offsets = np.cumsum([0, len(held), *[width] * len(tops), *[0] * ends], dtype=np.int32)
        return [pa.ListArray.from_arrays(offsets, values) for values in (prices, amounts)]

    def _table(self, kind: str, given: dict[str, Any]) -> pa.Table:
        storage = KINDS[kind].storage
        count = len(given["time_ns"])
        numbers = self._numbers[kind] + np.arange(count)
        self._numbers[kind] += count
        shared = {"ticker": self._ticker, "time": given["time_ns"] // 1_000, storage.number: numbers}
        return _filled(storage.columns, given | shared, count)


def candles_of(trades: pa.Table) -> pa.Table:
    """Return the settled candles of a minute that the exchange has for one market's trades."""
    minutes = trades["time_ns"].to_numpy() // MINUTE_NS
    starts = np.unique(minutes) * MINUTE_NS
    given = {
        **sums_to_bar_columns(trade_sums(trades, run_starts(minutes))),
        "ticker": trades["ticker"][0].as_py(),
        "period_seconds": 60,
        "start": starts // 1_000,
        "fetched_at_ns": starts + 10 * MINUTE_NS,
        "source": "EXCHANGE",
        "revision": 0,
        **dict.fromkeys(("is_final", "is_fetched"), True),
        **dict.fromkeys(("incomplete", "is_provisional"), False),
    }
    return _filled(OHLC_COLUMNS, {name: one for name, one in given.items() if "trade_id" not in name}, len(starts))


def _filled(columns: pa.Schema, given: dict[str, Any], count: int) -> pa.Table:
    given = given | {"log_partition": 0, "log_offset": 0}
    arrays = {name: pa.repeat(one, count) if np.isscalar(one) else one for name, one in given.items()}
    return conform_to_schema(pa.table(arrays), columns)


def _spread(start_ns: int, count: int) -> Any:
    return start_ns + np.arange(1, count + 1) * (SLICE_NS // _MS - 50) // count * _MS


def _decimals(units: Any, decimals: int) -> pa.Array:
    return stored_numbers(units, np.full(len(units), decimals), None)
