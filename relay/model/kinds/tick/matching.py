"""Matches trades by the exchange's id or, if a source has none, by millisecond and values."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from relay.model.evidence import LOCAL_NUMBERS
from relay.model.kinds.matching import Matching, MatchKey, by_time_and, every_row

__all__ = ["MATCHING", "has_exchange_ids", "is_local"]

_VALUES = ("price", "amount", "taker_buy")


def is_local(numbers: Any) -> Any:
    """Return which numbers are local, that is, assigned by an installation instead of the exchange."""
    return (numbers >= LOCAL_NUMBERS.start) & (numbers < LOCAL_NUMBERS.stop)


def has_exchange_ids(numbers: Any) -> Any:
    """Return which trade numbers are the exchange's consecutive ids."""
    return (numbers >= 0) & ~is_local(numbers)


def _consecutive_ids(trades: pa.Table) -> pa.ChunkedArray | None:
    return trades["trade_number"] if has_exchange_ids(trades["trade_number"].to_numpy()).all() else None


def _exchange_trade_id_keys(trades: pa.Table) -> pa.ChunkedArray | None:
    ids = trades["exchange_trade_id"]
    return None if ids.null_count else ids.cast(pa.string())


MATCHING = Matching(
    (
        MatchKey(_consecutive_ids, is_id=True, is_unique=True),
        MatchKey(_exchange_trade_id_keys, is_id=True),
        by_time_and(*_VALUES),
        # Also match by time and number, because a corrected copy of a file gives its trades the same numbers.
        by_time_and("trade_number"),
    ),
    _VALUES,
    is_exhaustive=every_row,
)
