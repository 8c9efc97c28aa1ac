"""The lines of a capture. Times are seconds, and a message is one line.

=============================  ==========================================================================
``<url> <-> <time>``           connected
``<url> <- <time>: <sent>``    a message to the exchange
``<url> -> <time>: <answer>``  a REST answer
``<time>: <received>``         a message of the exchange
``<url> <=> <time>: <JSON>``   a note of the recorder. Only raw messages have them; see ``relay.files.raw``
=============================  ==========================================================================
"""

from __future__ import annotations

import ast
import base64
import json
import re
from typing import Final, NamedTuple

__all__ = [
    "ANSWER",
    "CONNECTED",
    "NOTE",
    "SENT",
    "CaptureLine",
    "encode_message_line",
    "format_capture_line",
    "message_of",
    "parse_line",
]

CONNECTED: Final = b"<->"
SENT: Final = b"<-"
ANSWER: Final = b"->"
NOTE: Final = b"<=>"
_LINE = re.compile(rb"(?:(\S+) (<->|<=>|->|<-) )?([0-9]{1,10})(?:\.([0-9]+))?(?:: |\s*$)")
_BINARY = b'"base64:'


class CaptureLine(NamedTuple):
    """One line of a capture. A received message has neither ``url`` nor ``arrow``."""

    url: str
    arrow: bytes
    time_ns: int
    text: bytes


def format_capture_line(url: str, arrow: bytes, time_ns: int, text: bytes = b"") -> bytes:
    """Return a line without the newline."""
    head = b"%d.%09d" % divmod(time_ns, 10**9)
    if arrow:
        head = b"%b %b %b" % (url.encode(), arrow, head)
    return head if arrow == CONNECTED else b"%b: %b" % (head, text)


def parse_line(line: bytes) -> CaptureLine | None:
    """Parse a line without its newline; return None if its form is unknown."""
    if (found := _LINE.match(line)) is None:
        return None
    time_ns = int(found[3]) * 10**9 + int((found[4] or b"").ljust(9, b"0")[:9])
    text = line[found.end() :]
    if text.startswith((b"b'", b'b"')):
        text = _from_bytes_literal(text)
    return CaptureLine((found[1] or b"").decode(), found[2] or b"", time_ns, text)


def _from_bytes_literal(text: bytes) -> bytes:
    """Return a binary frame that cryptofeed has written as Python prints it, such as ``b'{"ty":"trade"}'``."""
    try:
        data = ast.literal_eval(text.decode("ascii").strip())
    except ValueError, SyntaxError, RecursionError, MemoryError:
        return text
    return encode_message_line(data) if isinstance(data, bytes) else text


def encode_message_line(data: bytes) -> bytes:
    """Return one line of JSON: other text becomes a JSON string, and binary data one that begins with ``base64:``."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return b'%b%b"' % (_BINARY, base64.b64encode(data))
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return json.dumps(text).encode()
    return data.replace(b"\r", b" ").replace(b"\n", b" ")


def message_of(text: bytes) -> bytes:
    """Undo :func:`encode_message_line`."""
    if not text.startswith(b'"'):
        return text
    try:
        if text.startswith(_BINARY):
            return base64.b64decode(text[len(_BINARY) : -1], validate=True)
        return str(json.loads(text)).encode()
    except ValueError:
        return text
