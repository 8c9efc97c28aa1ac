"""Columns of decimals as scaled integers and as floats, without a Python object for each value."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

__all__ = ["as_floats", "as_scaled"]

_SAMPLE = 64
_ROWS_AT_ONCE = 32_768
_FAST_SCALE_MAX = 18


def as_scaled(values: pa.Array, decimals_min: int = 0) -> tuple[NDArray[np.int64], int] | None:
    """Return decimal128 values in units of ``10^-decimals``, at the least decimals that keep all of them exact.

    A null becomes 0. The result is None if the units do not fit 64 bits.
    """
    scale = values.type.scale
    if not len(values):
        return np.empty(0, np.int64), decimals_min
    words = np.frombuffer(values.buffers()[1], np.uint64, 2 * len(values), 16 * values.offset)
    low = words[::2].copy()
    high = words[1::2].copy()
    if values.null_count:
        nulls = values.is_null().to_numpy(zero_copy_only=False)
        low[nulls] = high[nulls] = 0
    sample = slice(_SAMPLE)
    decimals = min(decimals_min, scale)
    probe = low[sample], high[sample]
    while decimals <= scale <= _FAST_SCALE_MAX:
        if _divide_by_power_of_ten(*probe, scale - decimals)[1].all():
            units, is_exact = _divide_by_power_of_ten(low, high, scale - decimals)
            if is_exact.all():
                return units, decimals
            probe = low[~is_exact][sample], high[~is_exact][sample]
        decimals += 1
    return None


def as_floats(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return the nearest float of each decimal. Arrow's own cast misses it for about half of all prices."""
    floats = np.empty(len(column))
    decimals = 0
    for start in range(0, len(column), _ROWS_AT_ONCE):
        values = column.slice(start, _ROWS_AT_ONCE).combine_chunks()
        part = floats[start : start + _ROWS_AT_ONCE]
        if values.null_count == len(values):
            part[:] = 0
            continue
        scaled = as_scaled(values, decimals) if pa.types.is_decimal128(values.type) else None
        if scaled is None or scaled[0].max() > 2**53 or scaled[0].min() < -(2**53):
            part[:] = values.cast("large_string").cast("float64").to_numpy(zero_copy_only=False)
            decimals = 0
            continue
        # Both operands are exact floats, so the quotient is correctly rounded.
        units, decimals = scaled
        np.divide(units, float(10**decimals), out=part)
    nulls = column.is_null().to_numpy() if column.null_count else None
    return pa.chunked_array([pa.array(floats, mask=nulls)])


def _divide_by_power_of_ten(
    low: NDArray[np.uint64], high: NDArray[np.uint64], digits: int
) -> tuple[NDArray[np.int64], NDArray[np.bool_]]:
    """Divide 128-bit integers by ``10^digits``; return the quotients, and which of them are exact.

    An exact division is a shift and a multiplication by the inverse of ``5^digits`` modulo 2^64. Any other result is
    wrong by a multiple of 2^64, which floats are precise enough to show.
    """
    # The steps work in place, because a new array for each would not stay in the CPU's cache.
    shifted = low >> np.uint64(digits)
    if digits:
        shifted |= high << np.uint64(64 - digits)
    shifted *= np.uint64(pow(5**digits, -1, 2**64))
    units = shifted.view(np.int64)
    # Counted in high words, a wrong result is off by a multiple of 2^digits, and the low word adds less than 1.
    error = units * (10.0**digits / 2**64)
    error -= high.view(np.int64)
    if digits < 2:
        error -= low / 2.0**64
    is_exact = np.abs(error, out=error) < 2.0 ** (digits - 1)
    is_exact &= low & np.uint64(2**digits - 1) == 0
    return units, is_exact
