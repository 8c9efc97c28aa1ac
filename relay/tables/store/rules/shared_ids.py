"""Keeps both of two trades that an exchange has given one consecutive id (binance/binance-public-data#353).

Binance's last aggregate of a day may have the id of the next day's first. The trade that is imported second is stored
under the negated id, which proves no time.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

import numpy as np
import pyarrow as pa

from relay.errors import SettingsError
from relay.model.kinds.matching import DISORDER_NS, TIME_STEP_NS
from relay.model.kinds.tick.matching import has_exchange_ids, is_second_of_id
from relay.model.times import format_ns
from relay.tables.store.pending import ADDED, UNCHANGED, MatchedRows, PendingWrite

__all__ = ["split_off_shared_ids"]


def split_off_shared_ids(new: pa.Table, stored: pa.Table) -> tuple[pa.Table, MatchedRows]:
    """Return a file's ordinary trades, and the selection of those whose id another trade has.

    Args:
        new: ascending by number.

    Raises:
        SettingsError: a third trade has such an id.
    """
    numbers = new["trade_number"].to_numpy()
    is_shared = is_second_of_id(numbers)
    numbered = np.flatnonzero(has_exchange_ids(numbers))
    if len(numbered):
        is_shared[numbered[0]] |= _has_other_trade(new.slice(numbered[0], 1), stored, side=-1)
        is_shared[numbered[-1]] |= _has_other_trade(new.slice(numbered[-1], 1), stored, side=1)
    for second in stored.filter(is_second_of_id(stored["trade_number"].to_numpy())).to_pylist():
        is_near = np.abs(new["time_ns"].to_numpy() - second["time_ns"]) < TIME_STEP_NS
        is_shared |= is_near & (numbers == -second["trade_number"])
    shared = new.filter(is_shared).to_pylist()
    lacking = [_as_second(trade) for trade in shared if not _is_stored(trade, stored)]
    counts = Counter({ADDED: len(lacking), UNCHANGED: len(shared) - len(lacking)})
    selected = MatchedRows(pa.Table.from_pylist(lacking, new.schema), PendingWrite(counts=counts))
    return new.filter(~is_shared) if shared else new, selected


def _has_other_trade(edge: pa.Table, stored: pa.Table, *, side: int) -> bool:
    """Return whether a trade's id is stored with other values, before (-1) or after (1) the trade's time."""
    [trade] = edge.to_pylist()
    return any(
        side * (other["time_ns"] - trade["time_ns"]) >= TIME_STEP_NS
        and (other["price"], other["amount"]) != (trade["price"], trade["amount"])
        for other in stored.filter(stored["trade_number"].to_numpy() == trade["trade_number"]).to_pylist()
    )


def _is_stored(trade: dict[str, Any], stored: pa.Table) -> bool:
    trade_id = abs(trade["trade_number"])
    others = stored.filter(np.abs(stored["trade_number"].to_numpy()) == trade_id).to_pylist()
    for other in others:
        is_near = abs(other["time_ns"] - trade["time_ns"]) < DISORDER_NS
        if is_near and (other["price"], other["amount"]) == (trade["price"], trade["amount"]):
            return True
    if any(other["trade_number"] < 0 for other in others):
        raise SettingsError(
            f"expected at most two trades with the id {trade_id}, found a third at {format_ns(trade['time_ns'])}; "
            "if that column is not the exchange's trade id, pass --columns id=none"
        )
    return False


def _as_second(trade: dict[str, Any]) -> dict[str, Any]:
    trade_id = trade["trade_number"]
    if trade_id < 0:
        return trade
    return trade | {"trade_number": -trade_id, "exchange_trade_id": trade["exchange_trade_id"] or str(trade_id)}
