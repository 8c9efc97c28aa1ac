"""One subscriber's membership of a consumer group."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Any

from relay_accel._native import AccessError, BusyError, StorageError
from relay_accel.log.backend import TopicPartition
from relay_accel.log.remote.assignor import Assignment, assign
from relay_accel.log.remote.connections import Connections
from relay_accel.log.remote.protocol import ASSIGNMENT, Api, check, decode, encode

__all__ = ["Member"]

_SESSION_S, _SOLE_MEMBER_WAIT_S = 30, 5
_SUBSCRIPTION_0, _SUBSCRIPTION_1 = "h[s]", "h[s]y[s[i]]"
_ILLEGAL_GENERATION, _UNKNOWN_MEMBER, _REBALANCING, _ID_REQUIRED = 22, 25, 27, 79


class Member:
    """A consumer group member. It joins on a thread, so that reading continues while it waits for other members."""

    def __init__(self, connections: Connections, group: str, partition_count: Callable[[str], int]) -> None:
        self._call, self._group, self._partition_count = connections.call, group, partition_count
        self._subject, self._id, self._generation = f"group {group}", "", -1
        self._owned: Assignment = {}
        self._counts: dict[str, int] | None = None
        self._joining: Future[tuple[int, Assignment]] | None = None

    def poll(self, topics: Sequence[str]) -> Assignment:
        """Send a heartbeat or advance a rebalance, and return the member's partitions."""
        counts = {topic: self._partition_count(topic) for topic in topics}
        if self._joining is None:
            if self._id and not self._handle_group_error(
                self._call(Api.HEARTBEAT, self._group, self._generation, self._id)[0]
            ):
                return {}
            if counts != self._counts:
                self._start_join(counts)
        if self._joining is not None and self._joining.done():
            joining, self._joining = self._joining, None
            joined_with, self._counts = self._counts, None
            code, assigned = joining.result()
            if self._handle_group_error(code) and not code:
                if all(set(owned) <= set(assigned.get(topic, ())) for topic, owned in self._owned.items()):
                    self._counts = joined_with
                self._owned = assigned
        return {topic: self._owned.get(topic, []) for topic in topics}

    def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit offsets of the member's partitions. Before the first poll, this works only for an empty group."""
        for topic, index in offsets:
            if self._id and index not in self._owned.get(topic, ()):
                check(_ILLEGAL_GENERATION, f"partition {index} of {topic}")
        try:
            self._commit(offsets)
        except BusyError:
            if self._joining is None:
                raise
            wait([self._joining], _SESSION_S)
            self._commit(offsets)

    def leave(self) -> None:
        """Leave the group, which also ends a join that is waiting."""
        if self._id:
            # On failure, the server drops the member at its session timeout.
            with suppress(ConnectionError, AccessError):
                self._call(Api.LEAVE_GROUP, self._group, self._id, persist=False)

    def _commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        rows = [(topic, [(index, offset, "")]) for (topic, index), offset in offsets.items()]
        for topic, partitions in self._call(Api.OFFSET_COMMIT, self._group, self._generation, self._id, rows)[1]:
            for index, code in partitions:
                check(code, f"{self._subject}, partition {index} of {topic}")

    def _handle_group_error(self, code: int) -> bool:
        """Handle a group error code, scheduling a rejoin if needed. Return whether the member keeps its partitions."""
        if code:
            self._counts = None
        if code == _UNKNOWN_MEMBER:
            self._id, self._generation, self._owned = "", -1, {}
        elif code not in (_REBALANCING, _ILLEGAL_GENERATION):
            check(code, self._subject)
        return code != _UNKNOWN_MEMBER

    def _start_join(self, counts: dict[str, int]) -> None:
        owned = [(topic, self._owned[topic]) for topic in counts if self._owned.get(topic)]
        subscription = encode(_SUBSCRIPTION_1, (1, list(counts), b"", owned))
        if not self._id:
            _, code, _, _, _, member_id, _ = self._join(subscription)
            check(0 if code == _ID_REQUIRED else code, self._subject)
            self._id = member_id
        [[(*_, members)]] = self._call(Api.DESCRIBE_GROUPS, [self._group])
        joining: Future[tuple[int, Assignment]] = Future()

        def run() -> None:
            try:
                joining.set_result(self._rebalance(subscription))
            except Exception as error:  # noqa: BLE001 - the next poll raises it
                joining.set_exception(error)

        self._joining, self._counts = joining, counts
        threading.Thread(target=run, name="log-rebalance", daemon=True).start()
        if all(member[0] == self._id for member in members):
            wait([joining], _SOLE_MEMBER_WAIT_S)

    def _join(self, subscription: bytes) -> list[Any]:
        ms, protocols = _SESSION_S * 1000, [("cooperative-sticky", subscription)]
        return self._call(Api.JOIN_GROUP, self._group, ms, ms, self._id, "consumer", protocols, wait=_SESSION_S)

    def _rebalance(self, subscription: bytes) -> tuple[int, Assignment]:
        _, code, generation, _, _, _, members = self._join(subscription)
        if code:
            return code, {}
        self._generation = generation
        code, data = self._call(
            Api.SYNC_GROUP, self._group, generation, self._id, self._assign_partitions(members), wait=_SESSION_S
        )
        return code, dict(decode(ASSIGNMENT, data)[1]) if data else {}

    def _assign_partitions(self, members: list[tuple[str, bytes]]) -> list[tuple[str, bytes]]:
        """Assign the partitions. Only the leader receives the list of members."""
        claims, counts = {}, {}
        for member, data in members:
            version, topics = decode(_SUBSCRIPTION_0, data)
            owned = dict(decode(_SUBSCRIPTION_1, data)[3]) if version else {}
            claims[member] = {topic: owned.get(topic, []) for topic in topics}
        for topic in {topic for claim in claims.values() for topic in claim}:
            with suppress(StorageError):  # Kafka's clients may subscribe to a topic before it exists.
                counts[topic] = self._partition_count(topic)
        return [
            (member, encode(ASSIGNMENT + "y", (0, assigned.items(), b"")))
            for member, assigned in assign(claims, counts).items()
        ]
