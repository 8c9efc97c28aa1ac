"""Collects raw messages on the event loop as capture lines. It never blocks, and works per read, not per frame."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from typing import Any, NamedTuple, ParamSpec, TypeVar
from urllib.parse import urlsplit

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.host_gate import HostGate
from ingestors.exchanges.network import without_credentials
from ingestors.feeds.engine.messages.silence import SILENCE_NS
from relay.files.capture_lines import ANSWER, CONNECTED, NOTE, SENT, encode_message_line, format_capture_line

__all__ = ["RawBlock", "RawConnection", "RawStream", "install_response_recorder"]

_LINE_BREAK = ord("\n")
_BLOCK_BYTES = 4 * 2**20
_SECRET_VALUE = re.compile(r"([?&][^=&]*(?:key|sign|token|secret|pass)[^=&]*=)[^&]*", re.IGNORECASE)
_LISTENER: ContextVar[Callable[[str, bytes], None] | None] = ContextVar("raw_answers", default=None)
_P = ParamSpec("_P")
_T = TypeVar("_T")


class RawBlock(NamedTuple):
    """The capture lines that one ``RawStream`` has collected between two flushes.

    Attributes:
        parts: the byte strings that make up the block's text.
        markets: the lines that describe the stream. It is the same object for as long as they do not change.
    """

    stream: str
    number: int
    first_ns: int
    last_ns: int
    parts: list[bytes]
    size_bytes: int
    markets: tuple[bytes, ...]


class RawStream:
    """Collects the raw messages of all connections of one exchange, segment and data kind.

    Args:
        name: unique in the process.
        url: the socket's URL. Only its host is kept, because a provider's path may contain a key.
        source: the settings from which a reader rebuilds the same protocol, without secrets.
        on_full: called when the block is full and :meth:`take` is due.
    """

    def __init__(
        self,
        name: str,
        url: str,
        source: Mapping[str, Any],
        *,
        wall_ns: Callable[[], int],
        on_full: Callable[[], None],
    ) -> None:
        self._name = name
        self._origin = _origin(url)
        self._exchange = source["exchange"]
        self.wall_ns = wall_ns
        self.on_full = on_full
        self.room_bytes = _BLOCK_BYTES
        self._number = 0
        self._since_ns = wall_ns()
        self._answers = RawConnection(self, 0, f"{self._origin}#{self._exchange}")
        self._connections = [self._answers]
        self._source = self._encode_note_line({"source": source})
        self._listed: dict[str, bytes] = {}
        self._removed: set[str] = set()
        self._markets: tuple[bytes, ...] = ()

    def add(self, listing: Listing) -> None:
        """Add a newly subscribed market to the stream's description."""
        ticker = str(listing.ticker)
        self._listed[ticker] = self._encode_note_line(
            {"market": ticker, "symbols": _symbols(listing), "listing": listing}
        )
        self._removed.discard(ticker)
        self._markets = ()

    def remove(self, ticker: str) -> None:
        """Remove an unsubscribed market from the stream's description, after the next block."""
        self._removed.add(ticker)

    def opened(self, number: int, path: str) -> RawConnection:
        """Return the recorder of a new connection."""
        connection = RawConnection(self, number, f"{self._origin}{_mask_secrets(path)}#{self._exchange}")
        connection.put(format_capture_line(connection.url, CONNECTED, self.wall_ns()))
        self._connections.append(connection)
        return connection

    def with_response_recording(self, fetch: Callable[_P, Awaitable[_T]]) -> Callable[_P, Awaitable[_T]]:
        """Wrap ``fetch`` so that its REST responses are recorded, under the ticker of its ``Listing`` argument."""

        async def fetch_and_record(*arguments: _P.args, **options: _P.kwargs) -> _T:
            ticker = next((str(one.ticker) for one in arguments if isinstance(one, Listing)), "")

            def keep(url: str, body: bytes) -> None:
                self._answers.put(
                    format_capture_line(
                        f"{url}#{ticker or self._exchange}", ANSWER, self.wall_ns(), _response_to_line(body)
                    )
                )

            token = _LISTENER.set(keep)
            try:
                return await fetch(*arguments, **options)
            finally:
                _LISTENER.reset(token)

        return fetch_and_record

    def take(self) -> RawBlock | None:
        """Return the lines collected since the last call as a block, or None if there are none."""
        now_ns = self.wall_ns()
        # The wall clock may have been set back.
        first_ns, last_ns = sorted((self._since_ns, now_ns))
        self._since_ns = now_ns
        parts: list[bytes] = []
        for connection in self._connections:
            if connection.size_bytes:
                fields = b'{"connection":%d,"bytes":%d}' % (connection.number, connection.size_bytes)
                parts.append(format_capture_line(connection.url, NOTE, connection.opened_ns, fields))
                parts += connection.take()
                parts.append(b"\n")
        if not parts:
            return None
        self._connections = [one for one in self._connections if not one.has_ended]
        self._number += 1
        self._markets = self._markets or (self._source, *self._listed.values())
        size_bytes = _BLOCK_BYTES - self.room_bytes
        block = RawBlock(self._name, self._number, first_ns, last_ns, parts, size_bytes, self._markets)
        self.room_bytes = _BLOCK_BYTES
        while self._removed:
            self._listed.pop(self._removed.pop(), None)
            self._markets = ()
        return block

    def _encode_note_line(self, fields: Mapping[str, Any]) -> bytes:
        return format_capture_line(self._answers.url, NOTE, self.wall_ns(), msgspec.json.encode(fields)) + b"\n"


class RawConnection:
    """The lines of one connection since the last block. Each begins with a line break."""

    __slots__ = ("_last_frame_ns", "_parts", "_stream", "has_ended", "number", "opened_ns", "size_bytes", "url")

    def __init__(self, stream: RawStream, number: int, url: str) -> None:
        self._stream = stream
        self._parts: list[bytes] = []
        self._last_frame_ns = stream.wall_ns()
        self.opened_ns = self._last_frame_ns
        self.number = number
        self.url = url
        self.size_bytes = 0
        self.has_ended = False

    def received(self, messages: list[bytes], received_ns: int) -> None:
        """Append the messages of one socket read."""
        if received_ns - self._last_frame_ns > SILENCE_NS:
            self.heard(received_ns)
        self._last_frame_ns = received_ns
        # The separator keeps the halves of a character in two messages from passing as text.
        whole = b" ".join(messages)
        if _LINE_BREAK in whole or not (whole.isascii() or _is_text(whole)):
            messages = list(map(encode_message_line, messages))
        prefix = b"\n%d.%09d: " % divmod(received_ns, 1_000_000_000)
        lines = prefix + prefix.join(messages)
        self._parts.append(lines)
        self.size_bytes += len(lines)
        stream = self._stream
        stream.room_bytes -= len(lines)
        if stream.room_bytes < 0:
            stream.on_full()

    def heard(self, received_ns: int) -> None:
        """Record the arrival of a frame, such as a pong, and add a note if it ends a long silence."""
        if (silent_ns := received_ns - self._last_frame_ns) > SILENCE_NS:
            self.put(format_capture_line(self.url, NOTE, received_ns, b'{"silent_ns":%d}' % silent_ns))
        self._last_frame_ns = received_ns

    def sent(self, data: bytes) -> None:
        """Append a message that was sent to the exchange."""
        self.put(format_capture_line(self.url, SENT, self._stream.wall_ns(), encode_message_line(data)))

    def ended(self, reason: str) -> None:
        """Record that the connection has ended, and why."""
        self.note({"ended": reason})
        self.has_ended = True

    def note(self, fields: Mapping[str, Any]) -> None:
        """Append a note about an event that the messages themselves do not show."""
        self.put(format_capture_line(self.url, NOTE, self._stream.wall_ns(), msgspec.json.encode(fields)))

    def put(self, line: bytes) -> None:
        """Add a line."""
        self._parts += (b"\n", line)
        self.size_bytes += len(line) + 1
        self._stream.room_bytes -= len(line) + 1

    def take(self) -> list[bytes]:
        """Remove and return the buffered lines, as byte strings to be concatenated."""
        parts = self._parts
        self._parts = []
        self.size_bytes = 0
        return parts


def install_response_recorder(gate: HostGate) -> None:
    """Keep the host's responses to requests made under :meth:`RawStream.with_response_recording`.

    Other responses, such as candles, are not kept.
    """

    def on_answer(url: str, body: bytes) -> None:
        if (keep := _LISTENER.get()) is not None:
            base_url = without_credentials(gate.url)
            address = without_credentials(url)
            if base_url and address.startswith(base_url):
                address = _origin(base_url) + address.removeprefix(base_url)
            keep(_mask_secrets(address), body)

    gate.on_answer = on_answer


def _origin(url: str) -> str:
    parts = urlsplit(without_credentials(url))
    return f"{parts.scheme}://{parts.netloc}"


def _mask_secrets(url: str) -> str:
    return _SECRET_VALUE.sub(r"\1***", url).replace(" ", "%20")


def _symbols(listing: Listing) -> list[str]:
    """Return the symbols under which a market may appear in the exchange's messages."""
    if listing.socket_symbol:
        return sorted({listing.socket_symbol, listing.exchange_id})
    return sorted({listing.native_symbol, listing.ticker.symbol})


def _response_to_line(body: bytes) -> bytes:
    """Return an answer as one line. JSON is not parsed, because a large market list would stall the feeds."""
    is_json = body[:1] in (b"{", b"[") and (body.isascii() or _is_text(body))
    return body.replace(b"\n", b" ") if is_json else encode_message_line(body)


def _is_text(data: bytes) -> bool:
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True
