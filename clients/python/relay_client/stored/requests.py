"""Submits the requests of one call, a few at a time, and reports their progress."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from google.protobuf.message import Message

from relay.access.owners import extract_owner_tag, new_id
from relay.errors import RetryableError
from relay.model.ranges import Range
from relay.observability.progress import is_interactive, progress_bar
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.request_pb2 import HistoryReadyNotification, SubmitHistoricalRequest
from relay_client.common.acting import ACTING_MARK
from relay_client.common.flow import Flow, call, result_of, wait_for_one
from relay_client.connection.context import ClientContext, Deadline
from relay_client.connection.session import PendingResult
from relay_client.stored.outcome import Progress

__all__ = ["PROGRESS_S", "OnProgress", "RequestRun", "new_request"]

OnProgress = Callable[[Progress], object]
PROGRESS_S = 1.0
_PROGRESS_BAR_DELAY_S = 2
_CONCURRENT_REQUESTS_MAX = 2
"""Requests of one call that run at a time: a long history must leave slots to others."""


def new_request(context: ClientContext, ticker: str, span: Range, **fields: Any) -> SubmitHistoricalRequest:
    """Return a request with a new id."""
    client_id = context.session.client_id
    fields = {"request_id": new_id(ACTING_MARK.get() or extract_owner_tag(client_id)), "client_id": client_id} | fields
    return SubmitHistoricalRequest(ticker=ticker, start_time=span.start_ns, end_time=span.end_ns, **fields)


class RequestRun:
    """Runs requests until they have ended.

    Args:
        covered_ns: reads how much of ``wanted_ns`` the tables cover.
        rows, cost: the expected size of the fetch, for :class:`Progress`.
    """

    def __init__(
        self,
        context: ClientContext,
        deadline: Deadline,
        on_progress: OnProgress | None = None,
        *,
        covered_ns: Callable[[], int] | None = None,
        wanted_ns: int = 0,
        rows: int = 0,
        cost: str = "",
    ) -> None:
        self._context = context
        self._deadline = deadline
        self._on_progress = on_progress
        self._quiet_s = 0
        self._covered_ns = covered_ns
        self._wanted_ns = wanted_ns
        self._cost = (rows, cost)

    def run(self, requests: Sequence[SubmitHistoricalRequest]) -> Flow[list[HistoryReadyNotification]]:
        """Return the requests' outcomes, in the same order."""
        if not requests:
            return []
        with progress_bar(f"{requests[0].ticker} {self._cost[1]}".rstrip()) as show:
            is_shown = self._covered_ns is not None and is_interactive() and self._context.settings.progress
            if self._on_progress is None and is_shown:
                self._on_progress = lambda progress: show(progress.covered_ns / max(progress.wanted_ns, 1))
                self._quiet_s = _PROGRESS_BAR_DELAY_S
            return (yield from self._submit_all(requests))

    def _submit_all(self, requests: Sequence[SubmitHistoricalRequest]) -> Flow[list[HistoryReadyNotification]]:
        session = self._context.session
        ask: PendingResult[Message] | None = None
        watches: list[PendingResult[HistoryReadyNotification]] = []
        try:
            for message in requests:
                yield from self._wait_until_fewer_run(watches, _CONCURRENT_REQUESTS_MAX, total=len(requests))
                left_s = self._deadline.remaining_s()
                watches.append(session.watch(message.request_id, submitted=message, timeout_s=left_s))
                ask = session.ask(message, timeout_s=left_s)
                yield from result_of(ask.future)
            yield from self._wait_until_fewer_run(watches, 1, total=len(requests))
            return [watch.future.result() for watch in watches]
        finally:
            session.forget(*([ask] if ask else []), *watches)

    def _wait_until_fewer_run(self, watches: Sequence[PendingResult[Any]], count: int, *, total: int) -> Flow[None]:
        """Wait until fewer than ``count`` requests are running, and report progress meanwhile."""
        while True:
            running = [one.future for one in watches if not one.future.done()]
            _raise_if_cancelled(watches)
            elapsed_s = self._deadline.elapsed_s()
            if self._on_progress is not None and self._covered_ns is not None and elapsed_s >= self._quiet_s:
                covered_ns = yield from call(self._covered_ns)
                done = len(watches) - len(running)
                self._on_progress(Progress(done, total, covered_ns, self._wanted_ns, elapsed_s, *self._cost))
            if len(running) < count:
                return None
            yield from wait_for_one(running, timeout_s=PROGRESS_S if self._on_progress is not None else None)


def _raise_if_cancelled(watches: Sequence[PendingResult[HistoryReadyNotification]]) -> None:
    """End a call of which a request was cancelled, so that it does not go on with its other ranges."""
    for future in (one.future for one in watches):
        if future.done() and future.exception() is None and future.result().error_code == ErrorCode.CANCELLED:
            end = future.result()
            raise RetryableError(f"{end.ticker}: {end.error_message}", code=ErrorCode.CANCELLED)
