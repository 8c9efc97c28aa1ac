"""Connects HTTP and publish/subscribe clients to the Kafka server under their own logins."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from functools import lru_cache, partial

from relay.access.folder import KeysFolder
from relay.access.rates import TokenBucket
from relay_accel import AccelError, AccessError
from relay_accel.log import RemoteLog

__all__ = ["RefusedError", "Upstream", "client_error_code"]

_LOGINS_KEPT = 64
_NAME_MAX = 50
_ATTEMPTS_A_MINUTE = 60


class RefusedError(AccelError):
    """A refusal by a transport itself."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code


def client_error_code(error: Exception) -> str:
    """Return the error code that is reported to the client."""
    return getattr(error, "code", "UNAVAILABLE")


class Upstream:
    """Caches logged-in connections to the Kafka server, which closes those whose password or token is revoked."""

    def __init__(self, port: int, keys: KeysFolder | None) -> None:
        self.port = port
        self._keys = keys
        self._connect = lru_cache(_LOGINS_KEPT)(partial(RemoteLog, f"127.0.0.1:{port}", timeout=10))
        self._attempts = lru_cache(10_000)(lambda _: TokenBucket(_ATTEMPTS_A_MINUTE, _ATTEMPTS_A_MINUTE, seconds=60))

    async def log_in(self, address: str, *, user: str = "", password: str = "", token: str = "") -> RemoteLog:
        """Return a connection to the log with the rights of a token's holder, or of a user with a password."""
        if self._keys is None:
            return await asyncio.to_thread(self._connect)
        if 0 < len(user) <= _NAME_MAX and password:
            # Rate-limit correct passwords too. Otherwise a guesser could still recognize one beyond the limit.
            if self._attempts(address).take(time.monotonic_ns()):
                raise RefusedError("OVERLOADED", f"over {_ATTEMPTS_A_MINUTE} passwords a minute; wait, or use a token")
            with suppress(AccessError):
                return await asyncio.to_thread(self._connect, user=user, password=password)
        elif token.isascii() and (caller := self._keys.table().by_token(token, time.time_ns())):
            return await asyncio.to_thread(self._connect, user=caller.name, token=token)
        self._keys.audit.report("refused", address=address, port="eventlog", detail="login_failed")
        raise RefusedError("LOGIN_FAILED", "expected a valid token, or over HTTP a user name and password")
