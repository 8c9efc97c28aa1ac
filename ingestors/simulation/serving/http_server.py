"""The HTTP server of a simulated exchange: an aiohttp application that counts, delays, breaks and answers requests."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from email.utils import formatdate

from aiohttp import web

from ingestors.simulation.answers import Handler, RefusedCall, RestRequest, RestResponse, SimulatedRestApi
from ingestors.simulation.faults import FaultKind, FaultSchedule, HttpFault, RetryAfter
from ingestors.simulation.serving.request_log import RequestLog, SeenRequest
from relay.model.periods import SECOND_NS

__all__ = ["Clock", "SimulatedRestApplication", "html_answer"]

Clock = Callable[[], int]
"""Nanoseconds since the epoch."""

_HTML = b"<html>\n<head><title>%d</title></head>\n<body><center><h1>%d</h1></center></body>\n</html>\n"


def html_answer(status: int, headers: Mapping[str, str]) -> web.Response:
    """Return an HTML error page, as a proxy in front of the exchange would send."""
    return web.Response(status=status, body=_HTML % (status, status), content_type="text/html", headers=headers)


class SimulatedRestApplication:
    """Serves one exchange's simulated REST API.

    Args:
        clock: the exchange's time.
        wall_clock: real time, for limits and for dates in headers.
        requests: records each request.
    """

    def __init__(
        self, shape: SimulatedRestApi, *, clock: Clock, wall_clock: Clock, faults: FaultSchedule, requests: RequestLog
    ) -> None:
        self._shape = shape
        self._clock = clock
        self._wall_clock = wall_clock
        self._faults = faults
        self._requests = requests
        self._base = f"/{shape.name}"

    def application(self) -> web.Application:
        """Return a new application to be mounted at ``/{name}``."""
        application = web.Application()
        for route, handler in self._shape.routes().items():
            method, _, path = route.rpartition(" ")
            application.router.add_route(method or "GET", path, self._wrap_handler(handler))
        application.router.add_route("*", "/{unknown:.*}", self._wrap_handler(lambda _: self._shape.failure(404)))
        return application

    def _wrap_handler(self, handler: Handler) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        async def serve(request: web.Request) -> web.StreamResponse:
            call = replace(self._call(request), body=await request.read())
            slow = call.fault(FaultKind.SLOW)
            if slow is not None:
                await asyncio.sleep(slow.delay_ms / 1_000)
            if call.fault(FaultKind.DISCONNECT) is not None:
                self._log_request(call, 0)
                if request.transport is not None:
                    request.transport.abort()
                return web.Response(status=500)
            answer = self._build_response(call, handler)
            self._log_request(call, answer.status)
            return web.Response(
                status=answer.status,
                body=answer.body,
                headers={**self._shape.headers(), **answer.headers},
                content_type=answer.content_type,
            )

        return serve

    def _call(self, request: web.Request) -> RestRequest:
        path = request.path.removeprefix(self._base)
        return RestRequest(
            path=path,
            now_ns=self._clock(),
            wall_ns=self._wall_clock(),
            parameters=dict(request.query),
            parts=dict(request.match_info),
            headers={name.lower(): value for name, value in request.headers.items()},
            faults=self._faults.take(self._shape.name, path),
        )

    def _build_response(self, call: RestRequest, handler: Handler) -> RestResponse:
        broken = self._fault_response(call)
        if broken is not None:
            return broken
        refusal = self._shape.admit(call)
        if refusal is not None:
            return refusal
        try:
            answer = handler(call)
        except RefusedCall as refused:
            return refused.answer
        if call.fault(FaultKind.TRUNCATED) is not None:
            return replace(answer, body=answer.body[: len(answer.body) // 2])
        return answer

    def _fault_response(self, call: RestRequest) -> RestResponse | None:
        for fault in call.faults:
            if fault.kind == FaultKind.HTML:
                status = fault.status or 503
                return RestResponse(status, _HTML % (status, status), content_type="text/html")
            if fault.kind == FaultKind.ERROR:
                return self._shape.failure(fault.status, code=fault.code, message=fault.message)
            if fault.kind in (FaultKind.THROTTLED, FaultKind.BANNED):
                answer = self._shape.failure(
                    429 if fault.kind == FaultKind.THROTTLED else 418, code=fault.code, message=fault.message
                )
                return replace(answer, headers=self._retry_after(fault))
        return None

    def _retry_after(self, fault: HttpFault) -> dict[str, str]:
        if fault.retry_after == RetryAfter.MISSING:
            return {}
        if fault.retry_after == RetryAfter.SECONDS:
            return {"Retry-After": str(fault.retry_after_seconds)}
        at = self._wall_clock() // SECOND_NS + fault.retry_after_seconds
        return {"Retry-After": formatdate(at, usegmt=True)}

    def _log_request(self, call: RestRequest, status: int) -> None:
        kinds = tuple(fault.kind.value for fault in call.faults)
        self._requests.add(self._base + call.path, SeenRequest(call.parameters, status, kinds))
