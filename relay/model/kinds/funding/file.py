"""Funding settlements in files, such as ``calc_time,funding_interval_hours,last_funding_rate``."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.form import CellType, ColumnRole, Columns, FileForm
from relay.model.kinds.kind import time_number
from relay.model.kinds.storage import STORED_NUMBER
from relay.model.periods import MINUTE_NS
from relay.model.scaled import stored_number

__all__ = ["FORMS"]

_IS_SPECIAL = (("true", "1", "t", "yes", "wahr", "special"), ("false", "0", "f", "no", "falsch", "regular"))


def _to_table_columns(values: Columns) -> Columns:
    texts = values["rate"]
    rows = values | {"rate": pa.array(map(stored_number, texts.to_pylist()), STORED_NUMBER), "rate_text": texts}
    if "interval_hours" in values:
        rows["interval_seconds"] = pc.multiply(values["interval_hours"], 3_600)
    elif "funding_interval" in values and "interval_seconds" not in values:
        # Require a unit, because a bare number means hours in some sources and minutes in others.
        found = pc.extract_regex(values["funding_interval"], r"(?i)^(?P<hours>\d\d?) ?h(?:ours?)?$")
        rows["interval_seconds"] = pc.multiply(pc.struct_field(found, "hours").cast(pa.int64()), 3_600)
    rows["is_special"] = values.get("is_special", pa.nulls(len(texts), pa.bool_())).fill_null(False)
    return rows


def _row_numbers(rows: pa.Table) -> Any:
    """Return the row numbers. A special settlement follows a regular one of the same time, as in a fetch."""
    times = rows["time_ns"].to_numpy()
    is_special = rows["is_special"].to_numpy()
    return time_number(times) + (is_special & np.isin(times, times[~is_special]))


def _complete_ranges(rows: pa.Table, is_complete: bool) -> tuple[Any, Any]:
    """Return the proved ranges. A settlement that states its interval proves that none is missing before it."""
    regular = rows.filter(pc.invert(rows["is_special"]))
    times = regular["time_ns"].to_numpy()
    intervals_ns = regular["interval_seconds"].fill_null(0).to_numpy() * 10**9
    is_next = np.abs(np.diff(times) - intervals_ns[1:]) < MINUTE_NS
    is_next |= is_complete
    return times[:-1][is_next], times[1:][is_next] + 1


FORMS = (
    FileForm(
        "funding settlements",
        (
            ColumnRole(
                "rate",
                CellType.RATE,
                # Prefer relativeFundingRate, because Kraken's fundingRate is in dollars per contract.
                "ratetext relativefundingrate realizedrate realfundingrate fundingrate lastfundingrate interest1h",
                is_needed=True,
            ),
            ColumnRole("interval_seconds", CellType.INTEGER),
            ColumnRole("interval_hours", CellType.INTEGER, "fundingintervalhours"),
            ColumnRole("funding_interval", CellType.TEXT),
            ColumnRole("is_special", CellType.FLAG, "ratetype", words=_IS_SPECIAL),
        ),
        marks="fundingrate relativefundingrate lastfundingrate realfundingrate ratetext interest1h interest8h",
        names=r"funding|swaprate",
        folders=r"funding[-_]?rates?|swaprates",
        time_aliases="calctime fundingtime fundingratetimestamp settletime",
        finish=_to_table_columns,
        role_in_open="rate",
        distance_ns=30 * MINUTE_NS,
        if_denser="derivative",
        number=_row_numbers,
        proved=_complete_ranges,
    ),
)
