"""Translates the platform's access table into the log server's users."""

from __future__ import annotations

from collections.abc import Iterable
from functools import reduce
from operator import or_

from relay.access import table
from relay_accel.log import Permission, Scram, User

__all__ = ["build_log_users"]

# A stream is only a group of topics, so its flags grant the same permissions as topic flags.
_GRANTS = {
    "manage_server": Permission.INSPECT,
    "read_server": Permission.INSPECT,
    "manage_stream": Permission.MANAGE,
    "read_stream": Permission.DESCRIBE,
    "manage_topic": Permission.MANAGE,
    "read_topic": Permission.DESCRIBE,
    "poll_message": Permission.READ,
    "send_message": Permission.WRITE,
}


def build_log_users(access: table.AccessTable) -> dict[str, User]:
    """Return every user with their password, tokens and permissions."""
    return {name: _to_log_user(user) for name, user in access.users.items()}


def _flags_to_permission(flags: Iterable[str]) -> Permission:
    return reduce(or_, (_GRANTS.get(flag.removesuffix("s"), Permission.NONE) for flag in flags), Permission.NONE)


def _to_log_user(user: table.User) -> User:
    scram = None
    if password := user.password:
        salt, stored_key, server_key = map(bytes.fromhex, (password.salt, password.stored_key, password.server_key))
        scram = Scram(salt, password.iterations, stored_key, server_key)
    return User(
        scram=scram,
        tokens={
            bytes.fromhex(token.sha256): int(token.expires.timestamp() * 1000) if token.expires else None
            for token in user.tokens.values()
        },
        everywhere=Permission.ALL if table.Role.ADMIN in user.roles else _flags_to_permission(user.permissions.server),
        streams={name: _flags_to_permission(flags) for name, flags in user.permissions.streams.items()},
        topics={name: _flags_to_permission(flags) for name, flags in user.permissions.topics.items()},
    )
