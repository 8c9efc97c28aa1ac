"""Reads captures with the adapters' own parsers and the live engines, for ``relay import`` and ``--replay``.

::

    lines ─┬─► raw_format   (the ingestor's raw messages) ─┬─► driver ─► the live feeds' engines ─► sink
           └─► plain_format (captures of other programs) ──┘
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path

from ingestors.captures.plain_format import PlainFormat, connection_class
from ingestors.captures.raw_format import RawFormat
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE
from relay.config.exchanges import registered_exchanges
from relay.errors import SettingsError
from relay.files.capture_lines import CONNECTED, parse_line
from relay.files.captures import BookBefore, CaptureOptions, CaptureSink
from relay.files.collector_lines import CaptureUrls, is_collector_file, to_capture_lines
from relay.files.content import FileContent

__all__ = ["read_captures"]

_LINE_BYTES_MAX = 256 * 2**20


def read_captures(
    paths: Iterable[Path], options: CaptureOptions, sink: CaptureSink, book_before: BookBefore | None = None
) -> None:
    """Give the rows of captures to a sink, and count the messages that are left out.

    Raises:
        SettingsError: a file cannot be read.
    """
    reader = _Reader(options, sink, book_before)
    for path in paths:
        number = 0
        try:
            for number, line in enumerate(_lines(path), 1):  # noqa: B007 - for the error
                reader.take(line)
            reader.end_file()
        except SettingsError as error:
            raise SettingsError(f"{path}: {error}") from error
        except (OSError, EOFError, zlib.error, *UNREADABLE, *BAD, LookupError, TypeError, AttributeError) as error:
            raise SettingsError(f"expected a capture, but {path} cannot be read at line {number}: {error}") from error


def _lines(path: Path) -> Iterable[bytes]:
    content = FileContent(path)
    return (
        to_capture_lines(_file_lines(content), _detect_collector_addresses)
        if is_collector_file(content.head)
        else _file_lines(content)
    )


def _file_lines(content: FileContent) -> Iterator[bytes]:
    with content.open() as file:
        while line := file.readline(_LINE_BYTES_MAX):
            if len(line) == _LINE_BYTES_MAX:
                raise ValueError(f"expected lines below {_LINE_BYTES_MAX} bytes")
            yield line


def _detect_collector_addresses(head: bytes) -> CaptureUrls | None:
    kinds = filter(None, map(connection_class, registered_exchanges()))
    return next(filter(None, (kind.infer_source_urls(head) for kind in kinds)), None)


class _Reader:
    """Passes each line to ``RawFormat`` or ``PlainFormat``. One file may contain both formats."""

    def __init__(self, options: CaptureOptions, sink: CaptureSink, book_before: BookBefore | None) -> None:
        self._raw = RawFormat(sink)
        self._plain = PlainFormat(options, sink, book_before)

    def take(self, text: bytes) -> None:
        line = parse_line(text.removesuffix(b"\n"))
        if line is None:
            self._plain.on_unknown_line(text)
            return
        if line.arrow == CONNECTED:
            self._raw.end()
            self._plain.end()
        if not self._raw.take(line):
            self._plain.take(line)

    def end_file(self) -> None:
        self._raw.end()
        self._plain.end_file()
