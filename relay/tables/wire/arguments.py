"""Converts a read's arguments to the fields of a ``ReadRequest`` and back, by the names of its parameters."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from relay.model.ranges import Range
from relay.protocol.v1.read_pb2 import ReadRequest

if TYPE_CHECKING:
    from relay.model.kinds.kind import Kind

__all__ = ["ArgumentCodec", "argument_codec", "kind_of", "request_field_codec"]


class ArgumentCodec(NamedTuple):
    """Converts one argument to fields of a request, by name, and back."""

    encode: Callable[[Any], dict[str, Any]]
    decode: Callable[[ReadRequest], object]


def argument_codec(parameter: str) -> ArgumentCodec:
    """Return a parameter's codec. By default, an argument travels in the field of the same name."""
    return _BY_PARAMETER.get(parameter) or request_field_codec(parameter)


def request_field_codec(name: str) -> ArgumentCodec:
    """Return the codec of an argument that travels unchanged in one field. An unset optional field gives None."""
    is_optional = ReadRequest.DESCRIPTOR.fields_by_name[name].has_presence

    def decode(request: ReadRequest) -> object:
        if is_optional and not request.HasField(name):
            return None
        value = getattr(request, name)
        return value if isinstance(value, str | int) else list(value)

    return ArgumentCodec(lambda value: {name: value}, decode)


def kind_of(request: ReadRequest) -> Kind:
    """Return a request's data kind, by default trades."""
    from relay.model.kinds.registry import TICK, readable_kind

    return readable_kind(request.data_kind or TICK.name)


def _bounds(within: Range) -> dict[str, Any]:
    return {"start": max(0, within.start_ns), "end": max(0, within.start_ns, within.end_ns)}


_INSTANT = ArgumentCodec(lambda time_ns: _bounds(Range(time_ns, time_ns)), lambda request: request.start)
_BY_PARAMETER = {
    "within": ArgumentCodec(_bounds, lambda request: Range(request.start, request.end)),
    "at_ns": _INSTANT,
    "since_ns": _INSTANT,
    "kind": ArgumentCodec(lambda kind: {"data_kind": kind.name}, kind_of),
    "names": request_field_codec("columns"),
    "pattern": request_field_codec("text"),
    "rows": request_field_codec("page_rows"),
    "snapshot_id": request_field_codec("at_snapshot_id"),
}
