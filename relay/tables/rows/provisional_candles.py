"""The column ``provisional_candles`` of ``market.coverage``, by which a check finds lost trades early (decision 0094).

``market.ohlc`` cannot serve for that: it keeps a bar that was made from trades instead of a provisional candle.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import Any

import pyarrow as pa

from relay.model.candles.comparison import Bar
from relay.model.periods import MINUTE_NS
from relay.model.scaled import plain_text

__all__ = ["candles_by_minute", "candles_text"]

_NUMBERS = ("open", "high", "low", "close", "volume")
_CANDLES_MAX = 120


def candles_text(bars: pa.Table | None) -> str | None:
    """Return a batch's candles as the column holds them; None if they are too many, or lack a volume."""
    if bars is None:
        return "{}"
    if len(bars) > _CANDLES_MAX or bars["volume"].null_count:
        return None
    starts_ns = (bars["start"].cast(pa.int64()).to_numpy() * 1_000).tolist()
    numbers = zip(*(map(plain_text, bars[name].to_pylist()) for name in _NUMBERS), strict=True)
    return json.dumps(dict(zip(starts_ns, numbers, strict=True)), separators=(",", ":"))


def candles_by_minute(rows: Iterable[Mapping[str, Any]]) -> dict[int, Bar | None]:
    """Return the newest answer for each minute of one market's rows. None means that the answer had no candle."""
    found: dict[int, Bar | None] = {}
    for row in sorted(rows, key=lambda one: one["fetched_at_ns"]):
        for span in row["provisional"]:
            found |= dict.fromkeys(range(span["start_ns"], span["end_ns"], MINUTE_NS))
        for start_ns, numbers in json.loads(row["provisional_candles"]).items():
            found[int(start_ns)] = dict(zip(_NUMBERS, map(Decimal, numbers), strict=True))
    return found
