"""The connection to a reader: paging, flow control and failover (spec 0029)."""

from __future__ import annotations

import copy
import itertools
import random
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from math import ceil
from typing import cast

import pyarrow as pa

from relay.errors import PeerError, RetryableError
from relay.observability.hosts import is_loopback
from relay.protocol.envelope import decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1.read_pb2 import ReadMore, ReadPart, ReadRequest
from relay.tables.time_limits import check_time_limit, time_left_s
from relay.transport import SocketKind, SocketLimits, new_context, open_socket, send
from relay.transport.bulk import receive_bulk
from relay.transport.handshake import RefusalCheck
from relay.transport.sockets import random_routing_id
from relay_client.common.errors import error_for
from relay_client.common.settings import ClientSettings

__all__ = ["ReaderLink"]

_PING_S = 0.5
_SILENCE_S = 5.0
_RETRY_S = 0.25


@dataclass(slots=True)
class _Page:
    header: ReadPart = field(default_factory=ReadPart)
    parts: list[pa.Table] = field(default_factory=list)

    @property
    def is_complete(self) -> bool:
        return 0 < self.header.parts == len(self.parts)


class ReaderLink:
    """Reads from one of several readers. One thread at a time; close it after an error."""

    def __init__(self, endpoints: Sequence[str], settings: ClientSettings) -> None:
        self._endpoints = deque(random.sample(endpoints, len(endpoints)))
        self._settings = settings
        self._ids = itertools.count(1)
        self._opened = ExitStack()
        self._silence_s = _SILENCE_S
        self._connect()

    def close(self) -> None:
        self._opened.close()

    def read(self, request: ReadRequest, *, is_one_page: bool = False) -> tuple[pa.Table, ReadPart]:
        """Return all rows and the first page's header. After a failure it resumes at the unfinished page."""
        pages: list[_Page] = []
        timeout_s = self._settings.request_timeout_seconds
        progress_s = time.monotonic()
        while True:
            try:
                for page in self._pages(request, is_one_page=is_one_page):
                    pages.append(page)
                    request.start = page.header.next_start
                    progress_s = time.monotonic()
                    if request.HasField("limit"):
                        request.limit -= sum(map(len, page.parts))
                if is_one_page or not request.start:
                    return pa.concat_tables(part for page in pages for part in page.parts), pages[0].header
            except RetryableError:
                if time.monotonic() - progress_s >= timeout_s or time_left_s() <= 2 * _RETRY_S:
                    raise
                self.close()
                threading.Event().wait(_RETRY_S)
                self._endpoints.rotate()
                self._connect()

    def _connect(self) -> None:
        key = self._settings.own_key()
        self._refusal = RefusalCheck(self._endpoints[0], key, "reader")
        with ExitStack() as opened:
            context = opened.enter_context(new_context(sockets_max=8, key=key))
            limits = SocketLimits(frame_bytes_max=64 * 1024 * 1024)
            self._socket = opened.enter_context(
                open_socket(
                    context,
                    SocketKind.DEALER,
                    connect=[self._endpoints[0]],
                    limits=limits,
                    options=[random_routing_id()],
                    server="reader",
                )
            )
            self._opened = opened.pop_all()

    def _pages(self, request: ReadRequest, *, is_one_page: bool) -> Iterator[_Page]:
        """Yield complete pages in order. Without a limit, the next page is scanned while this one is sent."""
        pages = {self._request_page(request, request.start): _Page()}
        for header, data in self._receive(pages):
            page = pages[header.read_id]
            if header.index != len(page.parts):
                raise RetryableError(f"expected part {len(page.parts)} from the reader, got {header.index}")
            if not page.parts and header.next_start and not request.HasField("limit") and not is_one_page:
                pages[self._request_page(request, header.next_start)] = _Page()
            page.header = header
            page.parts.append(_decode_rows(data))
            send(self._socket, encode(ReadMore(read_id=header.read_id, received=len(page.parts))))
            while pages and pages[min(pages)].is_complete:
                yield pages.pop(min(pages))

    def _request_page(self, request: ReadRequest, start_ns: int) -> int:
        page = copy.copy(request)
        page.read_id = next(self._ids)
        page.start = start_ns
        page.compress = not is_loopback(self._endpoints[0].removeprefix("tcp://").rpartition(":")[0])
        send(self._socket, encode(page))
        return page.read_id

    def _receive(self, pages: dict[int, _Page]) -> Iterator[tuple[ReadPart, memoryview]]:
        heard_s = pinged_s = time.monotonic()
        while pages:
            check_time_limit()
            if frames := receive_bulk(self._socket, ceil(min(_PING_S, time_left_s()) * 1000)):
                heard_s = time.monotonic()
                self._refusal.on_sent()
                header = cast("ReadPart", decode([bytes(one) for one in frames[1:]], Channel.READER_REPLY).message)
                if header.error_code and header.read_id in (0, *pages):
                    raise error_for(header.error_code, header.error_message)
                if header.parts and header.read_id in pages:
                    yield header, frames[0]
            elif refusal := self._refusal.on_unsent():
                raise refusal
            elif time.monotonic() - heard_s > min(self._silence_s, self._settings.request_timeout_seconds):
                # Wait longer next time, since the network may just be too slow to deliver a part within the timeout.
                self._silence_s *= 2
                raise RetryableError(
                    f"the reader at {self._endpoints[0]} does not answer; check that it runs (relay status) and that "
                    "its port is reachable, or set RELAY_CLIENT_READER_ENDPOINT"
                )
            if time.monotonic() - pinged_s >= _PING_S:
                pinged_s = time.monotonic()
                for read_id, page in pages.items():
                    if not page.is_complete:
                        send(self._socket, encode(ReadMore(read_id=read_id, received=len(page.parts))))


def _decode_rows(data: memoryview) -> pa.Table:
    buffer = pa.py_buffer(data)
    # libzmq leaves small frames unaligned in its receive buffer, and decimals need 16-byte alignment.
    options = pa.ipc.IpcReadOptions(ensure_alignment=pa.ipc.Alignment.DataTypeSpecific, use_threads=False)
    try:
        return pa.ipc.open_stream(buffer, options=options).read_all()
    except (pa.ArrowException, OSError) as error:
        raise PeerError(f"expected an Arrow stream from the reader: {error}") from error
