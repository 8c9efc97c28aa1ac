"""A grid as a table with a row for each time and market, and the columns that its summaries share. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from relay.model.kinds.storage import STORED_TIME
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.markets import Flags, Floats
from relay.tables.assets.units import SETTLED_VALUES
from relay.tables.read.rows_before import Times

__all__ = ["NAMES", "SAMPLE_COLUMNS", "listed_names", "market_rows", "nullable", "time_columns"]

NAMES = pa.list_(pa.string())
_VALUES = (
    *("price", "mid", "spread_bps", "basis_bps", "funding_rate", "open_interest", "open_interest_value"),
    *("volume", "quote_volume", "long_liquidations", "short_liquidations"),
    *("bid_price", "bid_amount", "ask_price", "ask_amount", "mark_price", "index_price"),
    *("funding_interval_seconds", "settled_funding_rate", "contract_size"),
)
SAMPLE_COLUMNS = pa.schema(
    [
        ("time", STORED_TIME),
        *((name, pa.string()) for name in ("asset", "ticker", "exchange", "market_type", "quote")),
        *((name, pa.float64()) for name in _VALUES),
        ("basis_against", pa.string()),
        ("is_diverged", pa.bool_()),
        ("is_sample", pa.bool_()),
        ("missing", NAMES),
        ("time_ns", pa.int64()),
        ("funding_paid", pa.float64()),
        ("evidence", pa.string()),
    ]
)
"""The columns of :func:`market_rows`. Those of depths follow them."""


def market_rows(grid: AssetGrid) -> pa.Table:
    """Return a row for each time and each market that counts then, ascending by time and ticker."""
    at, rows = np.nonzero(grid.counts[:, 1:].T)
    cells = rows * len(grid.times) + at + 1
    plan = grid.plan
    labels = {
        "ticker": grid.tickers,
        "exchange": [market.name.exchange for market in plan.markets],
        "market_type": grid.types,
        "quote": grid.currencies,
        "evidence": [str(market.evidence) for market in plan.markets],
    }
    columns = time_columns(grid, grid.times[at + 1])
    columns |= {name: pa.array(values, pa.string()).take(rows) for name, values in labels.items()}
    numbers = (*_VALUES, "funding_paid", *plan.query.depth_columns)
    columns |= {name: nullable(grid.values[name].take(cells)) for name in numbers}
    against = pa.array(grid.basis_against.take(cells), mask=(grid.types == "spot")[rows])
    columns["basis_against"] = pa.array([*grid.tickers, "index"]).take(against)
    columns["is_diverged"] = pa.array(grid.is_diverged.take(cells))
    columns["is_sample"] = pa.array(grid.values["is_sample"].take(cells) == 1)
    # A recording fetches the settlements up to an hour late, and has the announced rate meanwhile.
    is_fetched_only = ~grid.is_expected("funding_rate")
    absent = (
        grid.is_absent(name) & (is_fetched_only if name in SETTLED_VALUES else True) for name in grid.combined_values
    )
    is_absent = np.stack([flags.take(cells) for flags in absent])
    columns["missing"] = listed_names(grid.combined_values, is_absent)
    return pa.table(columns).select([*SAMPLE_COLUMNS.names, *plan.query.depth_columns])


def time_columns(grid: AssetGrid, times: Times) -> dict[str, pa.Array]:
    """Return the columns ``time``, ``asset`` and ``time_ns``."""
    return {
        "time": pa.array(times // 1_000, STORED_TIME),
        "asset": pa.repeat(grid.plan.query.asset, len(times)),
        "time_ns": pa.array(times),
    }


def nullable(values: Floats) -> pa.Array:
    """Return values with null for NaN."""
    validity = np.packbits(~np.isnan(values), bitorder="little")
    buffers = [pa.py_buffer(validity), pa.py_buffer(np.ascontiguousarray(values, np.float64))]
    return pa.Array.from_buffers(pa.float64(), len(values), buffers)


def listed_names(names: Sequence[str], flags: Flags) -> pa.Array:
    """Return for each column of ``flags`` the names of the rows in which it is set."""
    counts = flags.sum(axis=0, dtype=np.int32)
    _, rows = np.nonzero(flags[:, counts > 0].T)
    offsets = np.append(0, counts.cumsum()).astype(np.int32)
    return pa.ListArray.from_arrays(offsets, pa.array(names, pa.string()).take(rows))
