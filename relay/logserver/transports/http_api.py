"""The endpoints of the HTTP API (spec 0024), as blocking functions from a validated request to JSON."""

from __future__ import annotations

import random
from base64 import b64decode, b64encode
from collections import defaultdict
from collections.abc import Callable
from math import isfinite
from typing import Annotated, Any, Literal
from zlib import crc32

from pydantic import BaseModel, Field

from relay_accel._log import BatchBuilder
from relay_accel.log import Message, MessageBatch, RemoteLog, TopicInfo
from relay_accel.log.errors import invalid
from relay_accel.log.headers import encode

__all__ = ["ENDPOINTS", "message_json"]

_FETCH_BYTES = 1 << 20
Encoding = Literal["utf8", "base64"]
Count = Annotated[int, Field(ge=0, lt=1 << 63)]


class _Request(BaseModel, extra="forbid"):
    pass


class _NewTopic(_Request):
    name: str
    partitions: int = 1
    settings: dict[str, str | bool | int] = Field({}, max_length=100)


class _NewMessage(_Request):
    value: str | None
    key: str | None = None
    headers: dict[str, str | bool | int | float | None] = {}
    id: int | None = None
    timestamp_ns: Count | None = None


class _Send(_Request):
    messages: list[_NewMessage] = Field(min_length=1, max_length=10_000, fail_fast=True)
    partition: Count | None = None
    encoding: Encoding = "utf8"


class _Poll(_Request):
    partition: Count = 0
    offset: Count | None = None
    timestamp_ms: Count | None = None
    group: str | None = None
    limit: int = Field(256, ge=1, le=10_000)
    wait: float = Field(0, ge=0, le=5)
    encoding: Encoding = "utf8"


class _Commit(_Request):
    topic: str
    partition: Count = 0
    offset: Count | None


def message_json(message: Message, encoding: Encoding = "utf8") -> dict[str, Any]:
    """Return a message as JSON. One with bytes that are not UTF-8 falls back to base64, and says so."""

    def text(value: object) -> object:
        if isinstance(value, bytes):
            return (value if encoding == "utf8" else b64encode(value)).decode()
        return str(value) if isinstance(value, float) and not isfinite(value) else value

    try:
        return {
            "partition": message.partition,
            "offset": message.offset,
            "timestamp_ns": message.timestamp_ns,
            "key": text(message.key),
            "value": text(message.value),
            "headers": {name: text(value) for name, value in message.headers.items()},
            "encoding": encoding,
        }
    except UnicodeDecodeError:
        return message_json(message, "base64")


def _topic_json(topic: TopicInfo) -> object:
    partitions = [{"start": start, "end": end} for start, end, _ in topic.partitions]
    return {"name": topic.name, "id": str(topic.id), "settings": topic.settings, "partitions": partitions}


def _text_to_bytes(text: str | None, encoding: Encoding) -> bytes | None:
    try:
        return None if text is None else text.encode() if encoding == "utf8" else b64decode(text, validate=True)
    except ValueError as error:
        raise invalid(f"expected keys and values in {encoding}: {error}") from error


def _create_topic(log: RemoteLog, _: str, topic: _NewTopic) -> object:
    log.create_topic(topic.name, partitions=topic.partitions, settings=topic.settings)
    return _topic_json(log.topic(topic.name))


def _append_messages(log: RemoteLog, topic: str, request: _Send) -> object:
    count = log.partition_count(topic)
    batches = defaultdict[int, BatchBuilder](BatchBuilder)
    unkeyed = random.randrange(count)
    for message in request.messages:
        key = _text_to_bytes(message.key, request.encoding)
        value = _text_to_bytes(message.value, request.encoding)
        time_ns = message.timestamp_ns
        chosen = unkeyed if key is None else crc32(key) % count
        batches[chosen if request.partition is None else request.partition].push(
            value, key, time_ns and time_ns // 1_000_000, encode(message.headers, message.id, time_ns), 1 << 30
        )
    stored: list[dict[str, int]] = []
    for index, batch in sorted(batches.items()):
        try:
            first, end = log.append(topic, index, batch, "none")
        except Exception as error:
            if stored:
                error.add_note(f"the messages for partitions below {index} were stored")
            raise
        stored.append({"partition": index, "offset": first, "count": end - first})
    return {"stored": stored}


def _poll_messages(log: RemoteLog, topic: str, request: _Poll) -> object:
    place = (topic, request.partition)
    offset = request.offset
    if sum(given is not None for given in (offset, request.timestamp_ms, request.group)) > 1:
        raise invalid("expected at most one of offset, timestamp_ms and group")
    if offset is None:
        partitions = log.topic(topic).partitions
        # Clamp the index here; the fetch below refuses a partition that does not exist.
        offset, end, _ = partitions[min(request.partition, len(partitions) - 1)]
        if request.group is not None:
            offset = log.committed(request.group).get(place, offset)
        elif request.timestamp_ms is not None:
            offset = end if (at := log.find_time(*place, request.timestamp_ms)) is None else at
    if not (found := log.fetch([(place, offset)], _FETCH_BYTES, request.wait)):
        return {"messages": [], "next_offset": offset}
    batch = MessageBatch(*place, found[1], range(min(request.limit, len(found[1]))))
    return {
        "messages": [message_json(one, request.encoding) for one in batch],
        "next_offset": found[1].offset(len(batch)),
    }


def _committed_offsets(log: RemoteLog, group: str, _: _Request) -> object:
    return [{"topic": t, "partition": p, "offset": offset} for (t, p), offset in sorted(log.committed(group).items())]


def _commit_offset(log: RemoteLog, group: str, request: _Commit) -> None:
    log.commit(group, {(request.topic, request.partition): request.offset})


ENDPOINTS: list[tuple[str, str, type[BaseModel], Callable[[RemoteLog, str, Any], object]]] = [
    ("GET", "/topics", _Request, lambda log, *_: list(map(_topic_json, log.topics()))),
    ("POST", "/topics", _NewTopic, _create_topic),
    ("GET", "/topics/{name}", _Request, lambda log, name, _: _topic_json(log.topic(name))),
    ("DELETE", "/topics/{name}", _Request, lambda log, name, _: log.delete_topic(name)),
    ("POST", "/topics/{name}/messages", _Send, _append_messages),
    ("GET", "/topics/{name}/messages", _Poll, _poll_messages),
    ("GET", "/groups/{name}/offsets", _Request, _committed_offsets),
    ("PUT", "/groups/{name}/offsets", _Commit, _commit_offset),
]
