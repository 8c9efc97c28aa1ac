"""A simulated REST request and its answer, as plain values, so that every rule can be tested without a socket."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol, TypeVar

import msgspec

from ingestors.simulation.faults import FaultKind, HttpFault
from ingestors.simulation.records import Candle, SimulatedTrade, VisibilityCutoff

__all__ = [
    "JSON",
    "OFF_GRID_NS",
    "Handler",
    "RefusedCall",
    "RestRequest",
    "RestResponse",
    "RowT",
    "SimulatedRestApi",
    "bent",
    "json_answer",
]

JSON = "application/json"
OFF_GRID_NS = 28_115_000_000
RowT = TypeVar("RowT", Candle, SimulatedTrade)


@dataclass(frozen=True, slots=True)
class RestRequest:
    """One request.

    Attributes:
        path: relative to the exchange's base URL.
        parts: named parts of the path.
        headers: by lower-case name.
        now_ns: the exchange's time.
        wall_ns: the real time, which rate limits use.
    """

    path: str
    now_ns: int
    wall_ns: int
    parameters: Mapping[str, str] = field(default_factory=dict)
    parts: Mapping[str, str] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    faults: Sequence[HttpFault] = ()
    body: bytes = b""

    @property
    def visible(self) -> VisibilityCutoff:
        """The cutoff for the data that this request sees: up to and including the exchange's time, less any lag."""
        lag = self.fault(FaultKind.LAGGING)
        return VisibilityCutoff(self.now_ns + 1 - (lag.delay_ms * 1_000_000 if lag else 0))

    def fault(self, kind: FaultKind) -> HttpFault | None:
        """Return the injected fault of this kind for this request, or None."""
        return next((fault for fault in self.faults if fault.kind == kind), None)

    @property
    def ignores_start(self) -> bool:
        """Whether the endpoint behaves as if no start had been given."""
        return self.fault(FaultKind.IGNORE_START) is not None


@dataclass(frozen=True, slots=True)
class RestResponse:
    """Status, body and headers."""

    status: int
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)
    content_type: str = JSON


class RefusedCall(Exception):  # noqa: N818 - a way out of a handler, not a failure of the program
    """Raised by a handler to refuse the call with an answer."""

    def __init__(self, answer: RestResponse) -> None:
        super().__init__(answer.status)
        self.answer = answer


Handler = Callable[[RestRequest], RestResponse]


class SimulatedRestApi(Protocol):
    """The simulated REST API of one exchange. Its WebSocket side serves the same markets."""

    @property
    def name(self) -> str:
        """The exchange's name, also the first part of its base path."""

    def routes(self) -> Mapping[str, Handler]:
        """Return the handlers by relative path.

        ``{product}`` is a path parameter, and ``POST /path`` sets the method.
        """

    def admit(self, call: RestRequest) -> RestResponse | None:
        """Count the call against the rate limits; return the refusal when they are exceeded."""

    def headers(self) -> Mapping[str, str]:
        """Return headers that every answer carries."""

    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        """Return an error in the exchange's format. Status 0 selects the exchange's usual status."""


def json_answer(value: object, *, status: int = 200, headers: Mapping[str, str] | None = None) -> RestResponse:
    """Return a value as JSON."""
    return RestResponse(status, msgspec.json.encode(value), headers or {})


def bent[RowT: (Candle, SimulatedTrade)](rows: list[RowT], call: RestRequest) -> list[RowT]:
    """Return the rows with the call's row faults applied: emptied, with a gap, off the grid, or repeated."""
    for fault in call.faults:
        if fault.kind == FaultKind.EMPTY:
            return []
        if fault.kind == FaultKind.HOLE:
            rows = _drop_rows_for_fault(rows, fault)
        elif fault.kind == FaultKind.OFF_GRID:
            rows = [_shifted_off_grid(row) for row in rows]
        elif fault.kind == FaultKind.DUPLICATES:
            rows = [copy for n, row in enumerate(rows) for copy in ([row, row] if n % 10 == 0 else [row])]
    return rows


def _drop_rows_for_fault[RowT: (Candle, SimulatedTrade)](rows: list[RowT], fault: HttpFault) -> list[RowT]:
    if fault.start_ns is None or fault.end_ns is None:
        third = max(len(rows) // 3, 1)
        return rows[:third] + rows[2 * third :]
    return [row for row in rows if not fault.start_ns <= _time_ns(row) < fault.end_ns]


def _time_ns(row: Candle | SimulatedTrade) -> int:
    return row.start_ns if isinstance(row, Candle) else row.time_ns


def _shifted_off_grid[RowT: (Candle, SimulatedTrade)](row: RowT) -> RowT:
    return replace(row, start_ns=row.start_ns + OFF_GRID_NS) if isinstance(row, Candle) else row
