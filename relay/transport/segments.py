"""The names of the tick path's shared memory segments, and removal of those that dead processes have left."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import relay_accel

__all__ = [
    "BEACON_PREFIX",
    "BROADCAST_PREFIX",
    "CHANNEL_PREFIX",
    "LOCK_BUSY",
    "LOCK_WAIT_S",
    "RING_RECORD_BYTES_MAX",
    "RING_TERM_BYTES",
    "Places",
    "remove_stale_segments",
    "shared_memory_identity",
]

BEACON_PREFIX = "relay."
CHANNEL_PREFIX = "ticks."
BROADCAST_PREFIX = "fanout."
RING_TERM_BYTES = 1 << 20
RING_RECORD_BYTES_MAX = RING_TERM_BYTES // 8
"""The largest ring record, including its topic. An ingestor sends a larger message through the socket."""
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_TOKEN_DIGITS = 32
LOCK_BUSY = "LOCK_BUSY"
"""The error code when another process has locked the shared-memory folder."""
LOCK_WAIT_S = 1.0
"""The total time that a starting process waits for the shared-memory folder's lock."""
Places = dict[str, Any]


def shared_memory_identity(folder: str) -> str:
    """Return a text that is the same for two processes when they use one folder of one running kernel.

    Equal tokens guarantee nothing. Different tokens prove that memory is not shared: the host, container, user or
    folder differs.

    Args:
        folder: the shared-memory folder; empty for the default.

    Returns:
        Empty if unknown.

    Raises:
        ImportError: the accelerator is not installed.
    """
    import relay_accel

    try:
        place = Path(folder or relay_accel.default_directory()).stat()
        text = f"{_BOOT_ID.read_text().strip()} {place.st_dev} {place.st_ino}"
    except OSError:
        return ""
    return hashlib.sha256(text.encode()).hexdigest()[:_TOKEN_DIGITS]


def remove_stale_segments(place: Places) -> None:
    """Remove the segments that dead gateways and ingestors have left.

    A segment that cannot be removed is left for the next start. The folder's lock is waited for only once.

    Raises:
        relay_accel.AccelError: the folder cannot be read.
    """
    import relay_accel

    wait_s = LOCK_WAIT_S
    for name in relay_accel.segment_names(**place):
        try:
            found = _open_segment(name, place)
            if found is not None and found.is_stale:
                found.unlink(timeout=wait_s)
        except relay_accel.AccelError as error:
            wait_s = 0.0 if error.code == LOCK_BUSY else wait_s


def _open_segment(
    name: str, place: Places
) -> relay_accel.Counters | relay_accel.Channel | relay_accel.Broadcast | None:
    import relay_accel

    if name.startswith(BEACON_PREFIX):
        return relay_accel.Counters.open(name, **place)
    if name.startswith(CHANNEL_PREFIX):
        return relay_accel.Channel.open(name, pre_fault=False, **place)
    if name.startswith(BROADCAST_PREFIX):
        return relay_accel.Broadcast.open(name, pre_fault=False, **place)
    return None
