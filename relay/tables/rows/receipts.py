"""Decides which stored rows have a true time of receipt, for all joins and replays that use it."""

from __future__ import annotations

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from relay.model.periods import DAY_NS

__all__ = ["DELAY_MAX_NS", "RECEIPT_COLUMNS", "has_receipt"]

DELAY_MAX_NS = DAY_NS
"""A row whose exchange time and time of receipt are further apart did not arrive live, whatever its file says."""
RECEIPT_COLUMNS = ("time_ns", "received_ns", "fetched_from", "backfill")
"""The columns that :func:`has_receipt` reads. Only trades have ``backfill``."""


def has_receipt(rows: pa.Table) -> npt.NDArray[np.bool_]:
    """Return for each row of any kind whether ``received_ns`` is the time at which it arrived live.

    A row without such a time has 0. One that was fetched, also into a gap, may have the time of that fetch.
    """
    received = rows["received_ns"].to_numpy()
    is_live = rows["fetched_from"].is_null().to_numpy()
    if "backfill" in rows.column_names:
        is_live = is_live & ~rows["backfill"].to_numpy()
    return np.asarray(is_live & (np.abs(received - rows["time_ns"].to_numpy()) < DELAY_MAX_NS), np.bool_)
