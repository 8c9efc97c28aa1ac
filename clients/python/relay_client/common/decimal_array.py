"""A pandas column of Arrow decimals that can be calculated with.

Arrow widens the precision with every operation and fails beyond 38 digits, so plain decimal(38,18) cannot even be
subtracted. This column calculates in 256 bits and returns decimal(38,18) again. See ``docs/decisions/0027``.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Context, Decimal
from itertools import accumulate
from typing import Any

import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc

__all__ = ["DecimalDtype"]

_STORED = pa.decimal128(38, 18)
_OPERAND = pa.decimal256(37, 18)
"""The product or quotient of two operands has 75 digits; Arrow's limit is 76."""
_Plain: Any = pd.arrays.ArrowExtensionArray
_WIDE = Context(prec=76)
_STEP = Decimal("1e-18")
_RUNNING = {"cumsum": _WIDE.add, "cumprod": _WIDE.multiply, "cummin": _WIDE.min, "cummax": _WIDE.max}


class DecimalDtype(pd.ArrowDtype):  # type: ignore[misc]
    """Equal to the ``ArrowDtype`` of the same type, so frames of both kinds join and concatenate."""

    @classmethod
    def construct_array_type(cls) -> type[DecimalArray]:
        return DecimalArray

    def __eq__(self, other: object) -> bool:
        return bool(
            self.pyarrow_dtype == other.pyarrow_dtype if isinstance(other, pd.ArrowDtype) else other == self.name
        )

    __hash__ = pd.ArrowDtype.__hash__


def _widening(name: str) -> Callable[[Any, Any], Any]:
    def operate(self: Any, other: Any) -> Any:
        if isinstance(other, pd.Series | pd.DataFrame | pd.Index):
            return NotImplemented
        left = _operand(self, is_divisor=name == "__rtruediv__")
        right = _operand(other, is_divisor=name == "__truediv__")
        result = pa.array(getattr(left, name)(right))
        return DecimalArray(_stored(result)) if pa.types.is_decimal(result.type) else _Plain(result)

    return operate


class DecimalArray(_Plain):  # type: ignore[misc]
    """Sums and differences are exact; products and quotients are rounded half to even at 18 decimals."""

    def __init__(self, values: pa.Array) -> None:
        super().__init__(values)
        if values.type == _STORED:
            self._dtype = DecimalDtype(_STORED)

    __add__ = _widening("__add__")
    __radd__ = _widening("__radd__")
    __sub__ = _widening("__sub__")
    __rsub__ = _widening("__rsub__")
    __mul__ = _widening("__mul__")
    __rmul__ = _widening("__rmul__")
    __truediv__ = _widening("__truediv__")
    __rtruediv__ = _widening("__rtruediv__")

    def _accumulate(self, name: str, *, skipna: bool = True, **options: Any) -> Any:
        """Arrow has no cumulative functions for decimals."""
        values = pa.chunked_array(self.__arrow_array__()).combine_chunks()
        if values.type != _STORED:
            return super()._accumulate(name, skipna=skipna, **options)
        counts = values.is_valid()
        if not skipna:
            counts = pc.cumulative_min(counts.cast(pa.int8())).cast(pa.bool_())
        totals = [_WIDE.quantize(one, _STEP) for one in accumulate(values.filter(counts).to_pylist(), _RUNNING[name])]
        return DecimalArray(pc.replace_with_mask(pa.nulls(len(values), _STORED), counts, pa.array(totals, _STORED)))


def _operand(value: Any, *, is_divisor: bool) -> Any:
    if not isinstance(value, _Plain):
        return value
    values = pa.array(value)
    if values.type == _STORED:
        # A bar without volume has no average price; Arrow would fail the whole division.
        values = (pc.if_else(pc.equal(values, 0), None, values) if is_divisor else values).cast(_OPERAND)
    return _Plain(values)


def _stored(values: pa.Array) -> pa.Array:
    return (pc.round(values, 18) if values.type.scale > 18 else values).cast(_STORED)
