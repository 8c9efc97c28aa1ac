"""Requests, their progress and their outcomes."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from relay.errors import RelayError
from relay.model.ranges import Range, from_wire
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import request_pb2
from relay_client.common.arguments import text
from relay_client.engine.control.answers import error_for

__all__ = ["Outcome", "Progress", "Request", "RequestStatus", "id_of"]


class RequestStatus(StrEnum):
    """The state of a request. All but PENDING are final."""

    OK = "OK"
    NOT_FOUND = "NOT_FOUND"
    ERROR = "ERROR"
    TIMEOUT = "TIMEOUT"
    PARTIAL = "PARTIAL"
    PENDING = "PENDING"


@dataclass(frozen=True, slots=True)
class Request:
    """A submitted request.

    Attributes:
        request_id: identifies it in later calls.
        was_known: it had been submitted before with the same id.
        topic: where its outcome is published.
    """

    request_id: str
    ticker: str
    period_seconds: int
    start_ns: int
    end_ns: int
    limit: int | None
    was_known: bool
    topic: str


@dataclass(frozen=True, slots=True)
class Outcome:
    """The state or result of a request.

    Attributes:
        missing: the parts of its range that were not delivered.
        provisional: what was delivered within the exchange's settling time, and will be fetched again.
        snapshot_id: of the table ``namespace.table``, at which the rows are visible; 0 when there are none.
    """

    request_id: str
    status: RequestStatus
    error_code: str
    error_message: str
    ticker: str
    period_seconds: int
    start_ns: int
    end_ns: int
    row_count: int
    snapshot_id: int
    completed_at_ns: int
    missing: tuple[Range, ...]
    provisional: tuple[Range, ...] = ()

    @classmethod
    def of(cls, message: request_pb2.HistoryReadyNotification) -> Outcome:
        """Return the outcome of a notification."""
        return cls(
            request_id=message.request_id,
            status=RequestStatus(request_pb2.HistoryReadyNotification.Status.Name(message.status)),
            error_code=message.error_code,
            error_message=message.error_message,
            ticker=message.ticker,
            period_seconds=message.period_seconds,
            start_ns=message.start_time,
            end_ns=message.end_time,
            row_count=message.row_count,
            snapshot_id=message.snapshot_id,
            completed_at_ns=message.completed_at,
            missing=tuple(from_wire(message.missing)),
            provisional=tuple(from_wire(message.provisional)),
        )

    @property
    def has_ended(self) -> bool:
        """Whether the status is final."""
        return self.status is not RequestStatus.PENDING

    @property
    def error(self) -> RelayError | None:
        """The exception for ERROR and TIMEOUT; otherwise None."""
        if self.status not in (RequestStatus.ERROR, RequestStatus.TIMEOUT):
            return None
        code = self.error_code or ("TIMEOUT" if self.status is RequestStatus.TIMEOUT else "INTERNAL")
        text = self.error_message or f"the request ended with {self.status}"
        span = f"[{format_ns(self.start_ns)}, {format_ns(self.end_ns)})" if self.start_ns else ""
        return error_for(code, f"{self.ticker} {span} request {self.request_id}: {text}")

    def raise_for_status(self) -> Outcome:
        """Raise this outcome's error if it has one; otherwise return the outcome.

        Raises:
            RelayError: the subclass that belongs to its code.
        """
        if self.error is not None:
            raise self.error
        return self


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a fetch has come. The first one is reported before anything is fetched.

    Attributes:
        requests_done, requests_total: how many of its requests have ended.
        covered_ns, wanted_ns: the time stored so far, and the time requested.
        elapsed_seconds: whole seconds since the call began.
        rows: how many bars or trades are being fetched; for bars, an upper bound.
        cost: a description of the fetch's size for the user. For trades it includes archive files and API requests.
    """

    requests_done: int
    requests_total: int
    covered_ns: int
    wanted_ns: int
    elapsed_seconds: int
    rows: int = 0
    cost: str = ""


def id_of(request: str | Request) -> str:
    """Return the id of a request."""
    found = getattr(request, "request_id", request)
    return text("request", found, code=ErrorCode.INVALID_REQUEST_ID)
