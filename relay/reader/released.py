"""A client of 0.3.0 fails on a column that it does not know, so replies to it leave out newer columns."""

from __future__ import annotations

import pyarrow as pa

from relay.model.kinds.registry import TICK
from relay.protocol.v1.read_pb2 import ReadRequest

__all__ = ["to_legacy_columns"]

_LATER = {"sources", "fetched_from", "exchange_trade_id", "is_block", "depth", "is_special", "proved", "checked"}


def to_legacy_columns(request: ReadRequest, rows: pa.Table) -> pa.Table:
    """Return a reply in the columns of 0.3.0, in which only bars and trades had ``imported_from``."""
    is_of_other_kind = request.kind == ReadRequest.RECORDS and request.data_kind not in ("", TICK.name)
    later = {*_LATER, "imported_from"} if is_of_other_kind else _LATER
    if request.kind == ReadRequest.INVENTORY:
        # Bars have always had a column of this name.
        later = {*later, "incomplete"}
    return rows.drop_columns([name for name in rows.column_names if name in later])
