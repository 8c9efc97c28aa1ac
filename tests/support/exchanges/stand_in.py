"""Local stand-ins at the border of an exchange: a scripted HTTP server, and the pages that firewalls send."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import dataclass, field

from aiohttp import web

CLOUDFRONT = (
    "<html><head><style>" + "p{margin:0}" * 100 + "</style></head><body><h1>403 ERROR</h1>"
    "The Amazon CloudFront distribution is configured to block access from your country.</body></html>"
)
BLOCKS = {
    "451": (451, '{"code":0,"msg":"Service unavailable from a restricted location"}'),
    "cloudfront": (403, CLOUDFRONT),
    "cloudflare": (403, "error code: 1009"),
}


@dataclass
class StandIn:
    """Its URL, and the paths with their queries that it was asked for."""

    url: str = ""
    asked: list[str] = field(default_factory=list)


@contextlib.asynccontextmanager
async def stand_in(answer: Callable[[web.BaseRequest], object]) -> AsyncIterator[StandIn]:
    """Serve on loopback; ``answer`` returns a response, or a value to send as JSON."""
    server = StandIn()

    async def handle(request: web.BaseRequest) -> web.Response:
        server.asked.append(request.path_qs)
        value = answer(request)
        return value if isinstance(value, web.Response) else web.json_response(value)

    runner = web.ServerRunner(web.Server(handle), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    server.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    try:
        yield server
    finally:
        await runner.cleanup()


def refusing(status: int, text: str = "") -> Callable[[web.BaseRequest], object]:
    return lambda _: web.Response(status=status, text=text)


def in_loop(test: Callable[..., Coroutine[None, None, None]]) -> Callable[..., None]:
    """Run a test in an event loop of its own."""

    @functools.wraps(test)
    def run(*arguments: object, **named: object) -> None:
        asyncio.run(test(*arguments, **named))

    return run
