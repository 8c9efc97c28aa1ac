"""Trades for the benchmarks of stored data: invented ones, or a recording's."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pyarrow as pa

from benchmarks.processes import endpoint, gateway
from relay.tables import TableSettings
from relay.tables.schema import STORED_NUMBER, STORED_TIME, TICKS_COLUMNS, conform_to_schema
from relay_client import ClientSettings

__all__ = ["DAY_NS", "START_NS", "announced", "invented", "tick_rows"]

DAY_NS = 86_400 * 10**9
START_NS = 19_700 * DAY_NS


def invented(ticker: str, count: int, *, first: int, start_ns: int, span_ns: int) -> pa.Table:
    """Return a random walk with times in milliseconds, and amounts of a skewed distribution."""
    draw = np.random.default_rng([first, *ticker.encode()])
    times = start_ns + np.sort(draw.integers(0, span_ns // 10**6, count)) * 10**6
    prices = (4_000_000 + draw.integers(-3, 4, count).cumsum()) * 10**6
    amounts = (draw.lognormal(5, 2, count).astype(np.int64) + 1) * 10**3
    return tick_rows(ticker, np.arange(first, first + count), times, prices, amounts, draw.random(count) < 0.5)


def tick_rows(
    ticker: str, numbers: np.ndarray, times: np.ndarray, prices: np.ndarray, amounts: np.ndarray, buys: np.ndarray
) -> pa.Table:
    """Return rows as an import leaves them. Prices and amounts are in units of 10^-8."""
    constants = {"ticker": ticker, "backfill": False, "received_ns": 0, "log_partition": -1, "log_offset": -1}
    columns = {name: pa.repeat(value, len(numbers)) for name, value in constants.items()}
    for name, units in (("price", prices), ("amount", amounts)):
        columns[name] = pa.array(units).cast(pa.decimal128(20, 0)).view(pa.decimal128(20, 8)).cast(STORED_NUMBER)
    columns |= {"trade_number": numbers, "time": pa.array(times // 1000, STORED_TIME), "time_ns": times}
    return conform_to_schema(pa.table(columns | {"taker_buy": buys}), TICKS_COLUMNS)


@contextmanager
def announced(where: TableSettings, folder: Path) -> Iterator[ClientSettings]:
    """Run a gateway that names the tables; yield the settings of a client that reads them directly."""
    addresses = {
        name: endpoint() for name in ("request", "subscribe", "fast_path", "manager_publish", "manager_request")
    }
    with gateway(addresses, folder=folder, catalog_uri=where.catalog_uri, warehouse=where.warehouse):
        ports = {f"{name}_port": addresses[name].rpartition(":")[2] for name in ("request", "subscribe")}
        yield ClientSettings.model_validate(ports | {"transport": "tcp"})
