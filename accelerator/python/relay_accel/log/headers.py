"""Typed message headers. They are Kafka record headers, plus one header that holds a kind byte for each."""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import Any, NamedTuple

from relay_accel.log.errors import invalid

__all__ = ["ID", "TIME", "HeaderValue", "Kind", "RawHeaders", "Typed", "decode", "encode", "with_kinds"]

ID, TIME, _KINDS = _RESERVED = ("relay.id", "relay.ns", "relay.kinds")
_BYTES_MAX = 100_000


class Kind(IntEnum):
    """The type of a header value. Numbers are little-endian."""

    RAW = 1
    STRING = 2
    BOOL = 3
    INT8 = 4
    INT16 = 5
    INT32 = 6
    INT64 = 7
    INT128 = 8
    UINT8 = 9
    UINT16 = 10
    UINT32 = 11
    UINT64 = 12
    UINT128 = 13
    FLOAT32 = 14
    FLOAT64 = 15


HeaderValue = bytes | str | bool | int | float | None
RawHeaders = Sequence[tuple[str, bytes | None]]


class Typed(NamedTuple):
    """A header value with an explicit kind. Otherwise ``int`` is INT64 and ``float`` is FLOAT64."""

    kind: Kind
    value: HeaderValue


_INFERRED = {str: Kind.STRING, bool: Kind.BOOL, int: Kind.INT64, float: Kind.FLOAT64}
_FORMATS: dict[int, str] = {Kind.BOOL: "?", Kind.FLOAT32: "<f", Kind.FLOAT64: "<d"}


def _pack(kind: Kind, value: Any) -> bytes | None:
    if value is None or kind == Kind.RAW:
        return None if value is None else bytes(memoryview(value))
    if kind == Kind.STRING:
        return str.encode(value)
    if kind in _FORMATS:
        return struct.pack(_FORMATS[kind], value)
    return int.to_bytes(value, 1 << (kind - Kind.INT8) % 5, "little", signed=kind < Kind.UINT8)


def _unpack(kind: int, data: bytes) -> Any:
    if Kind.INT8 <= kind <= Kind.UINT128:
        return int.from_bytes(data, "little", signed=kind < Kind.UINT8)
    try:
        return data.decode() if kind == Kind.STRING else struct.unpack(_FORMATS[kind], data)[0]
    except KeyError, UnicodeDecodeError, struct.error:
        return data


def encode(
    headers: Mapping[str, HeaderValue | Typed], message_id: int | None, time_ns: int | None
) -> list[tuple[str, bytes | None]]:
    """Return the record headers of a message."""
    typed = {
        name: value
        if isinstance(value, Typed)
        else Typed(next((kind for cls, kind in _INFERRED.items() if isinstance(value, cls)), Kind.RAW), value)
        for name, value in headers.items()
    }
    if not typed.keys().isdisjoint(_RESERVED):
        raise invalid(f"the header names {', '.join(_RESERVED)} are reserved; pass message_id or timestamp_ns")
    if time_ns is not None and not 0 <= time_ns < 1 << 63:
        raise invalid(f"expected timestamp_ns from 0 to 2**63 - 1, got {time_ns}")
    if any(kind != Kind.RAW for kind, _ in typed.values()):
        typed[_KINDS] = Typed(Kind.RAW, bytes(kind for kind, _ in typed.values()))
    if message_id:
        typed[ID] = Typed(Kind.UINT128, message_id)
    if time_ns is not None:
        typed[TIME] = Typed(Kind.INT64, time_ns)
    raw = []
    for name, (kind, value) in typed.items():
        try:
            raw.append((name, _pack(kind, value)))
        except (TypeError, OverflowError, UnicodeError, struct.error) as error:
            raise invalid(f"expected header {name!r} to be {kind.name}: {error}") from error
    if (size := sum(len(name) + len(value or b"") for name, value in raw)) > _BYTES_MAX:
        raise invalid(f"expected at most {_BYTES_MAX} bytes of headers, got {size}", code="TOO_LARGE")
    return raw


def with_kinds(raw: RawHeaders) -> list[tuple[str, int, bytes | None]]:
    """Return the name, kind and bytes of each header that the user gave."""
    kinds = iter(dict(raw).get(_KINDS) or b"")
    return [(name, next(kinds, Kind.RAW), value) for name, value in raw if name not in _RESERVED]


def decode(raw: RawHeaders) -> dict[str, HeaderValue]:
    """Return the user's headers. A value that does not fit its kind stays bytes."""
    return {name: None if value is None else _unpack(kind, value) for name, kind, value in with_kinds(raw)}
