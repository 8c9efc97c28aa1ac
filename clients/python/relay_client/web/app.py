"""Assembles the application: page, API, login and guard."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from importlib.metadata import version
from pathlib import Path
from typing import Annotated, Any

import httpx
from fastapi import APIRouter, Body, Depends, FastAPI, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import FileResponse
from fastapi.security import HTTPBearer
from fastapi.staticfiles import StaticFiles
from starlette.exceptions import HTTPException

from relay.errors import RelayError
from relay_client.async_client import AsyncClient
from relay_client.web.guard import Guard
from relay_client.web.hub import Hub
from relay_client.web.logins import COOKIE, SESSION_SECONDS, Logins
from relay_client.web.market_routes import market_routes
from relay_client.web.problems import ApiError, Problem, api_error
from relay_client.web.settings import WebSettings
from relay_client.web.stream_routes import stream_routes
from relay_client.web.system import SystemReport, read_system
from relay_client.web.trigger_routes import trigger_routes

__all__ = ["create_app"]

_STATIC = Path(__file__).with_name("static")


def create_app(client: AsyncClient, settings: WebSettings) -> FastAPI:
    """Return the application; it closes the client when it shuts down."""
    # Status pages are internal, so the environment's proxy does not apply.
    logins, http = Logins(settings.tokens_file), httpx.AsyncClient(trust_env=False)

    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with client, http:
            yield

    async def on_error(_: Request, error: Exception) -> Response:
        return api_error(error).response()

    async def system() -> SystemReport:
        """Health of the processes, age of data, slots and consumer lag."""
        return await read_system(http, settings.status_urls)

    app = FastAPI(
        title="Market Relay",
        version=version("market-relay-client"),
        description="Prices and amounts are exact decimal strings. Times are ISO 8601 in UTC.",
        openapi_url="/api/openapi.json",
        # Both viewers load their code from a CDN.
        docs_url=None,
        redoc_url=None,
        lifespan=lifespan,
        responses={"default": {"model": Problem, "description": "Error"}},
        generate_unique_id_function=lambda route: route.name,
        exception_handlers=dict.fromkeys((ApiError, RelayError, RequestValidationError, HTTPException), on_error),
    )
    # The guard checks the token; this only declares it in the OpenAPI document.
    api = APIRouter(dependencies=[Depends(HTTPBearer(auto_error=False))] if settings.tokens_file else [])
    api.include_router(market_routes(client, settings))
    api.include_router(trigger_routes(client))
    api.add_api_route("/system", system, tags=["system"])
    for router in (api, stream_routes(Hub(client, settings.topics_max), logins), _session_routes(logins, settings)):
        app.include_router(router, prefix="/api")
    app.add_route("/health", lambda _: Response('{"ready": true}', media_type="application/json"))
    for view in ("/", "/markets", "/triggers", "/system"):
        app.add_route(view, lambda _: FileResponse(_STATIC / "index.html"))
    app.mount("/static", StaticFiles(directory=_STATIC))
    app.add_middleware(Guard, settings=settings, logins=logins)
    return app


def _session_routes(logins: Logins, settings: WebSettings) -> APIRouter:
    router = APIRouter(include_in_schema=False)

    @router.get("/session")
    async def session(request: Request) -> dict[str, Any]:
        admitted = logins.admits(request)
        exchanges = settings.exchanges if admitted else ()
        return {
            "admitted": admitted,
            "has_login": settings.tokens_file is not None,
            "exchanges": exchanges,
            "label": settings.label,
        }

    @router.post("/session", status_code=204)
    async def log_in(token: Annotated[str, Body(embed=True)], response: Response) -> None:
        if (opened := logins.open(token)) is None:
            raise ApiError(403, "DENIED", "unknown token; ask the operator for one", "token")
        response.set_cookie(COOKIE, opened, SESSION_SECONDS, secure=settings.is_https, httponly=True, samesite="strict")

    @router.delete("/session", status_code=204)
    async def log_out(request: Request, response: Response) -> None:
        logins.close(request.cookies.get(COOKIE, ""))
        response.delete_cookie(COOKIE)

    return router
