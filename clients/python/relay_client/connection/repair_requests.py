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
from relay_client.connection.topic_types import NONSENSE, PARSERS, type_of
from relay_client.engine.feeds.rules import RepairQuestion

__all__ = ["Ask", "RepairRequester", "RepairRequests"]

_IN_FLIGHT_MAX = 16
_FULL_BUFFER_PAUSE_NS = 50_000_000
_TIMEOUT_NS = 5_000_000_000
_EACH_NS = 250_000_000
_TIMEOUT_MAX_NS = 60_000_000_000
Ask = Callable[[Message], Future[Message]]


class RepairRequester(Protocol):
    """What asks for replays."""

    def on_records(self, question: RepairQuestion, messages: Sequence[Any], next_from: int, now_ns: int) -> None:
        """Take the answer to a replay."""

    def on_failed(self, question: RepairQuestion, text: str, now_ns: int, *, is_final: bool) -> None:
        """A replay was refused for good, or not answered in time."""


class RepairRequests:
    """The requests in flight; ``on_answered`` is called with the time of each answer."""

    def __init__(self, ask: Ask, count: Callable[[str], None], on_answered: Callable[[int], None]) -> None:
        self._ask = ask
        self._count = count
        self._on_answered = on_answered
        self._in_flight = self._awaited = self._asked_ns = 0

    @property
    def timeout_ns(self) -> int:
        """Grows with the requests in flight: they queue at the manager, and giving one up wastes its scan."""
        return min(_TIMEOUT_MAX_NS, _TIMEOUT_NS + (self._in_flight - 1) * _EACH_NS)

    def ask(self, questions: Iterable[tuple[RepairRequester, RepairQuestion]], *, room: int, now_ns: int) -> None:
        """Send requests while their answers fit into half of the room in the subscription's buffer.

        The log answers faster than a reader takes ticks, so a large repair would push live ticks out of the buffer.
        A buffer that stays full still gets an answer now and then, and its policy decides.
        """
        is_overdue = not self._in_flight and now_ns - self._asked_ns >= _FULL_BUFFER_PAUSE_NS
        if self._in_flight >= _IN_FLIGHT_MAX or not (is_overdue or self._awaited < room // 2):
            return
        chosen = []
        for feed, question in questions:
            chosen.append((feed, question))
            self._awaited += question.size
            if question.size and self._awaited >= room // 2:
                break
        self._in_flight += len(chosen)
        for feed, question in chosen:
            self._asked_ns = now_ns
            self._count("replays.asked")
            self._ask(question.to_wire()).add_done_callback(partial(self._take, feed, question))

    def _take(self, feed: RepairRequester, question: RepairQuestion, answer: Future[Message]) -> None:
        self._in_flight -= 1
        self._awaited -= question.size
        now_ns = time.monotonic_ns()
        self._on_answered(now_ns)
        try:
            response = answer.result()
            if not isinstance(response, request_pb2.ReplayResponse):
                raise PeerError(f"expected a ReplayResponse, got a {type(response).__name__}")
            if response.status == request_pb2.ReplayResponse.INVALID:
                raise PeerError(response.error_message, code=response.error_code)
            is_more = response.status == request_pb2.ReplayResponse.PARTIAL
            if is_more and question.by == "time" and 0 < response.next_from <= question.cursor:
                raise PeerError(
                    f"expected the next page of a replay to begin after {question.cursor}, got {response.next_from}"
                )
        except RelayError as error:
            feed.on_failed(question, str(error), now_ns, is_final=isinstance(error, PeerError | SettingsError))
            return
        self._count("replays.answered")
        feed.on_records(question, self._records(question, response), response.next_from if is_more else 0, now_ns)

    def _records(self, question: RepairQuestion, response: request_pb2.ReplayResponse) -> list[Any]:
        type_id = type_of(question.topic.encode())
        found = list[Any]()
        takes_batches = question.to_wire().takes_batches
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
            except NONSENSE:
                self._count("rejected.undecodable")
        return found
