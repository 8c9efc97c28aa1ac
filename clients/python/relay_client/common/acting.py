"""Lets the web server, whose key has the role ``proxy``, create requests and triggers in its users' names."""

from contextvars import ContextVar

__all__ = ["ACTING_MARK", "ACTING_USER"]

ACTING_MARK: ContextVar[str] = ContextVar("acting_mark", default="")
"""The mark of new ids in this task; empty for that of the client's own key."""
ACTING_USER: ContextVar[str] = ContextVar("acting_user", default="")
