"""Trades as the exchanges' sockets write them. Formatted by hand, since tens of thousands are sent a second."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ingestors.simulation.records import SimulatedListing, SimulatedTrade
from relay.model.periods import SECOND_NS
from relay.model.times import format_ns

__all__ = ["iso_microseconds", "iso_texts", "number_writer", "order_id", "sequence_of"]

_SEQUENCE_STEP = 23
_HASH_MULTIPLIER = 0x9E3779B97F4A7C15
_WORD = (1 << 64) - 1


def number_writer(decimals: int, places: int = 0, *, is_shortest: bool = False) -> Callable[[int], str]:
    """Return a fast function that formats ``units x 10^-decimals`` for non-negative units.

    Args:
        decimals: scale of the units; all of them are written.
        places: the minimum number of decimals.
        is_shortest: strip trailing zeros instead of padding.
    """
    factor = 10 ** max(places - decimals, 0)
    shown = max(decimals, places)
    if shown == 0:
        return str
    width = shown + 1

    def write(units: int) -> str:
        digits = str(units * factor).rjust(width, "0")
        return f"{digits[:-shown]}.{digits[-shown:]}"

    return (lambda units: write(units).rstrip("0").rstrip(".")) if is_shortest else write


def iso_texts(trades: Sequence[SimulatedTrade]) -> list[str]:
    """Return each trade's time as ISO 8601 text in UTC with six decimals."""
    texts: list[str] = []
    known = -1
    head = ""
    for trade in trades:
        seconds, rest = divmod(trade.time_ns, SECOND_NS)
        if seconds != known:
            known = seconds
            head = format_ns(seconds * SECOND_NS)[:-1]
        texts.append(f"{head}.{rest // 1_000:06d}Z")
    return texts


def sequence_of(trade_id: int) -> int:
    """Return a trade's matching engine sequence number, which rises with the trade id in uneven steps."""
    return trade_id * _SEQUENCE_STEP + (trade_id * trade_id * _HASH_MULTIPLIER >> 40) % _SEQUENCE_STEP


def order_id(trade_id: int, listing: SimulatedListing, *, role: int) -> str:
    """Return the maker's (0) or taker's (1) order id of a trade, in UUID form; always the same one."""
    seed = (trade_id * 2 + role + 1) * _HASH_MULTIPLIER & _WORD
    text = f"{seed:016x}{(seed ^ len(listing.symbol)) * _HASH_MULTIPLIER & _WORD:016x}"
    return f"{text[:8]}-{text[8:12]}-4{text[13:16]}-9{text[17:20]}-{text[20:32]}"


def iso_microseconds(time_ns: int) -> str:
    """Return ISO 8601 text in UTC with six decimals."""
    seconds, rest = divmod(time_ns, SECOND_NS)
    return f"{format_ns(seconds * SECOND_NS)[:-1]}.{rest // 1_000:06d}Z"
