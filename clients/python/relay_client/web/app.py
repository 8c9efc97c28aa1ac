"""Assembles the application: page, API, login and guard."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from importlib.metadata import version
from itertools import count
from pathlib import Path

import httpx
from fastapi import APIRouter, Depends, FastAPI, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.middleware.cors import CORSMiddleware
from fastapi.responses import FileResponse
from fastapi.security import HTTPBearer
from fastapi.staticfiles import StaticFiles
from starlette.exceptions import HTTPException

from relay.access.admin import Admin
from relay.access.folder import KeysFolder
from relay.errors import RelayError
from relay.observability.footprint import release_freed_memory
from relay_client.async_client import AsyncClient
from relay_client.web.guard import Guard
from relay_client.web.hub import SubscriptionHub
from relay_client.web.logins import Logins
from relay_client.web.problems import ApiError, Problem, api_error
from relay_client.web.ranges import Ranges
from relay_client.web.rights import CALLER
from relay_client.web.routes.data_routes import data_routes
from relay_client.web.routes.market_routes import market_routes
from relay_client.web.routes.session_routes import PasswordCheck, session_routes
from relay_client.web.routes.stream_routes import stream_routes
from relay_client.web.routes.system_routes import SystemMonitor, system_routes
from relay_client.web.routes.trigger_routes import trigger_routes
from relay_client.web.routes.user_routes import user_routes
from relay_client.web.settings import WebSettings

__all__ = ["create_app"]

_STATIC = Path(__file__).with_name("static")
_RELEASE_SECONDS = 5


def create_app(client: AsyncClient, settings: WebSettings) -> FastAPI:
    """Return the application; it closes the client when it shuts down."""
    keys = settings.open_keys()
    key = settings.own_key()
    logins = Logins(settings.tokens_file, keys=keys)
    check_password = PasswordCheck(logins)
    # Status pages are internal, so the environment's proxy does not apply.
    http = httpx.AsyncClient(trust_env=False, headers={"Authorization": f"Bearer {key.password}"} if key else {})
    monitor = SystemMonitor(http, settings)

    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with client, http:
            tasks = [asyncio.create_task(monitor.run()), asyncio.create_task(_release_memory())]
            if keys:
                tasks.append(asyncio.create_task(_run_key_maintenance(keys)))
            yield
            for task in tasks:
                task.cancel()

    async def on_error(request: Request, error: Exception) -> Response:
        problem = api_error(error)
        if problem.status in (403, 429):
            logins.audit("refused", request, CALLER.get(None), str(error))
        return problem.response()

    app = FastAPI(
        title="Market Relay",
        version=version("market-relay-client"),
        description="Prices and amounts are exact decimal strings. Times are ISO 8601 in UTC.",
        openapi_url="/api/openapi.json",
        # Swagger UI and ReDoc are disabled, because they load their code from a CDN.
        docs_url=None,
        redoc_url=None,
        lifespan=lifespan,
        responses={"default": {"model": Problem, "description": "Error"}},
        generate_unique_id_function=lambda route: route.name,
        exception_handlers=dict.fromkeys((ApiError, RelayError, RequestValidationError, HTTPException), on_error),
    )
    # The guard checks the token; this only declares it in the OpenAPI document.
    api = APIRouter(dependencies=[Depends(HTTPBearer(auto_error=False))] if logins.is_required else [])
    api.include_router(market_routes(client, settings))
    api.include_router(data_routes(client))
    api.include_router(trigger_routes(client))
    api.include_router(system_routes(monitor))
    if keys is not None:
        api.include_router(user_routes(keys, check_password))
    sessions = session_routes(logins, check_password, settings)
    for router in (api, stream_routes(client, SubscriptionHub(client, settings.topics_max), logins), sessions):
        app.include_router(router, prefix="/api")
    app.add_route("/health", lambda _: Response('{"ready": true}', media_type="application/json"))
    for view in ("/", "/markets", "/assets", "/data", "/triggers", "/system", "/reference"):
        app.add_route(view, lambda _: FileResponse(_STATIC / "index.html"))
    app.mount("/static", StaticFiles(directory=_STATIC))
    app.add_middleware(Ranges, describe_api=app.openapi)
    app.add_middleware(Guard, settings=settings, logins=logins)
    if origins := settings.cors_origins:
        app.add_middleware(CORSMiddleware, allow_origins=origins, allow_methods=["*"], allow_headers=["Authorization"])
    return app


async def _release_memory() -> None:
    while True:
        await asyncio.sleep(_RELEASE_SECONDS)
        await asyncio.to_thread(release_freed_memory)


async def _run_key_maintenance(keys: KeysFolder) -> None:
    """Write the audit log every second, and remove expired tokens every minute."""
    try:
        for second in count():
            await asyncio.to_thread(keys.audit.flush)
            if second % 60 == 0:
                # The folder may be read-only here. An expired token is refused either way.
                with suppress(OSError, RelayError):
                    await asyncio.to_thread(Admin(keys, "web").remove_expired_tokens, time.time_ns())
            await asyncio.sleep(1)
    finally:
        keys.audit.flush(is_final=True)
