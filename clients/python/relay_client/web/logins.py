"""Access tokens from a file, and the browser sessions that they open."""

from __future__ import annotations

import hashlib
import secrets
import time
from collections.abc import Callable
from pathlib import Path

from starlette.requests import HTTPConnection

from relay.errors import SettingsError

__all__ = ["COOKIE", "SESSION_SECONDS", "Logins"]

COOKIE = "relay_session"
SESSION_SECONDS = 12 * 3600
_TOKEN_LENGTH_MIN = 32
_SESSIONS_MAX = 10_000


class Logins:
    """Decides who is logged in. Without a file, everybody is.

    The file is read for every check, so deleting a line ends that token's sessions at once.

    Raises:
        SettingsError: the file cannot be read, holds no token, or holds one that is short enough to guess.
    """

    def __init__(self, file: Path | None, clock: Callable[[], float] = time.monotonic) -> None:
        self._file, self._clock = file, clock
        self._sessions: dict[bytes, tuple[bytes, float]] = {}
        if file is not None and min(map(len, self._lines()), default=0) < _TOKEN_LENGTH_MIN:
            raise SettingsError(
                f"expected {file} to be readable, with one token of at least {_TOKEN_LENGTH_MIN} characters a line; "
                "make one with `openssl rand -hex 32`"
            )

    def open(self, token: str) -> str | None:
        """Return a new session id, or None for a wrong token."""
        if not self._is_valid(_digest(token)):
            return None
        if len(self._sessions) >= _SESSIONS_MAX:
            del self._sessions[next(iter(self._sessions))]
        session = secrets.token_urlsafe(32)
        self._sessions[_digest(session)] = (_digest(token), self._clock() + SESSION_SECONDS)
        return session

    def close(self, session: str) -> None:
        self._sessions.pop(_digest(session), None)

    def admits(self, request: HTTPConnection) -> bool:
        """Return whether a request carries a valid bearer token or session cookie."""
        if self._file is None:
            return True
        scheme, _, bearer = request.headers.get("authorization", "").partition(" ")
        if scheme.lower() == "bearer":
            return self._is_valid(_digest(bearer))
        token, expires = self._sessions.get(_digest(request.cookies.get(COOKIE, "")), (b"", 0.0))
        return self._clock() < expires and self._is_valid(token)

    def _is_valid(self, digest: bytes) -> bool:
        # Comparing digests keeps the comparison's timing from revealing a token.
        return digest in {_digest(line) for line in self._lines() if len(line) >= _TOKEN_LENGTH_MIN}

    def _lines(self) -> list[str]:
        try:
            text = self._file.read_text("utf-8-sig") if self._file else ""
        except (OSError, UnicodeError):
            return []
        return [token for line in text.splitlines() if (token := line.partition("#")[0].strip())]


def _digest(text: str) -> bytes:
    return hashlib.sha256(text.strip().encode(errors="replace")).digest()
