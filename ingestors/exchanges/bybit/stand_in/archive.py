"""The files of Bybit's public archive."""

from __future__ import annotations

import gzip
from decimal import Decimal
from functools import lru_cache

from ingestors.exchanges.bybit.stand_in.texts import book_message, trade_id
from ingestors.simulation.archive_files import book_steps, trades_of, zipped
from ingestors.simulation.records import MarketSource
from relay.model.ranges import Range

__all__ = ["books_file", "trades_file"]

_DEPTH = 200
_LATE_NS = 10**9
"""How long after midnight a file of books begins and ends."""
_CONTRACT_HEADER = "timestamp,symbol,side,size,price,tickDirection,trdMatchID,grossValue,homeNotional,foreignNotional"


@lru_cache(maxsize=4)
def books_file(market: MarketSource, name: str, day: Range) -> bytes:
    """Return a day's messages, which end with the snapshot that the next day begins with."""
    steps = list(book_steps(market, Range(day.start_ns + _LATE_NS, day.end_ns + _LATE_NS), _DEPTH))
    lines = [book_message(_DEPTH, name, step, update) for update, step in enumerate(steps, 1)]
    last = market.book.state(market.book.position_at(day.end_ns + _LATE_NS)).best(_DEPTH)
    lines.append(book_message(_DEPTH, name, last, len(lines)))
    return zipped("books.data", b"\n".join(lines) + b"\n")


def trades_file(market: MarketSource, symbol: str, day: Range) -> bytes:
    """Return a day's trade file. Contract files have times in tenths of a millisecond; spot files lack trade ids."""
    lines = [_CONTRACT_HEADER if market.listing.settle else "id,timestamp,price,volume,side"]
    for row, one in enumerate(trades_of(market, day), 1):
        side = "Buy" if one.taker_buy else "Sell"
        if not market.listing.settle:
            lines.append(f"{row},{one.time_ms},{one.price},{one.amount},{side.lower()}")
            continue
        seconds = f"{one.time_ms // 1000}.{one.time_ms % 1000:03}4"
        value = Decimal(one.price) * Decimal(one.amount)
        own = f"{seconds},{symbol},{side},{one.amount},{one.price},PlusTick,{trade_id(market.listing, one.number)}"
        lines.append(f"{own},{value.scaleb(8):e},{one.amount},{value:f}")
    return gzip.compress("\n".join([*lines, ""]).encode(), compresslevel=1, mtime=0)
