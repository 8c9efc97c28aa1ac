"""The names of the sources of stored data: ``feed``, ``api``, ``archive:NAME``, ``file:NAME`` and ``unknown``."""

from __future__ import annotations

import re

from relay.errors import SettingsError
from relay.model.times import format_ns

__all__ = [
    "API",
    "FEED",
    "UNKNOWN",
    "archive_source",
    "check_source",
    "file_of",
    "file_source",
    "is_fetched_source",
    "is_raw_source",
    "raw_name",
]

FEED = "feed"
API = "api"
UNKNOWN = "unknown"
"""The source of rows that a release before 0.4.0 fetched, or imported without recording the file."""
_FILE = "file:"
_FETCHED = re.compile(r"api|archive:[a-z0-9_.-]{1,64}")
_RAW = re.compile(r"file:raw-\d{8}T[\d.]+Z")


def archive_source(name: str) -> str:
    """Return the source of an exchange's public files."""
    return f"archive:{name.lower()}"


def file_source(name: str) -> str:
    """Return the source of an imported file, given its name without the folder."""
    return _FILE + name


def file_of(source: str) -> str:
    """Return the name of the imported file; empty for any other source."""
    return source.removeprefix(_FILE) if source.startswith(_FILE) else ""


def raw_name(start_ns: int) -> str:
    """Return the file name under which the raw messages from a time on are imported."""
    return "raw-" + format_ns(start_ns).replace(":", "").replace("-", "")


def is_raw_source(source: str) -> bool:
    """Return whether a source is this installation's own raw messages."""
    return _RAW.fullmatch(source) is not None


def is_fetched_source(source: str) -> bool:
    """Return whether a text names an API or an archive."""
    return _FETCHED.fullmatch(source) is not None


def check_source(source: str) -> str:
    """Validate a source name that a user has given, and return it.

    Raises:
        SettingsError: it names none.
    """
    if source in (FEED, UNKNOWN) or is_fetched_source(source) or file_of(source):
        return source
    raise SettingsError(
        f"expected the source feed, api, archive:NAME, file:NAME or unknown, got {source!r:.80}; "
        "`relay data list` shows the stored ones"
    )
