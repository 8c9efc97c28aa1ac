"""Detects imported rows with wrong times by comparing them with stored rows. No I/O."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa

from relay.errors import SettingsError
from relay.model.periods import SECOND_NS
from relay.model.times import format_ns

__all__ = ["check_time_zone_shift", "unexpected_rows_error"]

_QUARTER_NS = 900 * SECOND_NS
_ZONE_QUARTERS = sorted(range(-14 * 4, 14 * 4 + 1), key=abs)[1:]
_ROWS_MIN = 10
"""The fewest equal rows that indicate a time shift. Fewer may be equal by chance."""
_SAMPLE_ROWS = 2_000
_CHANCE_SHARE = 0.75
"""The share of rows that must already agree unshifted before a match under a time shift can count as chance.

Otherwise a part of the file may be shifted, as by daylight saving time.
"""
_REMEDY = "pass --replace to store the file's rows instead, or --fill for only the missing time. Nothing was stored"


def unexpected_rows_error(noun: str, times_ns: Any, stored_ns: Any) -> SettingsError:
    """Return the error for new rows in time that is known to be complete without them."""
    first_ns = int(times_ns.min())
    cause = "check --timezone and --ticker"
    if len(stored_ns):
        nearest_ns = int(stored_ns[np.abs(stored_ns - first_ns).argmin()])
        cause = f"the nearest stored one is of {format_ns(nearest_ns)}, so {cause}"
    return SettingsError(
        f"expected no other {noun} in time that the tables prove, found {len(times_ns):,} from {format_ns(first_ns)} "
        f"on, which would be counted in addition; {cause}. If the file is right, {_REMEDY}"
    )


def check_time_zone_shift(new: tuple[Any, pa.ChunkedArray], stored: tuple[Any, pa.ChunkedArray]) -> None:
    """Refuse rows that differ from the stored ones of their time, but equal those of another time zone.

    Args:
        new, stored: the rows' times, and one of their values.
    """
    order = np.argsort(stored[0])
    stored_ns = stored[0][order]
    stored_values = _to_float_array(stored[1])[order]
    values = _to_float_array(new[1])

    def match_masks_at_shift(at: Any, shift_ns: int) -> tuple[Any, Any]:
        """Return which rows have a stored one after the shift, and which of them equal it."""
        wanted_ns = new[0][at] - shift_ns
        places = stored_ns.searchsorted(wanted_ns).clip(max=len(stored_ns) - 1)
        has_match = stored_ns[places] == wanted_ns
        return has_match, has_match & (stored_values[places] == values[at])

    if len(stored_ns) < _ROWS_MIN:
        return
    has_match, is_equal = match_masks_at_shift(slice(None), 0)
    differing = np.flatnonzero(has_match & ~is_equal)[:_SAMPLE_ROWS]
    if len(differing) < _ROWS_MIN:
        return
    equal_share = is_equal.sum() / has_match.sum()

    def is_match_coincidental(shift_ns: int) -> bool:
        """Return whether the shift improves nothing. A stablecoin's prices are mostly equal under any shift."""
        has_match, is_equal = match_masks_at_shift(slice(None), shift_ns)
        return bool(equal_share > _CHANCE_SHARE and is_equal.sum() <= equal_share * has_match.sum())

    for quarters in _ZONE_QUARTERS:
        has_match, is_equal = match_masks_at_shift(differing, quarters * _QUARTER_NS)
        if is_equal.sum() >= max(_ROWS_MIN, 0.9 * has_match.sum()) and not is_match_coincidental(
            quarters * _QUARTER_NS
        ):
            hours, minutes = divmod(abs(quarters) * 15, 60)
            side = "earlier" if quarters > 0 else "later"
            raise SettingsError(
                f"expected rows that agree with the stored ones, found that they equal those of {hours}:{minutes:02} h "
                f"{side}; check --timezone and --bar-time. If the file is right, {_REMEDY}"
            )


def _to_float_array(values: pa.ChunkedArray) -> Any:
    return values.cast(pa.float64()).to_numpy()
