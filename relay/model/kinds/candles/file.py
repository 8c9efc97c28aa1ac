"""Candles of a computed price in files. They look like bars without a volume, so only a name tells what they are."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.candles.value import FETCHED_SECONDS, candle_number
from relay.model.kinds.form import FileForm

__all__ = ["candle_form"]


def _row_numbers(rows: pa.Table) -> Any:
    return candle_number(rows["time_ns"].to_numpy(), rows["period_seconds"].to_numpy().astype(np.int64))


def _complete_ranges(rows: pa.Table, is_complete: bool) -> tuple[Any, Any]:
    starts = rows["time_ns"].to_numpy()[rows["period_seconds"].to_numpy() == FETCHED_SECONDS]
    ends = starts + FETCHED_SECONDS * 10**9
    if is_complete:
        ends = np.append(starts[1:], ends[-1:])
    return starts, ends


def candle_form(word: str) -> FileForm:
    """Return the form of the candles of the mark or the index price."""
    compound = rf"{word}[-_ ]?(price|kline|candle)"
    return FileForm(
        f"candles of the {word} price",
        words=f"{word} {word}price",
        names=rf"(?<![a-z]){word}(?![a-z])|(?<!bench){compound}",
        folders=rf"{compound}.*",
        is_candles=True,
        number=_row_numbers,
        proved=_complete_ranges,
    )
