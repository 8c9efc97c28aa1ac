"""The messages that add, remove and list recordings (spec 0031)."""

from __future__ import annotations

from collections.abc import Iterable

from relay.errors import PeerError
from relay.protocol.v1 import recording_pb2
from relay.protocol.v1.recording_pb2 import RecordingReply, RecordingRequest
from relay_client.common.arguments import checked_kind, checked_period, flag, items
from relay_client.common.flow import Flow
from relay_client.common.times import TimeLike, parse_time_ns
from relay_client.connection.context import ClientContext, unexpected_reply_error, wait_for_reply
from relay_client.events.link import resolve_user
from relay_client.values.recording import Recording

__all__ = ["Names", "Periods", "as_list", "find", "send_addition", "send_removal", "wanted_series"]

Names = str | Iterable[str]
Periods = str | int | Iterable[str | int]


def wanted_series(
    context: ClientContext,
    *,
    kinds: Names,
    bars: Periods,
    since: TimeLike | None,
    standby: bool,
    notify_user: str | None = None,
) -> recording_pb2.Recording:
    """Return the arguments of ``recordings.add`` as a recording without a name."""
    return recording_pb2.Recording(
        kinds=[checked_kind(kind).name for kind in as_list("kinds", kinds)],
        periods=map(checked_period, as_list("bars", bars)),
        since=0 if since is None else parse_time_ns(since, what="since"),
        notify_user=resolve_user(context, notify_user),
        standby=flag("standby", standby),
    )


def as_list(name: str, value: object) -> list[object]:
    """Return the items of an argument that may also be a single one."""
    return [value] if isinstance(value, str | int) else items(name, value)


def send_addition(
    context: ClientContext,
    entry: recording_pb2.Recording,
    timeout_s: float | None,
    *,
    of_asset: recording_pb2.Recording | None = None,
) -> Flow[Recording]:
    """Add a recording, and return it as the manager has stored it."""
    request = RecordingRequest(action=RecordingRequest.ADD, recording=entry, of_asset=of_asset)
    reply = yield from _send(context, request, timeout_s)
    if entry.standby and not reply.states[0].recording.standby:
        raise PeerError(f"{entry.name} is recorded without a standby, which needs a relay of 0.4.0 or later")
    return Recording.of(reply.states[0])


def send_removal(context: ClientContext, name: str, timeout_s: float | None) -> Flow[bool]:
    """Remove the recording of exactly that name; return whether it existed."""
    request = RecordingRequest(action=RecordingRequest.REMOVE, recording=recording_pb2.Recording(name=name))
    reply = yield from _send(context, request, timeout_s)
    return bool(reply.states)


def find(context: ClientContext, *, timeout_s: float | None) -> Flow[list[Recording]]:
    """Return all recordings, reading the list page by page."""
    context.session.check_usable()
    found: list[Recording] = []
    while True:
        reply = yield from _send(context, RecordingRequest(offset=len(found)), timeout_s)
        found += map(Recording.of, reply.states)
        if not (reply.next_offset and reply.states):
            return found


def _send(context: ClientContext, request: RecordingRequest, timeout_s: float | None) -> Flow[RecordingReply]:
    answer = yield from wait_for_reply(context.ask(request, timeout_s), context.session)
    if not isinstance(answer, RecordingReply):
        raise unexpected_reply_error(answer)
    return answer
