"""Converts blocks to NumPy arrays and JSON for :mod:`relay_accel.sbe`."""

from __future__ import annotations

import base64
import json
import math
from enum import Enum, Flag
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Buffer

    import numpy as np
    import numpy.typing as npt

    from relay_accel._sbe import BlockView, GroupView, _Codec

    _Memory = bytes | memoryview[int]

__all__ = ["described", "of_group", "of_messages", "to_json"]


def of_group(group: GroupView) -> npt.NDArray[Any]:
    """Return a group's blocks as a read-only structured array, without a copy if the entries have equal sizes."""
    return _read_only_array_view(*group.sbe_rows())


def of_messages(message: type[BlockView], buffer: Buffer, offset: int, count: int | None) -> npt.NDArray[Any]:
    """See :func:`relay_accel.sbe.to_numpy`."""
    return _read_only_array_view(*_codec(message).rows(buffer, offset, count))


def described(message: type[BlockView]) -> dict[str, Any]:
    """See :func:`relay_accel.sbe.describe`."""
    return _codec(message).describe()


def to_json(values: dict[str, Any], indent: int | None) -> str:
    """Return values as JSON: enums and sets by name, bytes in base64, floats that JSON lacks as text."""
    return json.dumps(_to_json_value(values), indent=indent, ensure_ascii=False, allow_nan=False)


def _codec(message: type[BlockView]) -> _Codec:
    codec: _Codec | None = getattr(message, "_codec", None)
    if codec is None:
        raise TypeError(f"expected the class of a message, got {message!r}")
    return codec


def _read_only_array_view(dtype: Any, memory: _Memory, count: int, stride: int) -> npt.NDArray[Any]:
    try:
        import numpy as np
    except ImportError as error:
        raise ImportError("arrays need NumPy; install relay-accel[numpy]") from error
    row: np.dtype[Any] = np.dtype(dtype)
    if not count:
        return np.empty(0, row)
    array: npt.NDArray[Any] = np.ndarray((count,), row, memory, 0, (stride,))
    array.flags.writeable = False
    return array


def _to_json_value(value: Any) -> Any:
    match value:
        case Flag():
            return _flag_names_or_number(value)
        case Enum():
            return value.name
        case dict():
            return {key: _to_json_value(item) for key, item in value.items()}
        case list() | tuple():
            return [_to_json_value(item) for item in value]
        case bytes():
            return base64.b64encode(value).decode()
    # JSON cannot represent NaN or infinity, so they become strings.
    return str(value) if isinstance(value, float) and not math.isfinite(value) else value


def _flag_names_or_number(value: Flag) -> list[str] | int:
    """Names of the bits that are set; the number itself where the schema does not know one of them."""
    names = [flag.name for flag in value if flag.name is not None]
    number: int = value.value
    return names if len(names) == number.bit_count() else number
