"""A manager's sockets while it does not lead."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from contextlib import suppress

from relay.manager.engine.model import Route
from relay.manager.publisher import Publisher
from relay.manager.service import ManagerService, ManagerSockets
from relay.protocol.envelope import EnvelopeError, decode, encode
from relay.protocol.registry import Channel
from relay.protocol.replies import unavailable
from relay.protocol.v1 import work_pb2
from relay.transport import send

__all__ = ["Follower"]

_KEPT_MAX = 1024
_RESULT_BYTES_MAX = 16 * 1024


class Follower:
    """Answers requests with UNAVAILABLE, and remembers which peers to notify if this manager is elected."""

    def __init__(self, sockets: ManagerSockets, publisher: Publisher) -> None:
        self._sockets = sockets
        self._publisher = publisher
        self._gateways: deque[Route] = deque(maxlen=_KEPT_MAX)
        self._ingestors: deque[Route] = deque(maxlen=_KEPT_MAX)
        self._results: deque[Sequence[bytes]] = deque(maxlen=_KEPT_MAX)

    def turn(self) -> None:
        """Drain the sockets."""
        self._publisher.read_subscriptions()
        self._sockets.receive(self._sockets.notifications)
        for frames in self._sockets.receive(self._sockets.requests):
            with suppress(EnvelopeError):
                request = decode(frames, Channel.MANAGER_REQUEST)
                if isinstance(request.message, work_pb2.LeaderQuery):
                    self._gateways.append(request.routing)
                    reply = encode(work_pb2.LeaderReply())
                else:
                    reply = unavailable(request.message)
                send(self._sockets.requests, [*request.routing, *reply])
        for frames in self._sockets.receive(self._sockets.work):
            with suppress(EnvelopeError):
                work = decode(frames, Channel.WORK_TO_BROKER)
                if work.routing not in self._ingestors:
                    self._ingestors.append(work.routing)
                if isinstance(work.message, work_pb2.WorkComplete) and len(work.body) <= _RESULT_BYTES_MAX:
                    self._results.append(frames)

    def promote(self, service: ManagerService, *, now_ns: int) -> None:
        """Announce this manager as the new leader.

        First pass on the job results that arrived during the election, so that those fetches are not repeated.
        """
        service.on_work(list(self._results), now_ns=now_ns)
        self._results.clear()
        service.announce(set(self._gateways), self._ingestors, now_ns=now_ns)
