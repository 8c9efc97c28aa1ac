"""Jobs and requests as JSON text for the store; whole numbers stay whole."""

from __future__ import annotations

import json
from dataclasses import fields
from typing import Any

from google.protobuf.message import DecodeError

from relay.manager.engine.model import (
    Assignment,
    HistoryRequest,
    Job,
    JobKind,
    JobState,
    RealtimeJob,
    RealtimeState,
    StoredTrigger,
    TriggerState,
)
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.protocol.released import RELEASED_TYPES
from relay.protocol.v1 import request_pb2, trigger_pb2

__all__ = [
    "decode_job",
    "decode_realtime",
    "decode_request",
    "decode_trigger",
    "encode_job",
    "encode_realtime",
    "encode_request",
]

# dataclasses.asdict would deep-copy every value while a request waits for its acknowledgement.
_encode = json.JSONEncoder(
    separators=(",", ":"), default=lambda value: {name: getattr(value, name) for name in value.__dataclass_fields__}
).encode
_SINCE_FORMAT_4 = ("trade_number", "trade_ns")
"""Fields that are omitted where unused, so that an older manager in the cluster can still read the job."""
_SINCE_FORMAT_6 = ("data_kind", "released_type")
_LATER_OF_LIVE_JOBS = {"kind": TICK.name, "resume_until_ns": 0, "shadow_attempt": 0}
_NEVER_STORED = ("partial_code", "expected_ns", "is_repair")


def encode_job(job: Job) -> str:
    """Return a job as text."""
    left_out = (*_NEVER_STORED, *_SINCE_FORMAT_4) if job.trade_number < 0 else _NEVER_STORED
    return _encode(_fields_except(job, left_out if job.data_kind else (*left_out, *_SINCE_FORMAT_6)))


def decode_job(text: str) -> Job:
    """Return the job of a text."""
    values: dict[str, Any] = json.loads(text)
    assignment = values["assignment"]
    values |= _decode_kind_fields(values["kind"])
    values |= {
        "state": JobState(values["state"]),
        "fetch": Range(**values["fetch"]),
        "stored": tuple(Range(**r) for r in values["stored"]),
        "logged": tuple(Range(**r) for r in values["logged"]),
        "assignment": Assignment(**assignment) if assignment else None,
    }
    return _type_checked(Job(**values))


def encode_request(request: HistoryRequest) -> str:
    """Return a request as text."""
    if request.kind is JobKind.HISTORICAL:
        return _encode(_fields_except(request, ("kind", *_SINCE_FORMAT_4, *_SINCE_FORMAT_6)))
    return _encode(request if request.data_kind else _fields_except(request, _SINCE_FORMAT_6))


def decode_request(text: str) -> HistoryRequest:
    """Return the request of a text."""
    values: dict[str, Any] = json.loads(text)
    kind = values.get("kind", JobKind.HISTORICAL)
    if str(kind).upper() in RELEASED_TYPES:
        values["released_type"] = request_pb2.SubmitHistoricalRequest.Type.Value(kind.upper())
    return _type_checked(HistoryRequest(**values | _decode_kind_fields(kind)))


def _decode_kind_fields(stored: str) -> dict[str, Any]:
    """Return the fields for a stored job kind. Before format 6, that also named the data kind."""
    if str(stored).upper() not in RELEASED_TYPES:
        return {"kind": JobKind(stored)}
    name, data_kind = RELEASED_TYPES[stored.upper()]
    return {"kind": JobKind[name], "data_kind": data_kind}


def encode_realtime(job: RealtimeJob) -> str:
    """Return a live job as text. Later fields are left out while they have their defaults, for older managers."""
    unset = tuple(name for name, default in _LATER_OF_LIVE_JOBS.items() if getattr(job, name) == default)
    return _encode(_fields_except(job, unset))


def decode_realtime(text: str) -> RealtimeJob:
    """Return the live job of a text."""
    values: dict[str, Any] = json.loads(text)
    assignment = values["assignment"]
    values["state"] = RealtimeState(values["state"])
    values["assignment"] = Assignment(**assignment) if assignment else None
    return _type_checked(RealtimeJob(**values))


def decode_trigger(trigger_id: str, definition: bytes, registered_ns: int, state: str, ended_ns: int) -> StoredTrigger:
    """Return the trigger of a row.

    Raises:
        ValueError: the definition is no request, or that of another trigger.
    """
    try:
        named = trigger_pb2.CEPTriggerRequest.FromString(definition).trigger_id
    except DecodeError as error:
        raise ValueError(f"the definition does not decode: {error}") from error
    if named != trigger_id:
        raise ValueError(f"expected the definition of {trigger_id}, got that of {named[:80]!r}")
    return _type_checked(StoredTrigger(trigger_id, definition, registered_ns, TriggerState(state), ended_ns))


def _fields_except(value: Job | HistoryRequest | RealtimeJob, names: tuple[str, ...]) -> dict[str, Any]:
    return {name: getattr(value, name) for name in value.__dataclass_fields__ if name not in names}


def _type_checked[T](value: T) -> T:
    """Return the value, or raise ValueError if an int, str or bool field holds another type."""
    for field in fields(value):  # type: ignore[arg-type]
        expected = {"int": int, "str": str, "bool": bool}.get(str(field.type))
        found = getattr(value, field.name)
        if expected is not None and type(found) is not expected:
            raise ValueError(f"expected {field.type} in {field.name}, got {found!r}")
    return value
