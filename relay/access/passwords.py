"""What is stored in place of a password or a token."""

from __future__ import annotations

import hashlib
import hmac
import secrets

from pydantic import BaseModel, Field

from relay.errors import SettingsError

__all__ = ["ScramVerifier", "token_hash"]

_ITERATIONS = 16_384
"""The highest SCRAM iteration count that Kafka's Java client accepts."""


class ScramVerifier(BaseModel, frozen=True, extra="forbid"):
    """SCRAM-SHA-512 credentials (RFC 5802) in hex; they serve the log server and the web login."""

    salt: str = Field(pattern="^([0-9a-f]{2})+$")
    iterations: int = Field(ge=4_096, le=1_000_000)
    stored_key: str = Field(pattern="^[0-9a-f]{128}$", repr=False)
    server_key: str = Field(pattern="^[0-9a-f]{128}$", repr=False)

    @classmethod
    def of(cls, password: str) -> ScramVerifier:
        """Derive a verifier with a new salt."""
        if not 3 <= len(password) <= 100:
            raise SettingsError(f"expected a password of 3 to 100 characters, got {len(password)}")
        return _derive_scram_verifier(password, secrets.token_hex(16), _ITERATIONS)

    def matches(self, password: str) -> bool:
        """Compare in constant time."""
        return hmac.compare_digest(
            _derive_scram_verifier(password, self.salt, self.iterations).stored_key, self.stored_key
        )


def _derive_scram_verifier(password: str, salt: str, iterations: int) -> ScramVerifier:
    salted = hashlib.pbkdf2_hmac("sha512", password.encode(errors="surrogatepass"), bytes.fromhex(salt), iterations)
    return ScramVerifier(
        salt=salt,
        iterations=iterations,
        stored_key=hashlib.sha512(hmac.digest(salted, b"Client Key", "sha512")).hexdigest(),
        server_key=hmac.digest(salted, b"Server Key", "sha512").hex(),
    )


def token_hash(token: str) -> str:
    """Return the SHA-256 of a token's text. A token has 256 random bits, so it needs no salt."""
    return hashlib.sha256(token.encode(errors="surrogatepass")).hexdigest()
