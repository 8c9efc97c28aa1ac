"""Passwords and access tokens, and the sessions that they open."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from starlette.requests import HTTPConnection

from relay.access.folder import KeysFolder
from relay.access.passwords import token_hash
from relay.access.table import LOCAL, Caller
from relay.errors import SettingsError
from relay_client.common.extras import import_optional

__all__ = ["COOKIE", "SESSION_SECONDS", "SKEW_SECONDS", "Logins", "bearer_token"]

COOKIE = "relay_session"
SESSION_SECONDS = 3600
SKEW_SECONDS = 5
_TOKEN_LENGTH_MIN = 32
_SESSIONS_PER_USER_MAX = 1_000
_Lookup = Callable[[], Caller | None]


def bearer_token(request: HTTPConnection) -> str | None:
    """Return the token of the ``Authorization`` header."""
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    return token.strip() if scheme.lower() == "bearer" else None


class Logins:
    """Authenticates requests against the keys folder or the tokens file. With neither, everybody is admitted.

    A session is a JWT (HS256) whose id must still be known. Its password or token is looked up for every check, so
    changing or revoking that ends the session.

    Raises:
        SettingsError: the file cannot be read, holds no token, or holds one that is short enough to guess.
    """

    def __init__(
        self, file: Path | None, clock: Callable[[], float] = time.time, *, keys: KeysFolder | None = None
    ) -> None:
        self._file = file
        self._clock = clock
        self.keys = keys
        self.is_required = file is not None or keys is not None
        # Import jwt only if needed, because it loads the cryptography package, which costs memory.
        if self.is_required:
            import_optional("jwt", "web")
        self._secret = secrets.token_bytes(32)
        self._sessions: dict[str, dict[str, _Lookup]] = {}
        if file is not None and min(map(len, self._read_tokens()), default=0) < _TOKEN_LENGTH_MIN:
            raise SettingsError(
                f"expected {file} to be readable, with one token of at least {_TOKEN_LENGTH_MIN} characters a line; "
                "make one with `openssl rand -hex 32`"
            )

    def open(self, token: str) -> str | None:
        """Return a new session, or None for a wrong token."""
        return self._open_session(partial(self._caller_for_token, token.strip()))

    def open_password_session(self, known: Caller) -> str | None:
        """Return a new session of a user whose password has been checked."""

        def lookup() -> Caller | None:
            user = self.keys.table().users.get(known.name) if self.keys else None
            return Caller(known.name, user) if user and user.password == known.user.password else None

        return self._open_session(lookup)

    def close(self, session: str) -> None:
        name, session_id = self._claims(session)
        self._sessions.get(name, {}).pop(session_id, None)

    def holder(self, session: str) -> Caller | None:
        """Return the user of a session that is still valid."""
        name, session_id = self._claims(session)
        lookup = self._sessions.get(name, {}).get(session_id)
        return lookup() if lookup else None

    def caller(self, request: HTTPConnection) -> Caller | None:
        """Return the user of a request's bearer token or session cookie."""
        if not self.is_required:
            return LOCAL
        if (bearer := bearer_token(request)) is not None:
            return self._caller_for_token(bearer) or self.holder(bearer)
        return self.holder(request.cookies.get(COOKIE, ""))

    def audit(self, action: str, request: HTTPConnection, who: object = "", detail: str = "") -> None:
        if self.keys is not None:
            address = request.client.host if request.client else ""
            self.keys.audit.report(action, who=str(who or ""), address=address, port="web", detail=detail)

    def _open_session(self, lookup: _Lookup) -> str | None:
        import jwt

        if (caller := lookup()) is None:
            return None
        sessions = self._sessions.setdefault(caller.name, {})
        session_id = secrets.token_hex(16)
        if len(sessions) >= _SESSIONS_PER_USER_MAX:
            del sessions[next(iter(sessions))]
        sessions[session_id] = lookup
        claims = {"sub": caller.name, "jti": session_id, "exp": int(self._clock()) + SESSION_SECONDS}
        return jwt.encode(claims, jwt.Key.from_secret(self._secret), "HS256")

    def _claims(self, session: str) -> tuple[str, str]:
        import jwt

        try:
            # The expiry is checked below, against the given clock.
            claims = jwt.decode(session, jwt.Key.from_secret(self._secret), ["HS256"], options={"verify_exp": False})
        except jwt.InvalidTokenError, RecursionError:
            return "", ""
        return (claims["sub"], claims["jti"]) if self._clock() < claims["exp"] + SKEW_SECONDS else ("", "")

    def _caller_for_token(self, token: str) -> Caller | None:
        if self.keys is not None:
            return self.keys.table().by_token(token, int(self._clock() * 1e9))
        # Comparing digests keeps the comparison's timing from revealing a token.
        known = {token_hash(line) for line in self._read_tokens() if len(line) >= _TOKEN_LENGTH_MIN}
        return LOCAL if token_hash(token) in known else None

    def _read_tokens(self) -> list[str]:
        try:
            text = self._file.read_text("utf-8-sig") if self._file else ""
        except OSError, UnicodeError:
            return []
        return [token for line in text.splitlines() if (token := line.partition("#")[0].strip())]
