"""The Kafka requests that the client uses, in one version each; no I/O.

A layout has one letter for each field: ``b h i q`` integers as in :mod:`struct`, ``u`` UUID, ``s`` string, ``y`` bytes,
``[...]`` array. An array of one field holds bare values, any other holds tuples.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from enum import Enum
from functools import cache
from typing import Any

from relay_accel._native import AccelError, AccessError, ArgumentError, BusyError, StorageError
from relay_accel.log.errors import invalid

__all__ = ["ASSIGNMENT", "Api", "check", "decode", "encode"]

ASSIGNMENT = "h[s[i]]"
_FIXED = {letter: struct.Struct(f">{letter}") for letter in "bhiq"} | {"u": struct.Struct("16s")}


class Api(Enum):
    """Key, version, request layout and response layout."""

    PRODUCE = 0, 8, "shi[s[iy]]", "[s[ihqqq[is]s]]"
    FETCH = 1, 4, "iiiib[s[iqi]]", "i[s[ihqq[qq]y]]"
    LIST_OFFSETS = 2, 1, "i[s[iq]]", "[s[ihqq]]"
    # Only flexible versions have topic ids. The first byte is the header's empty tag list.
    METADATA = 3, 12, "b[us]bb", "bi[isis]si[hsub[hiii[i][i][i]]i]"
    OFFSET_COMMIT = 8, 5, "sis[s[iqs]]", "i[s[ih]]"
    OFFSET_FETCH = 9, 2, "s[s[i]]", "[s[iqsh]]h"
    JOIN_GROUP = 11, 4, "siiss[sy]", "ihisss[sy]"
    HEARTBEAT = 12, 0, "sis", "h"
    LEAVE_GROUP = 13, 0, "ss", "h"
    SYNC_GROUP = 14, 0, "sis[sy]", "hy"
    DESCRIBE_GROUPS = 15, 0, "[s]", "[hssss[sssyy]]"
    LIST_GROUPS = 16, 0, "", "h[ss]"
    SASL_HANDSHAKE = 17, 1, "s", "h"
    API_VERSIONS = 18, 0, "", "h"
    CREATE_TOPICS = 19, 2, "[sih[i[i]][ss]]ib", "i[shs]"
    DELETE_TOPICS = 20, 1, "[s]i", "i[sh]"
    DELETE_RECORDS = 21, 0, "[s[iq]]i", "i[s[iqh]]"
    INIT_PRODUCER_ID = 22, 0, "si", "ihqh"
    DESCRIBE_CONFIGS = 32, 1, "[bs[s]]b", "i[hsbs[ssbbb[ssb]]]"
    DESCRIBE_LOG_DIRS = 35, 0, "[s[i]]", "i[hs[s[iqqb]]]"
    SASL_AUTHENTICATE = 36, 0, "y", "hsy"
    CREATE_PARTITIONS = 37, 0, "[si[[i]]]ib", "i[shs]"
    DELETE_GROUPS = 42, 0, "[s]", "i[sh]"
    ALTER_CONFIGS = 44, 0, "[bs[sbs]]b", "i[hsbs]"
    OFFSET_DELETE = 47, 0, "s[s[i]]", "hi[s[ih]]"

    def request(self, fields: Sequence[Any]) -> bytes:
        """Return a whole frame. A connection has one request in flight, so the key serves as correlation id."""
        key, version, layout, _ = self.value
        head = encode("hhis", (key, version, key, "relay-accel"))
        body = encode(layout, fields, flexible=self is Api.METADATA)
        return b"".join(((len(head) + len(body)).to_bytes(4), head, body))

    def response(self, frame: bytes) -> list[Any]:
        """Return the fields of a frame that is given without its length."""
        correlation, *fields = decode("i" + self.value[3], frame, flexible=self is Api.METADATA)
        if correlation != self.value[0]:
            raise ConnectionError("the server answered another request")
        return fields


_ERRORS: dict[int, tuple[type[AccelError], str, str]] = {
    1: (ArgumentError, "OFFSET_OUT_OF_RANGE", "the offset is outside the partition; seek to continue"),
    2: (StorageError, "DAMAGED", "a batch fails its checksum"),
    10: (ArgumentError, "TOO_LARGE", "the batch exceeds max.message.bytes"),
    34: (AccessError, "LOGIN_FAILED", "the server has no users; connect without a login"),
    36: (StorageError, "ALREADY_EXISTS", "it exists already"),
    58: (AccessError, "LOGIN_FAILED", "wrong user, password or token"),
    **dict.fromkeys((3, 69), (StorageError, "NOT_FOUND", "it does not exist")),
    **dict.fromkeys((15, 56), (StorageError, "SYSTEM", "the server cannot store it; see the server's output")),
    **dict.fromkeys((17, 24), (ArgumentError, "INVALID_ARGUMENT", "the name is not valid")),
    **dict.fromkeys((22, 25, 27), (BusyError, "NOT_ASSIGNED", "the partition belongs to another member")),
    **dict.fromkeys((23, 68, 86), (BusyError, "GROUP_IN_USE", "it has members that do not allow this")),
    **dict.fromkeys((29, 30, 31), (AccessError, "ACCESS_DENIED", "not permitted; see `relay keys allow --help`")),
}


def check(code: int, subject: str, text: str | None = None) -> None:
    """Raise, for a Kafka error code, what a log in this process would raise."""
    if code:
        kind, name, default = _ERRORS.get(code, (ArgumentError, "INVALID_ARGUMENT", f"Kafka error {code}"))
        error = kind(f"{subject[:300]}: {text or default}")
        error.code = name
        raise error


@cache
def _parse_layout(layout: str) -> list[Any]:
    stack: list[list[Any]] = [[]]
    for letter in layout:
        if letter == "[":
            stack.append([])
        else:
            field = stack.pop() if letter == "]" else letter
            stack[-1].append(field)
    return stack[0]


def encode(layout: str, values: Sequence[Any], *, flexible: bool = False) -> bytes:
    """Encode values; None is a null string, bytes or array."""
    try:
        return b"".join(_encode_fields(_parse_layout(layout), values, flexible))
    except (struct.error, UnicodeError) as error:
        raise invalid(f"a name or number does not fit in a request: {error}") from error


def _encode_fields(fields: list[Any], values: Sequence[Any], flexible: bool) -> Iterator[bytes]:
    for field, given in zip(fields, values, strict=True):
        if isinstance(field, str) and field in _FIXED:
            yield _FIXED[field].pack(given)
            continue
        value: Any = str.encode(given) if field == "s" and given is not None else given
        count = -1 if value is None else len(value)
        yield _encode_varint(count + 1) if flexible else _FIXED["h" if field == "s" else "i"].pack(count)
        if isinstance(field, str):
            yield value or b""
        else:
            for item in value or ():
                yield from _encode_fields(field, item if len(field) > 1 else [item], flexible)
    if flexible and len(fields) > 1:
        yield b"\0"


def _encode_varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _encode_varint(number >> 7)


def decode(layout: str, data: bytes, *, flexible: bool = False) -> list[Any]:
    """Decode the leading fields of ``data``, or raise :class:`ConnectionError`. Null is returned as empty."""
    return _Reader(data, flexible).fields(_parse_layout(layout))


class _Reader:
    def __init__(self, data: bytes, flexible: bool) -> None:
        self._data, self._at, self._flexible = data, 0, flexible

    def fields(self, fields: list[Any]) -> list[Any]:
        values = [self._read_field(field) for field in fields]
        for _ in range(self._read_varint() if self._flexible else 0):
            self._read_varint()
            self._read_bytes(self._read_varint())
        return values

    def _read_field(self, field: Any) -> Any:
        if isinstance(field, str) and field in _FIXED:
            return _FIXED[field].unpack(self._read_bytes(_FIXED[field].size))[0]
        count = max(0, self._read_varint() - 1 if self._flexible else self._read_field("h" if field == "s" else "i"))
        if isinstance(field, str):
            return self._read_bytes(count).decode(errors="replace") if field == "s" else self._read_bytes(count)
        return [self.fields(field) if len(field) > 1 else self._read_field(field[0]) for _ in range(count)]

    def _read_bytes(self, count: int) -> bytes:
        self._at += count
        if self._at > len(self._data):
            raise ConnectionError("the server's response is truncated")
        return self._data[self._at - count : self._at]

    def _read_varint(self) -> int:
        number = 0
        for shift in range(0, 35, 7):
            byte = self._read_bytes(1)[0]
            number |= (byte & 127) << shift
            if byte < 128:
                break
        return number
