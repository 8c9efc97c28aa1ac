"""Turns the error code of a reply into an exception."""

from relay.errors import AccessError, PeerError, RelayError, RetryableError, StorageError
from relay.protocol.codes import ErrorCode

__all__ = ["error_for"]

_RETRYABLE_CODES = frozenset(
    {
        ErrorCode.UNAVAILABLE,
        ErrorCode.TIMEOUT,
        ErrorCode.OVERLOADED,
        ErrorCode.RATE_LIMITED,
        ErrorCode.BANNED,
        ErrorCode.MAINTENANCE,
        ErrorCode.EXCHANGE_ERROR,
        ErrorCode.BAD_ANSWER,
        ErrorCode.NO_PROGRESS,
        ErrorCode.ATTEMPTS_EXHAUSTED,
        ErrorCode.DEADLINE,
        ErrorCode.CANCELLED,
        ErrorCode.LEASE_LOST,
    }
)


def error_for(code: str, text: str) -> RelayError:
    """Return the exception for a code. Its class tells the caller what to do."""
    if code in _RETRYABLE_CODES:
        return RetryableError(text or "try again", code=code)
    if code == ErrorCode.STORAGE:
        return StorageError(text or "the tables or the job store failed", code=code)
    if code in (ErrorCode.DENIED, ErrorCode.QUOTA):
        return AccessError(text or "not allowed", code=code)
    if code in (ErrorCode.INTERNAL, ""):
        return RelayError(text or "failed without a reason; see the logs of the relay and the manager", code=code)
    return PeerError(text or f"refused: {code}", code=code)
