"""Distinguishes transient storage failures from those that need an operator."""

from __future__ import annotations

import re

from relay.errors import RelayError, RetryableError
from relay.protocol.codes import ErrorCode

__all__ = [
    "RESTORE_ADVICE",
    "SET_ASIDE_ADVICE",
    "DamagedFileError",
    "DamagedTableError",
    "reply_code",
    "unreadable_file",
    "unreadable_file_in_error",
]

SET_ASIDE_ADVICE = "copy it back from a backup, or run `relay data set-aside` on it, which makes its time missing"
RESTORE_ADVICE = (
    "copy that file back from a backup, or restore the whole backup. Otherwise run `relay data rebuild-catalog`, "
    "which takes the table's newest whole version"
)
_NAMED_FILE = re.compile(r"the data file (.+?) is (?:damaged \(|gone\.)")


class DamagedTableError(RetryableError):
    """A table's metadata cannot be read. Other tables are not affected, and it works again once it is restored."""

    default_code = "STORAGE"


class DamagedFileError(DamagedTableError):
    """A data file cannot be read. Reads that do not need it are not affected."""

    def __init__(self, location: str, problem: str) -> None:
        self.location = location
        self.problem = " ".join(problem.split())[:200]
        super().__init__(f"the data file {location} is damaged ({self.problem}); {SET_ASIDE_ADVICE}")

    def __reduce__(self) -> tuple[type[DamagedFileError], tuple[str, str]]:
        """Support pickling, so that the error can be sent between processes."""
        return type(self), (self.location, self.problem)


def unreadable_file(error: BaseException) -> str | None:
    """Return the location of the data file that an error, or its cause, says is damaged or gone."""
    for one in (error, error.__cause__):
        if isinstance(one, DamagedFileError):
            return one.location
        if isinstance(one, FileNotFoundError) and str(one.filename).endswith(".parquet"):
            return str(one.filename)
    return None


def unreadable_file_in_error(error: RelayError) -> str | None:
    """Like :func:`unreadable_file`, but also finds the location in the error text from a reader process."""
    named = _NAMED_FILE.search(str(error))
    return unreadable_file(error) or (named[1] if named else None)


def reply_code(error: RelayError) -> str:
    """Return the error code to send to a reader's client. Clients treat STORAGE as final."""
    is_passing = isinstance(error, RetryableError) and not isinstance(error, DamagedTableError)
    return ErrorCode.UNAVAILABLE if is_passing and error.code == ErrorCode.STORAGE else error.code
