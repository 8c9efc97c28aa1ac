"""A log that this process owns."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from os import PathLike
from typing import Literal, Self
from uuid import UUID

from relay_accel._log import BatchBuilder, LogHandle, Records, ServerHandle
from relay_accel._native import StorageError
from relay_accel.log.backend import GroupInfo, MemberInfo, PartitionInfo, TopicInfo, TopicPartition
from relay_accel.log.errors import invalid
from relay_accel.log.publisher import flush_publishers
from relay_accel.log.server import Server, ServerOptions, User

__all__ = ["Log", "Settings", "as_text", "check_offsets"]

_LOG = logging.getLogger("relay_accel.log")
Settings = Mapping[str, str | int]


def as_text(settings: Settings | None) -> dict[str, str]:
    """Return topic settings as Kafka writes them."""
    return {
        name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in (settings or {}).items()
    }


def check_offsets(offsets: Mapping[TopicPartition, int | None]) -> None:
    """Refuse negative offsets."""
    for place, offset in offsets.items():
        if offset is not None and offset < 0:
            raise invalid(f"expected an offset of at least 0 for {place}, or None to delete it, got {offset}")


class Log:
    """Opens or creates the log in a folder, and recovers it after a crash. Safe to share between threads.

    Args:
        folder: locked until :meth:`close`. Other processes reach the log through :meth:`serve`.
        topic_defaults: settings for topics without their own, such as ``{"relay.sync": "interval"}``.
        index_cache: which segments' indexes stay in memory.
        cleanup_interval: seconds between applications of the retention settings.

    Raises:
        StorageError: the folder is in use (``LOCK_BUSY``), or ``DAMAGED``; see :func:`repair`.
    """

    def __init__(
        self,
        folder: str | PathLike[str],
        *,
        topic_defaults: Settings | None = None,
        index_cache: Literal["all", "open_segment", "none"] = "open_segment",
        cleanup_interval: float = 60.0,
    ) -> None:
        if not 0 < cleanup_interval < 1e9:
            raise invalid(f"expected a positive cleanup_interval in seconds, got {cleanup_interval}")
        self._handle = LogHandle(folder, as_text(topic_defaults), index_cache, int(cleanup_interval * 1000))
        self._servers: list[Server] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop the servers, store queued messages, sync everything and release the folder."""
        while self._servers:
            self._servers.pop().close()
        try:
            flush_publishers(self)
        finally:
            self._handle.close()

    def serve(self, options: ServerOptions | None = None, *, users: Mapping[str, User] | None = None) -> Server:
        """Serve Kafka's protocol on background threads. With ``users``, clients must log in."""
        options = options or ServerOptions()
        server = Server(ServerHandle(self._handle, options, None if users is None else dict(users)), options)
        self._servers.append(server)
        return server

    def create_topic(
        self, name: str, *, partitions: int = 1, settings: Settings | None = None, exist_ok: bool = False
    ) -> None:
        """Create a topic. A name of the form ``stream.topic`` puts it in a stream."""
        try:
            self._handle.create_topic(name, partitions, as_text(settings))
        except StorageError as error:
            if not (exist_ok and error.code == "ALREADY_EXISTS"):
                raise

    def update_topic(self, name: str, *, partitions: int | None = None, settings: Settings | None = None) -> None:
        """Change the given settings, or raise the number of partitions."""
        if settings:
            self._handle.configure_topic(name, as_text(settings))
        if partitions is not None:
            self._handle.grow_topic(name, partitions)

    def delete_topic(self, name: str) -> None:
        """Delete a topic with its records and committed offsets."""
        self._handle.delete_topic(name)

    def topic(self, name: str) -> TopicInfo:
        """Describe a topic."""
        topic_id, settings, rows = self._handle.topic(name)
        partitions = [PartitionInfo(start, end, sum(size for _, size in segments)) for start, end, segments in rows]
        return TopicInfo(name, UUID(int=topic_id), settings, partitions)

    def topics(self, *, stream: str | None = None) -> list[TopicInfo]:
        """Describe all topics, or those of one stream."""
        found = []
        for name in self._handle.topic_names():
            if stream is None or name.startswith(f"{stream}."):
                with suppress(StorageError):  # The topic was deleted since it was listed.
                    found.append(self.topic(name))
        return found

    def streams(self) -> list[str]:
        """Return the names of the streams. A stream exists while it has topics."""
        return sorted({name.partition(".")[0] for name in self._handle.topic_names() if "." in name})

    def segments(self, topic: str) -> list[list[tuple[int, int]]]:
        """Return, for each partition, the first offset and the size in bytes of each segment."""
        return [segments for _, _, segments in self._handle.topic(topic)[2]]

    def delete_records(self, topic: str, *, partition: int | None = None, before: int | None = None) -> None:
        """Delete the records before an offset (default: all) in a partition (default: all). Offsets are not reset."""
        if before is not None and before < 0:
            raise invalid(f"expected an offset of at least 0, got {before}")
        for index in range(len(self.segments(topic))) if partition is None else [partition]:
            self._handle.delete_records(topic, index, -1 if before is None else before)

    def apply_retention(self) -> None:
        """Delete expired and surplus segments without waiting for the next cleanup."""
        self._handle.clean()

    def sync(self) -> None:
        """Make every stored record survive a power cut, whatever its topic's ``relay.sync``."""
        self._handle.sync()

    def groups(self) -> list[GroupInfo]:
        """Describe the groups that have members or offsets."""
        return [
            GroupInfo(name, state, [MemberInfo(*member) for member in members], self.committed(name))
            for name, state, members in self._handle.groups()
        ]

    def delete_group(self, group: str) -> None:
        """Delete the offsets of a group that has no members."""
        self._handle.delete_group(group)

    def stats(self) -> dict[str, int]:
        """Return the counters since the log was opened."""
        return dict(self._handle.counters())

    def take_events(self) -> list[tuple[str, str]]:
        """Return the name and detail of what happened since the last call, such as ``damage_found``."""
        return self._handle.take_events()

    def partition_count(self, topic: str) -> int:
        """See :meth:`Backend.partition_count`."""
        return len(self.segments(topic))

    def topic_id(self, topic: str) -> UUID:
        """See :meth:`Backend.topic_id`."""
        return UUID(int=self._handle.topic(topic)[0])

    def append(self, topic: str, partition: int, batch: BatchBuilder, compression: str) -> tuple[int, int]:
        """See :meth:`Backend.append`."""
        return self._handle.append(topic, partition, batch, compression)

    def fetch(
        self, positions: Sequence[tuple[TopicPartition, int]], bytes_max: int, timeout: float
    ) -> tuple[int, Records] | None:
        """See :meth:`Backend.fetch`."""
        found = self._handle.fetch(positions, bytes_max, timeout)
        if found and not found[1]:
            (topic, partition), offset = positions[found[0]]
            _LOG.warning(
                "partition %d of %s has no readable records from offset %d to %d; see Log.take_events()",
                partition,
                topic,
                offset,
                found[1].next_offset - 1,
            )
        return found

    def fetch_each(
        self, positions: Sequence[tuple[TopicPartition, int]], bytes_max: int, timeout: float
    ) -> Iterator[tuple[int, Records]]:
        """See :meth:`Backend.fetch_each`."""
        if found := self.fetch(positions, bytes_max, timeout):
            yield found

    def find_time(self, topic: str, partition: int, time_ms: int) -> int | None:
        """See :meth:`Backend.find_time`."""
        return self._handle.find_time(topic, partition, time_ms)

    def poll_group(self, group: str, member: str, topics: Sequence[str]) -> dict[str, list[int]]:
        """See :meth:`Backend.poll_group`."""
        return self._handle.poll_group(group, member, topics)

    def leave_group(self, group: str, member: str) -> None:
        """See :meth:`Backend.leave_group`."""
        self._handle.leave_group(group, member)

    def commit(self, group: str, offsets: Mapping[TopicPartition, int | None], *, member: str = "") -> None:
        """Durably store the offsets from which a consumer group resumes; None deletes an offset."""
        check_offsets(offsets)
        self._handle.commit(group, member, [(*place, offset) for place, offset in offsets.items()])

    def committed(self, group: str) -> dict[TopicPartition, int]:
        """Return a consumer group's committed offsets."""
        # KafkaJS resets a group by committing -1 or -2, which every client reads as no offset.
        return {place: offset for place, offset in self._handle.committed(group) if offset >= 0}
