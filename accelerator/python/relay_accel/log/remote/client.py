"""A log that a server owns."""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from os import PathLike
from typing import Any, Self
from uuid import UUID

from relay_accel._log import BatchBuilder, Records
from relay_accel._native import StorageError
from relay_accel.log.backend import GroupInfo, MemberInfo, PartitionInfo, TopicInfo, TopicPartition
from relay_accel.log.engine import Settings, as_text, check_offsets
from relay_accel.log.errors import invalid
from relay_accel.log.publisher import flush_publishers
from relay_accel.log.remote.connections import Connections
from relay_accel.log.remote.member import Member
from relay_accel.log.remote.protocol import ASSIGNMENT, Api, check, decode
from relay_accel.log.remote.streams import Address

__all__ = ["RemoteLog"]

_LOG = logging.getLogger("relay_accel.log")
_TIMEOUT_MS = 30_000
_TOPIC_LENGTH_MAX = 249
_EARLIEST, _LATEST, _ALL_ACKS, _CONSUMER, _TOPIC, _BROKER = -2, -1, -1, -1, 2, 4
_UNKNOWN_TOPIC, _DENIED, _EXISTS, _WRONG_PARTITIONS, _UNKNOWN_GROUP = 3, 31, 36, 37, 69


class RemoteLog:
    """A thread-safe client of ``relay eventlog`` or :meth:`Log.serve`, which can be used in place of a :class:`Log`.

    Args:
        url: ``[SCHEME://][USER[:PASSWORD]@]HOST:PORT[?OPTION=VALUE]``. The schemes are ``tcp`` (default), ``tls``,
            ``quic``, ``ws`` and ``wss``. The options are the last four arguments.
        user, password, token: a user, with a password or a personal token.
        ca_file: the certificates to trust instead of the system's.
        timeout: seconds to wait for an answer, and to keep reconnecting; 30 by default.
        reconnect_interval: seconds between attempts; 0.2 by default.

    Raises:
        ConnectionError: the server cannot be reached. Methods raise it after ``timeout``, and may be called again.
        AccessError: ``LOGIN_FAILED``. Methods also raise ``ACCESS_DENIED``.
    """

    def __init__(
        self,
        url: str = "127.0.0.1:9092",
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | None = None,
        ca_file: str | PathLike[str] | None = None,
        timeout: float | None = None,
        reconnect_interval: float | None = None,
    ) -> None:
        login = {"user": user, "password": password, "token": token, "ca_file": ca_file}
        address = Address.parse(url, timeout=timeout, reconnect_interval=reconnect_interval, **login)
        self._connections = Connections(address)
        self._call = self._connections.call
        self._members: dict[tuple[str, str], Member] = {}
        # Idle producers: id, epoch and next sequence number. An append takes one out while it runs.
        self._producers: dict[TopicPartition, list[tuple[int, int, int]]] = {}
        self._lock = threading.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Store queued messages, leave the groups and disconnect."""
        if self._connections.is_inherited:
            return
        try:
            flush_publishers(self)
            for group, member in list(self._members):
                self.leave_group(group, member)
        finally:
            self._connections.close()

    def create_topic(
        self, name: str, *, partitions: int = 1, settings: Settings | None = None, exist_ok: bool = False
    ) -> None:
        """See :meth:`Log.create_topic`."""
        if partitions < 1:
            raise invalid(f"expected at least 1 partition, got {partitions}")
        topic = (name, partitions, 1, (), as_text(settings).items())
        request = (Api.CREATE_TOPICS, [topic], _TIMEOUT_MS, False)
        code, text = self._admin_request(request, _EXISTS, lambda: self._partitions_or_zero(name) == partitions)
        check(0 if exist_ok and code == _EXISTS else code, f"topic {name}", text)

    def update_topic(self, name: str, *, partitions: int | None = None, settings: Settings | None = None) -> None:
        """See :meth:`Log.update_topic`."""
        if settings:
            changes = [(setting, 0, value) for setting, value in as_text(settings).items()]
            _, [(code, text, _, _)] = self._call(Api.ALTER_CONFIGS, [(_TOPIC, name, changes)], False)
            check(code, f"topic {name}", text)
        if partitions is not None:
            request = (Api.CREATE_PARTITIONS, [(name, partitions, None)], _TIMEOUT_MS, False)
            code, text = self._admin_request(
                request, _WRONG_PARTITIONS, lambda: self._partitions_or_zero(name) == partitions
            )
            check(code, f"topic {name}", text)

    def delete_topic(self, name: str) -> None:
        """See :meth:`Log.delete_topic`."""
        code, _ = self._admin_request(
            (Api.DELETE_TOPICS, [name], _TIMEOUT_MS), _UNKNOWN_TOPIC, lambda: not self._partitions_or_zero(name)
        )
        check(code, f"topic {name}")

    def delete_records(self, topic: str, *, partition: int | None = None, before: int | None = None) -> None:
        """See :meth:`Log.delete_records`."""
        if before is not None and before < 0:
            raise invalid(f"expected an offset of at least 0, got {before}")
        indexes = range(self.partition_count(topic)) if partition is None else [partition]
        rows = [(index, _LATEST if before is None else before) for index in indexes]
        _, [(_, answers)] = self._call(Api.DELETE_RECORDS, [(topic, rows)], _TIMEOUT_MS)
        for index, _, code in answers:
            check(code, f"partition {index} of {topic}")

    def topic(self, name: str) -> TopicInfo:
        """Describe a topic. The sizes of its partitions are -1; see :meth:`sizes`."""
        topic_id, count = self._topic_id_and_partition_count(name)
        starts, ends = (self._list_offsets(name, range(count), which) for which in (_EARLIEST, _LATEST))
        partitions = [PartitionInfo(start, end, -1) for start, end in zip(starts, ends, strict=True)]
        return TopicInfo(name, topic_id, self._describe_configs(_TOPIC, name, f"topic {name}"), partitions)

    def topics(self, *, stream: str | None = None) -> list[TopicInfo]:
        """Describe the topics that the user may see, or those of one stream."""
        found = []
        for name in self._list_topic_names():
            if stream is None or name.startswith(f"{stream}."):
                with suppress(StorageError):  # The topic was deleted since it was listed.
                    found.append(self.topic(name))
        return found

    def streams(self) -> list[str]:
        """See :meth:`Log.streams`."""
        return sorted({name.partition(".")[0] for name in self._list_topic_names() if "." in name})

    def groups(self) -> list[GroupInfo]:
        """Describe the groups that the user may see."""
        names, found = sorted(name for name, _ in self._call(Api.LIST_GROUPS)[1]), []
        for code, name, state, kind, _, rows in self._call(Api.DESCRIBE_GROUPS, names)[0]:
            check(code, f"group {name}")
            members = [
                MemberInfo(
                    member, client, host, dict(decode(ASSIGNMENT, data)[1] if data and kind == "consumer" else ())
                )
                for member, client, host, _, data in rows
            ]
            found.append(GroupInfo(name, state, members, self.committed(name)))
        return found

    def delete_group(self, group: str) -> None:
        """See :meth:`Log.delete_group`."""
        code, _ = self._admin_request((Api.DELETE_GROUPS, [group]), _UNKNOWN_GROUP, lambda: not self.committed(group))
        check(code, f"group {group}")

    def sizes(self) -> dict[TopicPartition, int]:
        """Return the bytes of each partition. Like :meth:`stats` and :meth:`clients`, it needs ``INSPECT``."""
        _, folders = self._call(Api.DESCRIBE_LOG_DIRS, None)
        check(0 if folders else _DENIED, "the server")
        return {(topic, index): size for *_, topics in folders for topic, rows in topics for index, size, *_ in rows}

    def stats(self) -> dict[str, int]:
        """See :meth:`Log.stats`."""
        return {name: int(value) for name, value in self._fetch_server_report("relay.stats").items()}

    def clients(self) -> dict[str, str]:
        """Return the address of each connected client, and the server's address that it is connected to."""
        return self._fetch_server_report("relay.clients")

    def partition_count(self, topic: str) -> int:
        """See :meth:`Backend.partition_count`."""
        return self._topic_id_and_partition_count(topic)[1]

    def topic_id(self, topic: str) -> UUID:
        """See :meth:`Backend.topic_id`."""
        return self._topic_id_and_partition_count(topic)[0]

    def append(self, topic: str, partition: int, batch: BatchBuilder, compression: str) -> tuple[int, int]:
        """See :meth:`Backend.append`. The server recognises a batch that is repeated after a reconnect."""
        subject = f"partition {partition} of {topic}"
        with self._lock:
            idle = self._producers.get((topic, partition))
            producer = idle.pop() if idle else None
        if producer is None:
            _, code, producer_id, epoch = self._call(Api.INIT_PRODUCER_ID, None, _TIMEOUT_MS)
            check(code, subject)
            producer = (producer_id, epoch, 0)
        rows = [(topic, [(partition, batch.build(compression, producer))])]
        [[(_, [(_, code, first, *_, text)])]] = self._call(Api.PRODUCE, None, _ALL_ACKS, _TIMEOUT_MS, rows)
        # After a failure the producer is not reused: the server could drop its next batch, which would have the same
        # sequence number, as a duplicate.
        check(code, subject, text)
        with self._lock:
            advanced = (*producer[:2], (producer[2] + len(batch)) % (1 << 31))
            self._producers.setdefault((topic, partition), []).append(advanced)
        return first, first + len(batch)

    def fetch(
        self, positions: Sequence[tuple[TopicPartition, int]], bytes_max: int, timeout: float
    ) -> tuple[int, Records] | None:
        """See :meth:`Backend.fetch`."""
        return next(self.fetch_each(positions, bytes_max, timeout), None)

    def fetch_each(
        self, positions: Sequence[tuple[TopicPartition, int]], bytes_max: int, timeout: float
    ) -> Iterator[tuple[int, Records]]:
        """See :meth:`Backend.fetch_each`. A partition's records are decompressed only when they are yielded."""
        if not positions:
            time.sleep(timeout)
            return
        rows = [(topic, [(index, offset, bytes_max)]) for (topic, index), offset in positions]
        _, topics = self._call(Api.FETCH, _CONSUMER, math.ceil(timeout * 1000), 1, bytes_max, 0, rows, wait=timeout)
        answers = {(topic, index): (code, data) for topic, parts in topics for index, code, *_, data in parts}
        for number, ((topic, index), offset) in enumerate(positions):
            code, data = answers[topic, index]
            check(code, subject := f"partition {index} of {topic} at offset {offset}")
            if data:
                if not (records := Records(data, offset)):
                    _LOG.warning("%s has no readable records before offset %d", subject, records.next_offset)
                yield number, records

    def find_time(self, topic: str, partition: int, time_ms: int) -> int | None:
        """See :meth:`Backend.find_time`."""
        [offset] = self._list_offsets(topic, [partition], time_ms)
        return None if offset < 0 else offset

    def poll_group(self, group: str, member: str, topics: Sequence[str]) -> dict[str, list[int]]:
        """See :meth:`Backend.poll_group`."""
        joined = self._member(group, member)
        assigned = joined.poll(topics)
        self._members[group, member] = joined
        return assigned

    def leave_group(self, group: str, member: str) -> None:
        """See :meth:`Backend.leave_group`."""
        if joined := self._members.pop((group, member), None):
            joined.leave()

    def commit(self, group: str, offsets: Mapping[TopicPartition, int | None], *, member: str = "") -> None:
        """See :meth:`Log.commit`."""
        check_offsets(offsets)
        if stored := {place: offset for place, offset in offsets.items() if offset is not None}:
            self._member(group, member).commit(stored)
        if deleted := [(topic, [index]) for topic, index in offsets.keys() - stored.keys()]:
            overall, _, topics = self._call(Api.OFFSET_DELETE, group, deleted)
            for code in (overall, *(code for _, rows in topics for _, code in rows)):
                check(code, f"group {group}")

    def committed(self, group: str) -> dict[TopicPartition, int]:
        """See :meth:`Log.committed`."""
        topics, code = self._call(Api.OFFSET_FETCH, group, None)
        check(code, f"group {group}")
        return {(topic, index): offset for topic, rows in topics for index, offset, _, _ in rows if offset >= 0}

    def _admin_request(
        self, request: tuple[Any, ...], repeat_code: int, is_done: Callable[[], bool]
    ) -> tuple[int, str]:
        """Send an admin request, and return its error code and text.

        The code is 0 if a retry failed with ``repeat_code`` only because the first attempt had succeeded.
        """
        was_done, repeated = is_done(), threading.Event()
        _, [(_, code, *text)] = self._call(*request, on_repeat=repeated.set)
        is_own = code == repeat_code and repeated.is_set() and not was_done and is_done()
        return 0 if is_own else code, "".join(text)

    def _partitions_or_zero(self, topic: str) -> int:
        """Return a topic's number of partitions, or 0 for any error."""
        if len(topic) > _TOPIC_LENGTH_MAX:
            return 0
        [(*_, partitions, _)] = self._call(Api.METADATA, 0, [(b"", topic)], False, False)[-1]
        return len(partitions)

    def _describe_configs(self, kind: int, name: str, subject: str) -> dict[str, str]:
        _, [(code, text, _, _, settings)] = self._call(Api.DESCRIBE_CONFIGS, [(kind, name, None)], False)
        check(code, subject, text)
        return {setting: value for setting, value, *_ in settings}

    def _fetch_server_report(self, name: str) -> dict[str, str]:
        found = self._describe_configs(_BROKER, name, "the server")
        if "num.partitions" in found:
            raise invalid("the server is too old to report this; upgrade it, or read its /status page")
        return found

    def _member(self, group: str, member: str) -> Member:
        return self._members.get((group, member)) or Member(self._connections, group, self.partition_count)

    def _list_topic_names(self) -> list[str]:
        return sorted(name for _, name, *_ in self._call(Api.METADATA, 0, None, False, False)[-1])

    def _topic_id_and_partition_count(self, name: str) -> tuple[UUID, int]:
        [(code, _, topic_id, _, partitions, _)] = self._call(Api.METADATA, 0, [(b"", name)], False, False)[-1]
        check(code, f"topic {name}")
        return UUID(bytes=topic_id), len(partitions)

    def _list_offsets(self, topic: str, indexes: Iterable[int], time_ms: int) -> list[int]:
        [[(_, rows)]] = self._call(Api.LIST_OFFSETS, _CONSUMER, [(topic, [(index, time_ms) for index in indexes])])
        for index, code, _, _ in rows:
            check(code, f"partition {index} of {topic}")
        return [offset for *_, offset in rows]
