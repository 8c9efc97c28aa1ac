"""Distinguishes transient storage failures from those that need an operator."""

from __future__ import annotations

from relay.errors import RelayError, RetryableError
from relay.protocol.codes import ErrorCode

__all__ = ["DamagedTableError", "reply_code"]


class DamagedTableError(RetryableError):
    """A table's metadata cannot be read. Other tables are not affected, and it works again once it is restored."""

    default_code = "STORAGE"


def reply_code(error: RelayError) -> str:
    """Return the error code to send to a reader's client. Clients treat STORAGE as final."""
    is_passing = isinstance(error, RetryableError) and not isinstance(error, DamagedTableError)
    return ErrorCode.UNAVAILABLE if is_passing and error.code == ErrorCode.STORAGE else error.code
