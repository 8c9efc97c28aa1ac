"""The columns that say from when and until when a quote was valid, on its stored clock and on the exchange's."""

from __future__ import annotations

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from relay.model.kinds.storage import STORED_TIME
from relay.tables.read.exchange_clock import ESTIMATED, EXCHANGE, UNKNOWN, ExchangeClock, is_undated
from relay.tables.read.quote_joins import ProvedTime
from relay.tables.read.rows_before import Times

__all__ = [
    "CLOCK_COLUMNS",
    "COMPUTED_COLUMNS",
    "EXCHANGE_COLUMNS",
    "VALIDITY_COLUMNS",
    "with_exchange_times",
    "with_exchange_validity",
    "with_unestimated_clock_columns",
    "with_valid_until",
]

CLOCK_COLUMNS = pa.schema([("exchange_time_ns", pa.int64()), ("quote_clock", pa.string())])
"""The columns for a quote's exchange time, and whether it is stated or estimated. Both are null if it is unknown."""
VALIDITY_COLUMNS = pa.schema([("valid_until", STORED_TIME), ("valid_until_ns", pa.int64())])
"""The columns for the end of a quote's validity: the next quote's time, or the start of a hole if earlier."""
EXCHANGE_COLUMNS = pa.schema([*CLOCK_COLUMNS, ("exchange_until_ns", pa.int64())])
"""The columns for a quote's time and the end of its validity, on the exchange's clock."""
COMPUTED_COLUMNS = pa.schema([*VALIDITY_COLUMNS, *EXCHANGE_COLUMNS])
"""What the SQL table ``quotes`` has besides the stored columns."""


def with_exchange_times(quotes: pa.Table | pa.RecordBatch, clock: ExchangeClock) -> pa.Table | pa.RecordBatch:
    """Return quotes with the ``CLOCK_COLUMNS``."""
    return _append_clock_columns(quotes, clock.times_of(quotes), is_undated(quotes))


def with_unestimated_clock_columns(quotes: pa.Table, is_estimated: npt.NDArray[np.bool_]) -> pa.Table:
    """Append the ``CLOCK_COLUMNS``, using only the quotes' own times. Nothing is read or estimated."""
    times = np.where(is_undated(quotes) & ~is_estimated, UNKNOWN, quotes["time_ns"].to_numpy())
    return _append_clock_columns(quotes, times, is_estimated)


def with_valid_until(quotes: pa.Table, next_ns: Times, proved: ProvedTime) -> pa.Table:
    """Return quotes with the ``VALIDITY_COLUMNS``, given the time of the quote after each."""
    until_ns = np.minimum(next_ns, proved.end_after(quotes["time_ns"].to_numpy()))
    quotes = quotes.append_column("valid_until", pa.array(until_ns // 1_000, STORED_TIME))
    return quotes.append_column("valid_until_ns", pa.array(until_ns))


def with_exchange_validity(quotes: pa.Table, clock: ExchangeClock) -> pa.Table:
    """Append the ``EXCHANGE_COLUMNS`` to quotes that have the ``VALIDITY_COLUMNS``."""
    until_ns = clock.times_of(quotes, quotes["valid_until_ns"].to_numpy())
    return with_exchange_times(quotes, clock).append_column("exchange_until_ns", _nullable_times(until_ns))


def _nullable_times(times: Times) -> pa.Array:
    return pa.array(times, mask=times == UNKNOWN)


def _append_clock_columns(quotes: pa.Table, times: Times, is_estimated: npt.NDArray[np.bool_]) -> pa.Table:
    names = pa.array([EXCHANGE, ESTIMATED]).take(pa.array(is_estimated.astype("int8"), mask=times == UNKNOWN))
    return quotes.append_column("exchange_time_ns", _nullable_times(times)).append_column("quote_clock", names)
