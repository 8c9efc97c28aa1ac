"""NumPy support for the record codec: dtypes as declarations, and batches as structured arrays."""

from __future__ import annotations

import keyword
from collections import namedtuple
from typing import TYPE_CHECKING, Annotated, Any, Literal, Protocol

from relay_accel._sbe import DecodeError, EncodeError
from relay_accel.record_types import At, Bytes, Characters, Field, Number

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt


__all__ = ["array_over", "bytes_of", "declared_by", "dtype_of"]

_LETTERS = {"u": "u", "i": "i", "f": "f"}
_REASONS = {
    "O": "objects are pointers, which mean nothing to another process",
    "U": "str items take four bytes a character; take S items",
    "T": "strings of any length are pointers, which mean nothing to another process; take S items",
    "b": "a bool is one of 256 bytes; take u1",
    "c": "complex numbers have no type here; take two floats",
    "M": "a time needs its unit in its name; use i8 and a name such as at_ns",
    "m": "a duration needs its unit in its name; use i8 and a name such as wait_ns",
}


class _Layout(Protocol):
    """The part of ``RecordCodec`` that this module uses."""

    @property
    def value(self) -> type[Any]: ...
    @property
    def fields(self) -> tuple[Field, ...]: ...
    @property
    def length(self) -> int: ...
    @property
    def padding(self) -> tuple[tuple[int, int], ...]: ...
    @property
    def dtype(self) -> np.dtype[Any]: ...


def declared_by(dtype: npt.DTypeLike, name: str) -> tuple[type, int, Literal["little", "big"]]:
    """Return what a structured dtype declares: a class of named tuples, the length in bytes, the byte order.

    Raises:
        TypeError: a field does not have a fixed size, or byte orders differ.
    """
    row = _import_numpy().dtype(dtype)
    if row.names is None:
        raise TypeError(f"expected a structured dtype, with names, got {row}")
    places = sorted((row.fields[field][1], field, row.fields[field][0]) for field in row.names)
    for _, field, _ in places:
        if keyword.iskeyword(field) or not field.isidentifier() or field.startswith("_"):
            raise TypeError(f"expected names that can be attributes, got {field!r}")
    make: Any = namedtuple
    made = make(name, [field for _, field, _ in places])
    made.__annotations__ = {
        field: _dtype_to_annotation(f"{name}.{field}", item, offset) for offset, field, item in places
    }
    return made, row.itemsize, _byte_order(name, [item for *_, item in places])


def _dtype_to_annotation(place: str, item: np.dtype[Any], offset: int) -> Any:
    if item.kind == "S":
        return Annotated[bytes, Characters(item.itemsize), At(offset)]
    if item.kind == "V" and item.names is None and item.subdtype is None:
        return Annotated[bytes, Bytes(item.itemsize), At(offset)]
    if item.kind in _LETTERS and item.itemsize in ((4, 8) if item.kind == "f" else (1, 2, 4, 8)):
        kind: Any = f"{_LETTERS[item.kind]}{8 * item.itemsize}"
        base: Any = float if item.kind == "f" else int
        return Annotated[base, Number(kind), At(offset)]
    reason = _REASONS.get(item.kind, "there is no type for it")
    if item.kind == "V":
        reason = "arrays and structs inside of a record are not known; take fields of their own, or V bytes"
    raise TypeError(f"{place}: expected integers of 1 to 8 bytes, f4, f8, S or V, got {item}: {reason}")


def _byte_order(name: str, items: list[np.dtype[Any]]) -> Literal["little", "big"]:
    orders = {">" if item.str[0] == ">" else "<" for item in items if item.itemsize > 1 and item.kind in _LETTERS}
    if len(orders) > 1:
        raise TypeError(f"{name}: expected numbers of one byte order, got both; convert with dtype.newbyteorder('<')")
    return "big" if orders == {">"} else "little"


def dtype_of(fields: tuple[Field, ...], length: int, order: str) -> np.dtype[Any]:
    """Return the structured dtype of a layout; see :attr:`RecordCodec.dtype`."""
    found: np.dtype[Any] = _import_numpy().dtype(
        {
            "names": [field.name for field in fields],
            "formats": [order + field.numpy if field.numpy[0] in _LETTERS else field.numpy for field in fields],
            "offsets": [field.offset for field in fields],
            "itemsize": length,
        }
    )
    return found


def array_over(codec: _Layout, raw: memoryview, base: int) -> npt.NDArray[Any]:
    """See :meth:`RecordCodec.to_numpy`; ``base`` is the offset of ``raw``, for errors."""
    np, dtype = _import_numpy(), codec.dtype
    found: npt.NDArray[Any] = np.frombuffer(raw, dtype) if raw.nbytes else np.empty(0, dtype)
    found.flags.writeable = False
    unknown = _find_invalid_enum(codec, found)
    if unknown is not None:
        field, index = unknown
        raise DecodeError(
            f"byte {base + index * codec.length + field.offset}: {_fault_text(codec, field, found, index)}"
        )
    return found


def bytes_of(codec: _Layout, records: npt.NDArray[Any]) -> memoryview:
    """See :meth:`RecordCodec.from_numpy`."""
    np = _import_numpy()
    if not isinstance(records, np.ndarray) or records.dtype != codec.dtype or records.ndim != 1:
        shown = f"{records.dtype} of {records.ndim} dimensions" if isinstance(records, np.ndarray) else type(records)
        raise ValueError(f"expected one dimension of {codec.dtype}, got {shown}")
    unknown = _find_invalid_enum(codec, records)
    if unknown is not None:
        field, index = unknown
        raise EncodeError(f"record {index}: {_fault_text(codec, field, records, index)}")
    whole = np.ascontiguousarray(records)
    if any(_as_byte_matrix(whole, codec.length)[:, start:end].any() for start, end in codec.padding):
        clean = np.zeros(len(whole), codec.dtype)
        for field in codec.fields:
            clean[field.name] = whole[field.name]
        whole = clean
    found: memoryview = _as_byte_matrix(whole, codec.length).reshape(-1).data
    return found


def _as_byte_matrix(records: npt.NDArray[Any], length: int) -> npt.NDArray[np.uint8]:
    found: npt.NDArray[np.uint8] = records.view(_import_numpy().uint8).reshape(len(records), length)
    return found


def _find_invalid_enum(codec: _Layout, records: npt.NDArray[Any]) -> tuple[Field, int] | None:
    """Find the first record with an invalid enum value, in one pass per enum."""
    for field in codec.fields:
        if field.allowed is not None:
            is_known = _allowed_value_mask(records[field.name], [*field.allowed])
            if not is_known.all():
                return field, int(is_known.argmin())
    return None


def _allowed_value_mask(column: npt.NDArray[Any], allowed: list[Any]) -> npt.NDArray[np.bool_]:
    numpy = _import_numpy()
    if column.dtype == numpy.uint8:
        # A table lookup is several times faster than numpy.isin.
        table = numpy.zeros(256, bool)
        table[allowed] = True
        found: npt.NDArray[np.bool_] = table[column]
    else:
        found = numpy.isin(column, numpy.array(allowed, column.dtype))
    return found


def _fault_text(codec: _Layout, field: Field, records: npt.NDArray[Any], index: int) -> str:
    value = records[field.name][index].tolist()
    return f"{codec.value.__name__}.{field.name} is {value!r}, expected {field.expected}"


def _import_numpy() -> Any:
    try:
        import numpy as np
    except ImportError as error:
        raise ImportError("arrays need NumPy; install relay-accel[numpy]") from error
    return np
