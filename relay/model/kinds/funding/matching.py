"""Matches settlements by their nearest minute: some sources give the hour, and others a few milliseconds later."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from relay.model.kinds.matching import SAME_RECORD_NS, Matching, MatchKey

__all__ = ["MATCHING"]


def _regular_settlement_mask(rows: pa.Table) -> Any:
    return ~rows["is_special"].fill_null(False).to_numpy()


def _minute_match_keys(rows: pa.Table) -> pa.ChunkedArray:
    minutes = (rows["time_ns"].to_numpy() + SAME_RECORD_NS // 2) // SAME_RECORD_NS
    return pa.chunked_array([2 * minutes + ~_regular_settlement_mask(rows)])


MATCHING = Matching(
    (MatchKey(_minute_match_keys, is_id=True, is_unique=True),), ("rate",), SAME_RECORD_NS, _regular_settlement_mask
)
