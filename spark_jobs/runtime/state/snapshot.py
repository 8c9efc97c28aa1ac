"""The saved state of the bars and triggers jobs: magic, CRC-32 of the rest (u32 LE), MessagePack."""

from __future__ import annotations

import zlib
from typing import Any

import msgspec

from relay.errors import StorageError
from relay.eventlog import CONTROL_TOPIC, HISTORY_TOPIC, TICK_TOPIC, TRIGGER_TOPIC
from relay.eventlog.cursor import LogCursor

__all__ = ["JobSnapshot", "decode_snapshot", "encode_snapshot"]

_MAGIC = b"MRBSNAP2"
_MAGIC_V1 = b"MRBSNAP1"
_OFFSETS_V1 = {
    "tick_offsets": TICK_TOPIC,
    "control_offsets": CONTROL_TOPIC,
    "bar_offsets": HISTORY_TOPIC,
    "trigger_offsets": TRIGGER_TOPIC,
}


class JobSnapshot(msgspec.Struct, frozen=True):
    """All shards of a job at one position in the log.

    Attributes:
        cursors: by topic, without prefix. For the job's output topic, everything before the cursor has been published.
        shards: their encoded states.
        pending: bars that wait for the sink: ticker, period, start, trade offset, gap offset, partition.
    """

    cluster_id: str
    topic_id: str
    cursors: dict[str, LogCursor]
    shards: list[bytes]
    pending: list[tuple[str, int, int, int, int, int]] = msgspec.field(default_factory=list)


def encode_snapshot(snapshot: JobSnapshot) -> bytes:
    """Return a snapshot's file content."""
    body = msgspec.msgpack.encode(snapshot)
    return b"".join((_MAGIC, zlib.crc32(body).to_bytes(4, "little"), body))


def decode_snapshot(data: bytes) -> JobSnapshot:
    """Read a snapshot of format 1 or 2.

    Raises:
        StorageError: it is damaged, or of an unknown format.
    """
    magic = data[:8]
    checksum = data[8:12]
    body = data[12:]
    if magic not in (_MAGIC, _MAGIC_V1):
        raise StorageError(f"expected a snapshot to begin with {_MAGIC!r}, got {magic!r}")
    if zlib.crc32(body).to_bytes(4, "little") != checksum:
        raise StorageError("the snapshot is damaged: its checksum does not match")
    try:
        fields = msgspec.msgpack.decode(body)
        return msgspec.convert(fields if magic == _MAGIC else _upgrade_snapshot_format(fields), JobSnapshot)
    except (msgspec.MsgspecError, LookupError, TypeError, ValueError) as error:
        raise StorageError(f"the snapshot is malformed: {error!r}") from error


def _upgrade_snapshot_format(fields: dict[str, Any]) -> dict[str, Any]:
    """Convert a snapshot of format 1, whose single engine state becomes the only shard."""
    if "book" in fields:
        shard = (fields["book"], fields.get("places", {}), len(fields["tick_offsets"]))
    else:
        shard = (fields["matcher"], fields["bars"], fields["clients"])
    cursors = {topic: (fields[name], 0) for name, topic in _OFFSETS_V1.items() if name in fields}
    return fields | {"cursors": cursors, "shards": [msgspec.msgpack.encode(shard)]}
