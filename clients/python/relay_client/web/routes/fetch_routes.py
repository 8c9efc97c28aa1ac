"""Endpoints that list and cancel fetches."""

from typing import Annotated

from fastapi import APIRouter, Query

from relay.access.table import Role
from relay_client.async_client import AsyncClient
from relay_client.common.flow import run_async
from relay_client.fetches import flows
from relay_client.values.fetch import Fetch
from relay_client.web.problems import ApiError, attribute_errors_to_parameter
from relay_client.web.queries import NAMES_HELP, NAMES_MAX, MarketName
from relay_client.web.rights import require_access

__all__ = ["fetch_list_routes"]

_Names = Annotated[
    list[MarketName], Query(min_length=1, max_length=NAMES_MAX, description=f"{NAMES_HELP}. Or a fetch's id")
]


def fetch_list_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter()

    @router.get("/fetches")
    async def list_fetches() -> list[Fetch]:
        """Your running and waiting fetches; for an administrator, and without keys, everyone's."""
        return await run_async(flows.find(client._context, owner_mark=_owner_mark(), timeout_s=None))

    @router.delete("/fetches", status_code=204)
    async def cancel_fetches(name: _Names) -> None:
        """Cancel fetches. What they have stored stays, and a recording goes on without its back-fill."""
        cancelling = flows.cancel(client._context, name, owner_mark=_owner_mark(), timeout_s=None)
        with attribute_errors_to_parameter("name"):
            if not await run_async(cancelling):
                raise ApiError(404, "UNKNOWN_REQUEST", f"no unfinished fetch is named {', '.join(name)}", "name")

    return router


def _owner_mark() -> str:
    """Return the tag of the user whose fetches the request may see; empty for everyone's."""
    caller = require_access(Role.SUBMIT)
    return "" if caller.has_any([Role.ADMIN]) else caller.user.mark
