"""What publishers and subscribers need from a log, in this process or on the network."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol
from uuid import UUID

from relay_accel._log import BatchBuilder, Records

__all__ = ["Backend", "GroupInfo", "MemberInfo", "PartitionInfo", "TopicInfo", "TopicPartition"]

TopicPartition = tuple[str, int]


class PartitionInfo(NamedTuple):
    """A partition's first offset, the offset after its last record, and its size in bytes."""

    start: int
    end: int
    size: int


class TopicInfo(NamedTuple):
    """A topic at one moment. ``settings`` includes the defaults."""

    name: str
    id: UUID
    settings: dict[str, str]
    partitions: list[PartitionInfo]


class MemberInfo(NamedTuple):
    """A member of a group, with its partitions by topic."""

    id: str
    client_id: str
    host: str
    assignment: dict[str, list[int]]


class GroupInfo(NamedTuple):
    """A consumer group at one moment."""

    name: str
    state: str
    members: list[MemberInfo]
    offsets: dict[TopicPartition, int]


class Backend(Protocol):
    """The thread-safe interface that ``Log`` and ``RemoteLog`` implement."""

    def topic(self, name: str) -> TopicInfo:
        """Describe a topic."""

    def partition_count(self, topic: str) -> int:
        """Return how many partitions a topic has."""

    def topic_id(self, topic: str) -> UUID:
        """Return the id that distinguishes a topic from an earlier one of the same name."""

    def append(self, topic: str, partition: int, batch: BatchBuilder, compression: str) -> tuple[int, int]:
        """Store a batch as durably as the topic demands, and return its first offset and the one after its last."""

    def fetch(
        self, positions: Sequence[tuple[TopicPartition, int]], bytes_max: int, timeout: float
    ) -> tuple[int, Records] | None:
        """Return the index and the records of the first position that has any. May give up before the timeout."""

    def fetch_each(
        self, positions: Sequence[tuple[TopicPartition, int]], bytes_max: int, timeout: float
    ) -> Iterator[tuple[int, Records]]:
        """Like :meth:`fetch`, but yield the records of every position that is in the same response."""

    def find_time(self, topic: str, partition: int, time_ms: int) -> int | None:
        """Return the offset of the first record at or after a time."""

    def poll_group(self, group: str, member: str, topics: Sequence[str]) -> dict[str, list[int]]:
        """Join a group or stay in it, and return the member's partitions.

        The member gives up any partition that is not in the result.
        """

    def leave_group(self, group: str, member: str) -> None:
        """Remove a member from its consumer group, which releases its partitions."""

    def commit(self, group: str, offsets: Mapping[TopicPartition, int | None], *, member: str = "") -> None:
        """Store the offsets from which a consumer group resumes; None deletes an offset."""

    def committed(self, group: str) -> dict[TopicPartition, int]:
        """Return a consumer group's committed offsets."""
