"""Asks the manager for lost messages, and hands the answers to the feeds; runs in the client's thread."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, Protocol

from google.protobuf.message import Message

from relay.errors import PeerError, RelayError, SettingsError
from relay.protocol.envelope import VERSION
from relay.protocol.tick_batch import BATCH_PREFIX, batch_rows
from relay.protocol.v1 import request_pb2
from relay_client.connection.topic_types import DECODE_ERRORS, PARSERS, topic_type_id
from relay_client.engine.feeds.rules import RepairRequest

__all__ = ["Ask", "RepairRequester", "RepairRequests"]

_IN_FLIGHT_MAX = 16
_FULL_BUFFER_PAUSE_NS = 50_000_000
_TIMEOUT_NS = 5_000_000_000
_TIMEOUT_PER_REQUEST_NS = 250_000_000
_TIMEOUT_MAX_NS = 60_000_000_000
Ask = Callable[[Message], Future[Message]]


class RepairRequester(Protocol):
    """A feed that requests repairs and receives their results."""

    def on_records(self, request: RepairRequest, messages: Sequence[Any], next_from: int, now_ns: int) -> None:
        """Handle the messages that a repair request has returned."""

    def on_failed(self, request: RepairRequest, text: str, now_ns: int, *, is_final: bool) -> None:
        """Handle a repair request that timed out, or that was refused permanently (``is_final``)."""


class RepairRequests:
    """The repair requests in flight. ``on_answered`` is called with the time of each answer."""

    def __init__(self, ask: Ask, count: Callable[[str], None], on_answered: Callable[[int], None]) -> None:
        self._ask = ask
        self._count = count
        self._on_answered = on_answered
        self._in_flight = self._expected_messages = self._asked_ns = 0

    @property
    def timeout_ns(self) -> int:
        """The timeout of a repair request, which grows with the number in flight.

        Requests queue at the manager, and abandoning one wastes its scan of the log.
        """
        return min(_TIMEOUT_MAX_NS, _TIMEOUT_NS + (self._in_flight - 1) * _TIMEOUT_PER_REQUEST_NS)

    def ask(self, requests: Iterable[tuple[RepairRequester, RepairRequest]], *, room: int, now_ns: int) -> None:
        """Send requests while their answers fit into half of the room in the subscription's buffer.

        The log answers faster than a reader takes ticks, so a large repair would push live ticks out of the buffer. If
        the buffer stays full, a request is still sent occasionally, and the buffer's overflow policy applies.
        """
        is_overdue = not self._in_flight and now_ns - self._asked_ns >= _FULL_BUFFER_PAUSE_NS
        if self._in_flight >= _IN_FLIGHT_MAX or not (is_overdue or self._expected_messages < room // 2):
            return
        chosen = []
        for feed, request in requests:
            chosen.append((feed, request))
            self._expected_messages += request.size
            if request.size and self._expected_messages >= room // 2:
                break
        self._in_flight += len(chosen)
        for feed, request in chosen:
            self._asked_ns = now_ns
            self._count("replays.asked")
            self._ask(request.to_wire()).add_done_callback(partial(self._on_reply, feed, request))

    def _on_reply(self, feed: RepairRequester, request: RepairRequest, answer: Future[Message]) -> None:
        self._in_flight -= 1
        self._expected_messages -= request.size
        now_ns = time.monotonic_ns()
        self._on_answered(now_ns)
        try:
            response = answer.result()
            if not isinstance(response, request_pb2.ReplayResponse):
                raise PeerError(f"expected a ReplayResponse, got a {type(response).__name__}")
            if response.status == request_pb2.ReplayResponse.INVALID:
                raise PeerError(response.error_message, code=response.error_code)
            is_more = response.status == request_pb2.ReplayResponse.PARTIAL
            if is_more and request.by == "time" and 0 < response.next_from <= request.cursor:
                raise PeerError(
                    f"expected the next page of a replay to begin after {request.cursor}, got {response.next_from}"
                )
        except RelayError as error:
            feed.on_failed(request, str(error), now_ns, is_final=isinstance(error, PeerError | SettingsError))
            return
        self._count("replays.answered")
        feed.on_records(request, self._decode_records(request, response), response.next_from if is_more else 0, now_ns)

    def _decode_records(self, request: RepairRequest, response: request_pb2.ReplayResponse) -> list[Any]:
        type_id = topic_type_id(request.topic.encode())
        found = list[Any]()
        takes_batches = request.to_wire().takes_batches
        for record in response.records:
            if takes_batches and record.startswith(BATCH_PREFIX):
                try:
                    batch_rows(record)
                    found.append(record)
                except PeerError:
                    self._count("rejected.undecodable")
                continue
            if len(record) < 2 or record[0] != VERSION or record[1] != type_id:
                self._count("rejected.wrong_type")
                continue
            try:
                found.append(PARSERS[type_id](record[2:]))
            except DECODE_ERRORS:
                self._count("rejected.undecodable")
        return found
