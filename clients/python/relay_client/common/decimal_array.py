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

_STORED_TYPE = pa.decimal128(38, 18)
_OPERAND_TYPE = pa.decimal256(37, 18)
"""The type that operands are cast to. Their product or quotient has 75 digits, within Arrow's limit of 76."""
_ArrowArray: Any = pd.arrays.ArrowExtensionArray
_WIDE_CONTEXT = Context(prec=76)
_STEP = Decimal("1e-18")
_CUMULATIVE_OPERATIONS = {
    "cumsum": _WIDE_CONTEXT.add,
    "cumprod": _WIDE_CONTEXT.multiply,
    "cummin": _WIDE_CONTEXT.min,
    "cummax": _WIDE_CONTEXT.max,
}


class DecimalDtype(pd.ArrowDtype):  # type: ignore[misc]
    """The dtype of ``DecimalArray``. It equals the matching ``ArrowDtype``, so frames of both can be concatenated."""

    @classmethod
    def construct_array_type(cls) -> type[DecimalArray]:
        return DecimalArray

    def __eq__(self, other: object) -> bool:
        return bool(
            self.pyarrow_dtype == other.pyarrow_dtype if isinstance(other, pd.ArrowDtype) else other == self.name
        )

    __hash__ = pd.ArrowDtype.__hash__


def _make_decimal_operator(name: str) -> Callable[[Any, Any], Any]:
    def operate(self: Any, other: Any) -> Any:
        if isinstance(other, pd.Series | pd.DataFrame | pd.Index):
            return NotImplemented
        left = _cast_operand(self, is_divisor=name == "__rtruediv__")
        right = _cast_operand(other, is_divisor=name == "__truediv__")
        result = pa.array(getattr(left, name)(right))
        return DecimalArray(_to_stored_type(result)) if pa.types.is_decimal(result.type) else _ArrowArray(result)

    return operate


class DecimalArray(_ArrowArray):  # type: ignore[misc]
    """Sums and differences are exact; products and quotients are rounded half to even at 18 decimals."""

    def __init__(self, values: pa.Array) -> None:
        super().__init__(values)
        if values.type == _STORED_TYPE:
            self._dtype = DecimalDtype(_STORED_TYPE)

    __add__ = _make_decimal_operator("__add__")
    __radd__ = _make_decimal_operator("__radd__")
    __sub__ = _make_decimal_operator("__sub__")
    __rsub__ = _make_decimal_operator("__rsub__")
    __mul__ = _make_decimal_operator("__mul__")
    __rmul__ = _make_decimal_operator("__rmul__")
    __truediv__ = _make_decimal_operator("__truediv__")
    __rtruediv__ = _make_decimal_operator("__rtruediv__")

    def _accumulate(self, name: str, *, skipna: bool = True, **options: Any) -> Any:
        """Compute ``cumsum`` and the like in Python, because Arrow has no cumulative functions for decimals."""
        values = pa.chunked_array(self.__arrow_array__()).combine_chunks()
        if values.type != _STORED_TYPE:
            return super()._accumulate(name, skipna=skipna, **options)
        counts = values.is_valid()
        if not skipna:
            counts = pc.cumulative_min(counts.cast(pa.int8())).cast(pa.bool_())
        totals = [
            _WIDE_CONTEXT.quantize(one, _STEP)
            for one in accumulate(values.filter(counts).to_pylist(), _CUMULATIVE_OPERATIONS[name])
        ]
        return DecimalArray(
            pc.replace_with_mask(pa.nulls(len(values), _STORED_TYPE), counts, pa.array(totals, _STORED_TYPE))
        )


def _cast_operand(value: Any, *, is_divisor: bool) -> Any:
    if not isinstance(value, _ArrowArray):
        return value
    values = pa.array(value)
    if values.type == _STORED_TYPE:
        # A zero divisor, such as the volume of an empty bar, gives null; Arrow would fail the whole division.
        values = (pc.if_else(pc.equal(values, 0), None, values) if is_divisor else values).cast(_OPERAND_TYPE)
    return _ArrowArray(values)


def _to_stored_type(values: pa.Array) -> pa.Array:
    return (pc.round(values, 18) if values.type.scale > 18 else values).cast(_STORED_TYPE)
