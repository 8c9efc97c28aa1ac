"""Bundles: log records that hold the records of several keys of one partition (proto/spec/0039).

::

    0x05 | count: u8 | key lengths: count x u16 | value lengths: count x u16 | keys | values

A key occurs once in a bundle, so an offset still identifies and orders the records of a key.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from relay.eventlog.port import LogRecord

__all__ = [
    "BUNDLE_BYTES_MAX",
    "BUNDLE_HEAD_BYTES",
    "BUNDLE_PREFIX",
    "MEMBERS_MAX",
    "MEMBER_HEAD_BYTES",
    "BundleLayout",
    "bundle_layout",
    "encode_bundle",
    "unbundle",
    "unbundle_records",
    "value_of_key",
]

BUNDLE_PREFIX = b"\x05"
BUNDLE_BYTES_MAX = 8 * 1024
"""About the size of a full tick batch, so that limits which count records, such as Spark's, still bound memory."""
MEMBERS_MAX = 100
BUNDLE_HEAD_BYTES = 2
MEMBER_HEAD_BYTES = 4


class BundleLayout(NamedTuple):
    """The lengths of a bundle's members, and the bytes at which its keys and its values start."""

    key_lengths: Sequence[int]
    value_lengths: Sequence[int]
    keys_at: int
    values_at: int


def encode_bundle(keys: Sequence[bytes], values: Sequence[bytes]) -> bytes:
    """Return the bundle of records with different keys."""
    head = struct.pack(f"<cB{2 * len(keys)}H", BUNDLE_PREFIX, len(keys), *map(len, keys), *map(len, values))
    return b"".join((head, *keys, *values))


def bundle_layout(value: bytes) -> BundleLayout | None:
    """Return the layout of a bundle; None for a damaged one, and for any other record."""
    if len(value) < BUNDLE_HEAD_BYTES or not value.startswith(BUNDLE_PREFIX):
        return None
    count = value[1]
    keys_at = BUNDLE_HEAD_BYTES + count * MEMBER_HEAD_BYTES
    if not count or len(value) < keys_at:
        return None
    lengths = struct.unpack_from(f"<{2 * count}H", value, BUNDLE_HEAD_BYTES)
    if keys_at + sum(lengths) != len(value):
        return None
    return BundleLayout(lengths[:count], lengths[count:], keys_at, keys_at + sum(lengths[:count]))


def unbundle(key: bytes, value: bytes) -> list[tuple[bytes, bytes]]:
    """Return the keys and values of a bundle's members. A damaged bundle or any other record is returned as it is."""
    layout = bundle_layout(value)
    if layout is None:
        return [(key, value)]
    keys = _cut(value, layout.keys_at, layout.key_lengths)
    values = _cut(value, layout.values_at, layout.value_lengths)
    return list(zip(keys, values, strict=True))


def unbundle_records(records: Iterable[LogRecord]) -> Iterator[LogRecord]:
    """Yield records, with each bundle replaced by its members, which have its position and time."""
    for record in records:
        if not record.value.startswith(BUNDLE_PREFIX):
            yield record
            continue
        for key, value in unbundle(record.key, record.value):
            yield LogRecord(record.position, record.timestamp_ns, key, value)


def value_of_key(wanted: bytes, key: bytes, value: bytes) -> bytes | None:
    """Return what a record holds for the wanted key, as its value or as a member; None if it holds nothing."""
    if key != wanted and not (value.startswith(BUNDLE_PREFIX) and wanted in value):
        return None
    return dict(unbundle(key, value)).get(wanted)


def _cut(value: bytes, first: int, lengths: Sequence[int]) -> list[bytes]:
    return [value[start:end] for start, end in pairwise(accumulate(lengths, initial=first))]
