"""Batches of changes as Raft commands. Class and field names are part of the stored format."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, get_args

from pydantic import ConfigDict, TypeAdapter

from relay.manager.engine.commands import Change

__all__ = ["FIRST", "LAST", "VERSION", "Prune", "check_version", "decode_batch", "encode_batch"]

VERSION = 1
FIRST = 1
LAST = 2
"""FIRST and LAST flag the first and the last Raft command of a batch that is too long for one command."""
_PART_BYTES = 512 * 1024


@dataclass(frozen=True, slots=True)
class Prune:
    """Forget the jobs that ended before a time."""

    ended_before_ns: int


_CONFIG = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64", extra="forbid", arbitrary_types_allowed=True)
_NOT_STORED = {"__all__": {"evidence"}}
"""Fields that only the leader needs of an ended job. They hold messages that have no JSON form."""
# Each change is wrapped in a list, because pydantic takes no configuration for a bare dataclass.
_ADAPTERS: dict[bytes, TypeAdapter[Any]] = {
    kind.__name__.encode(): TypeAdapter(list[kind], config=_CONFIG)  # type: ignore[valid-type]
    for kind in (*get_args(Change), Prune)
}


def encode_batch(changes: Sequence[Change | Prune]) -> list[bytes]:
    """Encode a batch as Raft commands. Each has the format version, the flags and a part of the batch's text."""
    named = ((type(change).__name__.encode(), change) for change in changes)
    text = b"\n".join(name + b" " + _ADAPTERS[name].dump_json([change], exclude=_NOT_STORED) for name, change in named)
    starts = range(0, max(1, len(text)), _PART_BYTES)
    return [
        bytes((VERSION, FIRST * (at == 0) | LAST * (at == starts[-1]))) + text[at : at + _PART_BYTES] for at in starts
    ]


def decode_batch(text: bytes) -> list[Change | Prune]:
    """Decode the concatenated text of a batch's commands, or raise ``ValueError``."""
    changes: list[Change | Prune] = []
    for name, _, body in (line.partition(b" ") for line in text.splitlines()):
        if name not in _ADAPTERS:
            raise ValueError(f"unknown change {name[:40]!r}; upgrade this manager")
        changes += _ADAPTERS[name].validate_json(body)
    return changes


def check_version(version: int) -> None:
    """Refuse a command or snapshot of a newer manager."""
    if version != VERSION:
        raise ValueError(f"expected cluster format {VERSION}, found {version}; upgrade this manager")
