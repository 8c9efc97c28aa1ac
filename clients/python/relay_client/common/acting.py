"""Lets the web server, whose key has the role ``proxy``, create requests and triggers in its users' names."""

from contextvars import ContextVar

__all__ = ["ACTING_MARK", "ACTING_USER"]

ACTING_MARK: ContextVar[str] = ContextVar("acting_mark", default="")
"""Identifies the web user who owns new request and trigger ids. If empty, they belong to the client's own key."""
ACTING_USER: ContextVar[str] = ContextVar("acting_user", default="")
