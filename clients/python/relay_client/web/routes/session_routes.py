"""Endpoints for logging in and out."""

import asyncio
import time
from functools import lru_cache
from typing import Any

from fastapi import APIRouter, Request, Response
from pydantic import BaseModel

from relay.access.rates import TokenBucket
from relay.access.table import Caller
from relay_client.web.logins import COOKIE, SESSION_SECONDS, Logins, bearer_token
from relay_client.web.problems import ApiError
from relay_client.web.settings import WebSettings

__all__ = ["PasswordCheck", "session_routes"]

_PER_ADDRESS = 120
_PER_USER = 10


class Credentials(BaseModel):
    """Either a token, or a user with a password."""

    token: str = ""
    user: str = ""
    password: str = ""


class Session(BaseModel):
    """A login session. Send its `access_token` as `Authorization: Bearer`."""

    access_token: str
    expires_in: int = SESSION_SECONDS


class PasswordCheck:
    """Checks passwords off the event loop, and limits the attempts of an address each minute."""

    def __init__(self, logins: Logins) -> None:
        self._logins = logins
        self._attempts = lru_cache(10_000)(lambda _who, most: TokenBucket(most, most, seconds=60))

    async def __call__(self, request: Request, user: str, password: str) -> Caller | None:
        address = request.client.host if request.client else ""
        keys = self._logins.keys
        for who, most in ((address, _PER_ADDRESS), (f"{address} {user[:50]}", _PER_USER)):
            if self._attempts(who, most).take(time.monotonic_ns()):
                raise ApiError(429, "OVERLOADED", f"more than {most} login attempts a minute; wait, or use a token")
        return await asyncio.to_thread(keys.table().by_password, user, password) if keys else None


def session_routes(logins: Logins, check_password: PasswordCheck, settings: WebSettings) -> APIRouter:
    router = APIRouter(tags=["users"])

    @router.get("/session", include_in_schema=False)
    async def session(request: Request) -> dict[str, Any]:
        caller = logins.caller(request)
        admitted = caller is not None
        return {
            "admitted": admitted,
            "user": caller.name if caller and logins.keys else "",
            "roles": sorted(caller.user.roles) if caller else (),
            "tickers": caller.user.tickers if caller else (),
            "reads_servers": caller is not None and caller.is_permitted("read_servers"),
            "has_login": logins.is_required,
            "has_users": logins.keys is not None,
            "exchanges": settings.exchanges if admitted else (),
            "label": settings.label,
        }

    @router.post("/login", include_in_schema=logins.keys is not None)
    async def log_in(given: Credentials, request: Request) -> Session:
        """Open a session of one hour. `DELETE /api/session` revokes it."""
        if given.user:
            caller = await check_password(request, given.user, given.password)
            opened = logins.open_password_session(caller) if caller else None
        else:
            opened = logins.open(given.token)
        if opened is None:
            # Log only known names: an unknown one may be a password that was typed into the wrong field.
            is_known = logins.keys is not None and given.user in logins.keys.table().users
            logins.audit("login_failed", request, given.user if is_known else "")
            if given.user:
                raise ApiError(403, "DENIED", "wrong user name or password", "password")
            raise ApiError(403, "DENIED", "unknown token; ask the operator for one", "token")
        logins.audit("login", request, logins.holder(opened))
        return Session(access_token=opened)

    @router.post("/session", status_code=204, include_in_schema=False)
    async def log_in_browser(given: Credentials, request: Request, response: Response) -> None:
        opened = (await log_in(given, request)).access_token
        response.set_cookie(COOKIE, opened, SESSION_SECONDS, secure=settings.is_https, httponly=True, samesite="strict")

    @router.delete("/session", status_code=204, include_in_schema=False)
    async def log_out(request: Request, response: Response) -> None:
        logins.close(bearer_token(request) or request.cookies.get(COOKIE, ""))
        response.delete_cookie(COOKIE)

    return router
