"""The logged-in user of the request that is being handled."""

from __future__ import annotations

from contextvars import ContextVar

from relay.access.owners import extract_owner_tag
from relay.access.table import Caller, Role
from relay_client.common.arguments import checked_ticker
from relay_client.web.problems import attribute_errors_to_parameter

__all__ = ["CALLER", "is_visible", "require_access"]

CALLER: ContextVar[Caller] = ContextVar("caller")
"""The request's user, set by ``Guard``. It has no default, so a route that was not authenticated fails."""


def require_access(*roles: Role, ticker: str | None = None) -> Caller:
    """Return the user, or raise unless it has all the roles and may use the ticker."""
    caller = CALLER.get()
    for role in roles:
        caller.require(role)
    if ticker is not None and not caller.has_all_tickers:
        with attribute_errors_to_parameter("ticker"):
            caller.require_ticker(checked_ticker(ticker))
    return caller


def is_visible(trigger_id: str) -> bool:
    """Return whether the user owns a trigger, or is an admin."""
    user = CALLER.get().user
    return Role.ADMIN in user.roles or extract_owner_tag(trigger_id) == user.mark
