"""Plants faults in stored rows and files. It shares no code with the checks, and works on plain rows."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any

Row = dict[str, Any]
SECOND_NS = 10**9
MINUTE_NS = 60 * SECOND_NS


def _scaled(row: Row, factor: int, *names: str) -> Row:
    return row | {name: row[name] * factor for name in names if row[name] is not None}


def _with_value(trade: Row) -> Row:
    value = trade["quote_amount"]
    return trade | {"quote_amount": trade["price"] * trade["amount"] if value is None else value}


def _in_microseconds(row: Row) -> Row:
    time_ns = row["time_ns"] // 1_000
    return row | {"time_ns": time_ns, "time": time_ns // 1_000}


def _swapped_quote(row: Row) -> Row:
    return row | {
        f"{to}_{what}": row[f"{of}_{what}"]
        for to, of in (("bid", "ask"), ("ask", "bid"))
        for what in ("price", "amount")
    }


def _swapped_book(row: Row) -> Row:
    sides = (("bid", "ask"), ("ask", "bid"))
    levels = {f"{to}_{what}": row[f"{of}_{what}"] for to, of in sides for what in ("prices", "amounts")}
    return row | levels | {"complete_from": None, "complete_to": None}


MISREADINGS: dict[str, tuple[str, Callable[[Row], Row]]] = {
    "swapped sides": ("tick", lambda row: row | {"taker_buy": not row["taker_buy"]}),
    "contract size": ("tick", lambda row: _scaled(_with_value(row), 10, "quote_amount")),
    "unit of amounts": ("tick", lambda row: _scaled(row, 10, "amount", "quote_amount")),
    "time unit of trades": ("tick", _in_microseconds),
    "time unit of books": ("book", _in_microseconds),
    "swapped bid and ask": ("quote", _swapped_quote),
    "swapped sides of the book": ("book", _swapped_book),
}
"""What an adapter that gets every row wrong would store: the kind, and its rows' change."""


def _repriced(trade: Row) -> Row:
    price = trade["price"] + Decimal(1).scaleb(trade["price"].adjusted() - 4)
    return trade | {"price": price, "quote_amount": trade["quote_amount"] and price * trade["amount"]}


TRADE_FAULTS: dict[str, Callable[[Row], list[Row]]] = {
    "dropped trade": lambda _: [],
    "doubled trade": lambda row: [row, row],
    "altered amount": lambda row: [row | {"amount": row["amount"] + Decimal("0.001")}],
    "altered price": lambda row: [_repriced(row)],
    "altered side": lambda row: [row | {"taker_buy": not row["taker_buy"]}],
}


def with_trade_faults(
    trades: Sequence[Row], count: int, chance: random.Random, slot_ns: int = MINUTE_NS
) -> tuple[list[Row], dict[str, set[int]]]:
    """Change one trade in so many minutes for each of ``TRADE_FAULTS``; return the rows, and each fault's minutes.

    A recording of a few minutes needs shorter slots in their place.
    """
    by_minute: dict[int, list[Row]] = {}
    for trade in trades:
        by_minute.setdefault(trade["time_ns"] // slot_ns, []).append(trade)
    # A hole at a minute's edge reaches into its neighbor, so the faults keep their distance.
    free = chance.sample(sorted(by_minute)[2 : -2 : 2 if slot_ns == MINUTE_NS else 1], count * len(TRADE_FAULTS))
    planted = {name: {free.pop() for _ in range(count)} for name in TRADE_FAULTS}
    for name, minutes in planted.items():
        for minute in sorted(minutes):
            own = by_minute[minute]
            at = chance.randrange(len(own))
            own[at : at + 1] = TRADE_FAULTS[name](own[at])
    return [trade for own in by_minute.values() for trade in own], planted


LEVEL_FAULTS: dict[str, Callable[[Row], Row]] = {
    "best bid too low": lambda row: row | {"bid_price": row["bid_price"] * Decimal("0.999")},
    "best bid too high": lambda row: row | {"bid_price": row["bid_price"] + Decimal("0.005")},
    "wrong best amount": lambda row: row | {"ask_amount": row["ask_amount"] * 2},
}


def with_wrong_levels(quotes: Sequence[Row], fault: str, count: int) -> tuple[list[Row], list[tuple[int, int]]]:
    """Plant a fault for a second and until the next quote, at even distances; return the rows, and those times."""
    start_ns = quotes[0]["time_ns"] + 10 * SECOND_NS
    step_ns = (quotes[-1]["time_ns"] - 10 * SECOND_NS - start_ns) // count
    planted: dict[int, list[int]] = {}
    rows = []
    for quote in quotes:
        time_ns = quote["time_ns"]
        slot = (time_ns - start_ns) // step_ns
        times = planted.setdefault(slot, [time_ns, 0]) if 0 <= slot < count else None
        if times is not None and time_ns - times[0] < SECOND_NS:
            rows.append(LEVEL_FAULTS[fault](quote))
            continue
        if times is not None:
            times[1] = times[1] or time_ns
        rows.append(quote)
    return rows, [(first_ns, end_ns or first_ns + step_ns) for first_ns, end_ns in planted.values()]


def _flipped(content: bytes, chance: random.Random) -> bytes:
    at = chance.randrange(len(content))
    return content[:at] + bytes([content[at] ^ 1 << chance.randrange(8)]) + content[at + 1 :]


FILE_FAULTS: dict[str, Callable[[bytes, random.Random], bytes | None]] = {
    "flipped bit": _flipped,
    "cut file": lambda content, chance: content[: chance.randrange(len(content))],
    "lost file": lambda *_: None,
}


@contextmanager
def damaged(path: Path, fault: str, chance: random.Random) -> Iterator[None]:
    """Give a file one of ``FILE_FAULTS`` for the length of a block."""
    sound = path.read_bytes()
    content = FILE_FAULTS[fault](sound, chance)
    if content is None:
        path.unlink()
    else:
        path.write_bytes(content)
    try:
        yield
    finally:
        path.write_bytes(sound)
