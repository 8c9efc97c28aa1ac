"""The WebSocket endpoint."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Annotated

from fastapi import APIRouter, Query, WebSocket, WebSocketDisconnect

from relay.access.policy import authorize_subscription
from relay.access.table import Caller, Role
from relay.protocol.topics import parse_feed_subscription, split_feed
from relay_client.async_client import AsyncClient
from relay_client.common.flow import run_async
from relay_client.live.options import parse_topics
from relay_client.ticker_lists import expand_topics
from relay_client.web.hub import SubscriptionHub
from relay_client.web.logins import Logins
from relay_client.web.outbox import SendQueue, Update
from relay_client.web.problems import ApiError, attribute_errors_to_parameter
from relay_client.web.rights import require_access

__all__ = ["stream_routes"]

_TOPICS_MAX = 100
_HEARTBEAT_S = 2.0
_FRAME_INTERVAL_S = 0.05
"""The minimum time between WebSocket frames. A frame costs far more than a message, so messages are batched."""
_POLICY_VIOLATION = 1008


def stream_routes(client: AsyncClient, hub: SubscriptionHub, logins: Logins) -> APIRouter:
    router = APIRouter(tags=["markets"])
    feeds_by_user: defaultdict[str, list[set[str]]] = defaultdict(list)

    @router.get("/stream", status_code=101)
    async def stream(topic: Annotated[list[str], Query(max_length=_TOPICS_MAX)]) -> None:
        """A WebSocket of live data. A topic is `TICKER`, `TICKER|ohlc:SECONDS` or `EXCHANGE|ticker24h`.

        A pattern or an asset in place of the ticker stands for its present markets.

        Each frame is a JSON array of messages with `type` and `topic`; an empty array is a heartbeat. A client that
        falls behind gets the newest message of each type, and a `conflated` message with the number dropped.
        """
        _checked_topics(topic)
        raise ApiError(426, "INVALID_REQUEST", "expected a WebSocket request", "Upgrade")

    @router.websocket("/stream")
    async def connect(socket: WebSocket) -> None:
        outbox = SendQueue()
        ready = asyncio.Event()

        def deliver(update: Update) -> None:
            outbox.put(update)
            ready.set()

        def is_admitted() -> bool:
            now = logins.caller(socket)
            return now is not None and (now.user.roles, now.user.tickers) == (caller.user.roles, caller.user.tickers)

        caller = require_access(Role.SUBSCRIBE)
        asked = socket.query_params.getlist("topic")
        if len(asked) <= _TOPICS_MAX:
            with attribute_errors_to_parameter("topic"):
                asked = await run_async(expand_topics(client._context, asked, timeout_s=None))
        topics = _checked_topics(asked)
        with _enforce_user_limits(caller, topics, feeds_by_user[caller.name]), hub.subscribed(topics, deliver):
            await socket.accept()
            sender = asyncio.create_task(_run_send_loop(socket, outbox, ready, is_admitted))
            try:
                while (await socket.receive())["type"] != "websocket.disconnect":
                    pass
            finally:
                sender.cancel()

    return router


@contextmanager
def _enforce_user_limits(caller: Caller, topics: list[str], held: list[set[str]]) -> Iterator[None]:
    """Check a new WebSocket against the user's rights and limits. ``held`` has the feeds of each of their open ones."""
    for topic in topics:
        authorize_subscription(caller, topic.encode())
    feeds = {demand.feed for topic in topics if (demand := parse_feed_subscription(topic.encode()))}
    all_feeds = feeds.union(*held)
    if len(held) >= caller.user.limits.connections:
        raise caller.over_limit_error("connections", "close a tab")
    if len({split_feed(feed)[0] for feed in all_feeds}) > caller.user.limits.live_tickers:
        raise caller.over_limit_error("live_tickers", "follow fewer tickers")
    if len(all_feeds) > caller.user.limits.feeds:
        raise caller.over_limit_error("feeds", "follow fewer topics")
    held.append(feeds)
    try:
        yield
    finally:
        held.remove(feeds)


def _checked_topics(topics: list[str]) -> list[str]:
    if not 1 <= len(topics) <= _TOPICS_MAX:
        raise ApiError(400, "INVALID_TOPIC", f"expected 1 to {_TOPICS_MAX} topics, got {len(topics)}", "topic")
    with attribute_errors_to_parameter("topic"):
        return [str(topic) for topic in parse_topics(topics)]


async def _run_send_loop(
    socket: WebSocket, outbox: SendQueue, ready: asyncio.Event, is_admitted: Callable[[], bool]
) -> None:
    with suppress(WebSocketDisconnect):
        while is_admitted():
            recheck_at = time.monotonic() + _HEARTBEAT_S
            while time.monotonic() < recheck_at:
                ready.clear()
                await socket.send_text(outbox.take())
                await asyncio.sleep(_FRAME_INTERVAL_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(_HEARTBEAT_S):
                        await ready.wait()
        await socket.close(_POLICY_VIOLATION, "the login has ended")
