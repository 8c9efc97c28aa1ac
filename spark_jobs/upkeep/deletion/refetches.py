"""Whether a standing recording would fetch deleted time again if the deletion's record were dropped."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from typing import Any

from relay.config.forms import split_endpoints
from relay.model.contracts import matches_market
from relay.protocol.envelope import EnvelopeError, decode, encode
from relay.protocol.recordings import recorded_series, series_added_ns, series_since_ns
from relay.protocol.registry import Channel
from relay.protocol.v1.recording_pb2 import Recording, RecordingReply, RecordingRequest, RecordingState
from relay.tables.rows.deleted import Deletion
from relay.transport import Poller, SocketKind, new_context, open_socket, receive, send
from spark_jobs.runtime.settings import JobSettings

__all__ = ["fetch_recording_states", "fetch_recordings", "would_be_refetched"]

_REPLY_TIMEOUT_S = 10


def would_be_refetched(deletion: Deletion, recordings: Iterable[Recording]) -> bool:
    """Return whether any recording covers deleted time, and so would fetch it again without the deletion's record."""
    for recording in recordings:
        if not matches_market(deletion.ticker, recording.name):
            continue
        for kind, period in recorded_series(recording):
            start_ns = series_since_ns(recording, kind, period) or series_added_ns(recording, kind, period)
            is_concerned = deletion.concerns(deletion.ticker, kind, period)
            if is_concerned and any(span.end_ns > start_ns for span in deletion.blocked_ranges(kind, period)):
                return True
    return False


def fetch_recordings(settings: JobSettings) -> list[Recording] | None:
    """Return the recordings of all users; None if no manager answers."""
    states = fetch_recording_states(settings)
    return None if states is None else [state.recording for state in states]


def fetch_recording_states(
    settings: JobSettings, stopping: threading.Event | None = None
) -> list[RecordingState] | None:
    """Like :func:`fetch_recordings`, with the tickers that each stands for."""
    # Ask only an explicitly configured manager, because one at the default address may manage other tables.
    if "manager_request_endpoint" not in settings.model_fields_set:
        return None
    with ExitStack() as opened:
        context = new_context(key=settings.own_key())
        opened.callback(context.term)
        sockets = []
        for endpoint in split_endpoints(settings.manager_request_endpoint):
            sockets.append(open_socket(context, SocketKind.DEALER, connect=[endpoint], server="manager"))
            opened.callback(sockets[-1].close, 0)
        states: list[RecordingState] = []
        offset = 0
        while (page := _request_recordings_page(sockets, offset, stopping or threading.Event())) is not None:
            states += page.states
            offset = page.next_offset
            if not offset:
                return states
    return None


def _request_recordings_page(sockets: Sequence[Any], offset: int, stopping: threading.Event) -> RecordingReply | None:
    """Request one page of recordings from every manager. Return the leader's reply, or None after a timeout."""
    for socket in sockets:
        send(socket, encode(RecordingRequest(action=RecordingRequest.LIST, offset=offset)))
    poller = Poller(sockets)
    deadline = time.monotonic() + _REPLY_TIMEOUT_S
    while time.monotonic() < deadline and not stopping.is_set():
        poller.wait(100)
        for frames in filter(None, map(receive, sockets)):
            with suppress(EnvelopeError):
                reply = decode(frames, Channel.CLIENT_REPLY).message
                if isinstance(reply, RecordingReply):
                    return reply
    return None
