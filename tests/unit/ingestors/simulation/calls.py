"""Calls to shapes without a socket."""

from __future__ import annotations

import json
from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from ingestors.simulation.answers import RefusedCall, RestRequest, RestResponse, SimulatedRestApi
from ingestors.simulation.faults import HttpFault
from relay.model.times import parse_iso_ns

NOW_NS = parse_iso_ns("2026-03-04T12:34:56.789Z")


def ask(
    shape: SimulatedRestApi,
    path: str,
    *,
    parameters: Mapping[str, object] | None = None,
    parts: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
    faults: tuple[HttpFault, ...] = (),
    now_ns: int = NOW_NS,
) -> RestResponse:
    """Return the answer of one handler, refusals included; the path is the route's template."""
    call = RestRequest(
        path=path.format(**(parts or {})),
        now_ns=now_ns,
        wall_ns=now_ns,
        parameters={name: str(value) for name, value in (parameters or {}).items()},
        parts=parts or {},
        headers=headers or {},
        faults=faults,
    )
    try:
        return shape.routes()[path](call)
    except RefusedCall as refused:
        return refused.answer


def value_of(answer: RestResponse) -> Any:
    """Return the answer's JSON with exact numbers."""
    return json.loads(answer.body, parse_float=Decimal)
