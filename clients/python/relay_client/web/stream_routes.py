"""The WebSocket endpoint."""

import asyncio
import time
from contextlib import suppress
from typing import Annotated

from fastapi import APIRouter, Query, WebSocket, WebSocketDisconnect

from relay_client.live.options import topics_of
from relay_client.web.hub import Hub
from relay_client.web.logins import Logins
from relay_client.web.outbox import Outbox, Update
from relay_client.web.problems import ApiError, parameter

__all__ = ["stream_routes"]

_TOPICS_MAX = 100
_HEARTBEAT_S = 2.0
_FRAME_INTERVAL_S = 0.05
"""A frame costs far more than a message, so a busy topic is sent in batches."""
_POLICY_VIOLATION = 1008


def stream_routes(hub: Hub, logins: Logins) -> APIRouter:
    router = APIRouter(tags=["markets"])

    @router.get("/stream", status_code=101)
    async def stream(topic: Annotated[list[str], Query(max_length=_TOPICS_MAX)]) -> None:
        """A WebSocket of live data. A topic is `TICKER`, `TICKER|ohlc:SECONDS` or `EXCHANGE|ticker24h`.

        Each frame is a JSON array of messages with `type` and `topic`; an empty array is a heartbeat. A client that
        falls behind gets the newest message of each type, and a `conflated` message with the number dropped.
        """
        _checked(topic)
        raise ApiError(426, "INVALID_REQUEST", "expected a WebSocket request", "Upgrade")

    @router.websocket("/stream")
    async def connect(socket: WebSocket) -> None:
        outbox, ready = Outbox(), asyncio.Event()

        def deliver(update: Update) -> None:
            outbox.put(update)
            ready.set()

        with hub.subscribed(_checked(socket.query_params.getlist("topic")), deliver):
            await socket.accept()
            sender = asyncio.create_task(_send(socket, outbox, ready, logins))
            try:
                while (await socket.receive())["type"] != "websocket.disconnect":
                    pass
            finally:
                sender.cancel()

    return router


def _checked(topics: list[str]) -> list[str]:
    if not 1 <= len(topics) <= _TOPICS_MAX:
        raise ApiError(400, "INVALID_TOPIC", f"expected 1 to {_TOPICS_MAX} topics, got {len(topics)}", "topic")
    with parameter("topic"):
        return [str(topic) for topic in topics_of(topics)]


async def _send(socket: WebSocket, outbox: Outbox, ready: asyncio.Event, logins: Logins) -> None:
    with suppress(WebSocketDisconnect):
        while logins.admits(socket):
            recheck_at = time.monotonic() + _HEARTBEAT_S
            while time.monotonic() < recheck_at:
                ready.clear()
                await socket.send_text(outbox.take())
                await asyncio.sleep(_FRAME_INTERVAL_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(_HEARTBEAT_S):
                        await ready.wait()
        await socket.close(_POLICY_VIOLATION, "the login has ended")
