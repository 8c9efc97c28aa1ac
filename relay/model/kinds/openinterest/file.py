"""Open interest in files, such as ``create_time,symbol,sum_open_interest,sum_open_interest_value``."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.form import CellType, ColumnRole, FileForm
from relay.model.kinds.openinterest.value import SAMPLE_SECONDS

__all__ = ["FORMS"]

_AMOUNTS = "singleopeninterest sumopeninterest openinterestamount openinterest oi"


def _complete_ranges(rows: pa.Table, is_complete: bool) -> tuple[Any, Any]:
    times = rows["time_ns"].to_numpy()
    ends = times + SAMPLE_SECONDS * 10**9
    if is_complete:
        ends = np.append(times[1:], ends[-1:])
    return times, ends


FORMS = (
    FileForm(
        "samples of open interest",
        (
            ColumnRole("amount", CellType.NUMBER, _AMOUNTS, is_needed=True, is_never_zero=True),
            ColumnRole(
                "quote_amount",
                CellType.NUMBER,
                "singleopeninterestvalue sumopeninterestvalue openinterestvalue oiusd",
                is_never_zero=True,
            ),
        ),
        marks=_AMOUNTS,
        names=r"open[-_ ]?interest|(?<![a-z])(oi|metrics)(?![a-z])",
        folders=r"open[-_]?interest",
        proved=_complete_ranges,
    ),
)
