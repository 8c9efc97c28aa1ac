"""Turns the lines of hftbacktest's collector into those of a capture.

Each is a time of receipt, a space and a message: ``1723075200008000000 {"stream":"btcusdt@trade","data":{…}}``.
A file has one market and names no connection, so its first messages must show the exchange.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import NamedTuple

from relay.errors import SettingsError
from relay.files.capture_lines import ANSWER, CONNECTED, format_capture_line

__all__ = ["CaptureUrls", "is_collector_file", "to_capture_lines"]

_LINE = re.compile(rb"(\d{16}|\d{19}) (?=\{)")
_HEAD_LINES = 2_000


class CaptureUrls(NamedTuple):
    """The URLs that a capture would have for the connection, and for its book's snapshots if they are fetched."""

    connection: str
    snapshots: str = ""


def is_collector_file(head: bytes) -> bool:
    """Return whether a file's first bytes show that hftbacktest's collector wrote it."""
    return _LINE.match(head) is not None


def to_capture_lines(lines: Iterator[bytes], recognize: Callable[[bytes], CaptureUrls | None]) -> Iterable[bytes]:
    """Yield capture lines: one for the connection, then one for each message. Unrecognized lines are unchanged.

    Args:
        recognize: given the beginnings of the first lines, returns the exchange's URLs, or None if it is unknown.

    Raises:
        SettingsError: no adapter reads such messages.
    """
    head = list(islice(lines, _HEAD_LINES))
    addresses = recognize(b"\n".join(line[:512] for line in head))
    if addresses is None:
        raise SettingsError(
            "expected messages that an adapter reads in this file of hftbacktest's collector, found "
            f"{head[0][:80]!r}; convert it to a table"
        )
    yield format_capture_line(addresses.connection, CONNECTED, 0)
    for line in chain(head, lines):
        if (found := _LINE.match(line)) is None:
            yield line
            continue
        time_ns = int(found[1].ljust(19, b"0"))
        text = line[found.end() :]
        yield format_capture_line(addresses.snapshots, ANSWER if b'"lastUpdateId"' in text[:20] else b"", time_ns, text)
