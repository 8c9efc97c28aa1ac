"""HEAD and byte ranges for the tables of the API, which polars and DuckDB read as they read files."""

from __future__ import annotations

import hashlib
import re
import tempfile
import time
import weakref
from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Any

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from relay_client.web.rights import CALLER

__all__ = ["Ranges"]

_RANGE = re.compile(r"bytes=(\d{0,18})-(\d{0,18})", re.ASCII)
_PART_BYTES = 2**20
_KEPT_MAX = 8
_KEPT_SECONDS = 60


class _BufferedResponse:
    """A whole response, buffered in a temporary file that is deleted when this object is garbage-collected."""

    def __init__(self) -> None:
        self.status = 500
        self.size = 0
        self.made_s = time.monotonic()
        self.caller = CALLER.get(None)
        self.headers: list[tuple[bytes, bytes]] = []
        self._file = tempfile.SpooledTemporaryFile(_PART_BYTES)  # noqa: SIM115
        self._hash = hashlib.sha256()
        weakref.finalize(self, self._file.close)

    @property
    def tag(self) -> str:
        return f'"{self._hash.hexdigest()[:32]}"'

    async def capture(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            self.status = message["status"]
            self.headers = [pair for pair in message["headers"] if pair[0] != b"content-length"]
        else:
            body = message.get("body", b"")
            self._hash.update(body)
            self.size += self._file.write(body)

    def parts(self, span: range) -> Iterator[bytes]:
        for start in span[::_PART_BYTES]:
            self._file.seek(start)
            yield self._file.read(min(_PART_BYTES, span.stop - start))


class Ranges:
    """ASGI middleware that serves HEAD and Range requests. It runs after ``Guard``.

    A client reads one file in several requests, and the rows may change between them. So the response to a HEAD or to a
    first range is cached for the same caller's next ranges.
    """

    def __init__(self, app: ASGIApp, describe_api: Callable[[], dict[str, Any]]) -> None:
        self._app = app
        self._describe_api = describe_api
        self._cache: dict[tuple[str, bytes, str], _BufferedResponse] = {}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or scope["method"] not in ("GET", "HEAD"):
            return await self._app(scope, receive, send)
        headers = Headers(scope=scope)
        is_head = scope["method"] == "HEAD"
        asked = _RANGE.fullmatch(headers.get("range", ""))
        if not ((is_head or (asked and any(asked.groups()))) and scope["path"] in self._table_paths):
            return await self._app(scope, receive, send)
        answer = await self._get_buffered_response(scope, receive, is_fresh=is_head)
        status = answer.status
        span = range(answer.size)
        extra = {}
        if status == 200:
            extra = {"accept-ranges": "bytes", "etag": answer.tag}
            if headers.get("if-match", "*") not in ("*", answer.tag):
                status = 412
                span = range(0)
            elif asked and not is_head and headers.get("if-range", answer.tag) == answer.tag:
                span = _byte_range(span, asked[1], asked[2])
                status = 206 if span else 416
                extra["content-range"] = f"bytes {f'{span[0]}-{span[-1]}' if span else '*'}/{answer.size}"
        added = [
            (name.encode(), value.encode()) for name, value in (extra | {"content-length": str(len(span))}).items()
        ]
        await send({"type": "http.response.start", "status": status, "headers": answer.headers + added})
        if not (is_head):
            for part in answer.parts(span):
                await send({"type": "http.response.body", "body": part, "more_body": True})
        return await send({"type": "http.response.body"})

    @cached_property
    def _table_paths(self) -> frozenset[str]:
        """The routes that return a table, which are those with the parameter ``format``."""
        parameters = {
            path: one.get("get", {}).get("parameters", ()) for path, one in self._describe_api()["paths"].items()
        }
        return frozenset(path for path, own in parameters.items() if any(one["name"] == "format" for one in own))

    async def _get_buffered_response(self, scope: Scope, receive: Receive, *, is_fresh: bool) -> _BufferedResponse:
        oldest_s = time.monotonic() - _KEPT_SECONDS
        caller = CALLER.get(None)
        self._cache = {key: one for key, one in list(self._cache.items())[-_KEPT_MAX:] if one.made_s > oldest_s}
        key = scope["path"], scope["query_string"], caller.name if caller else ""
        if not is_fresh and (kept := self._cache.get(key)) is not None and kept.caller == caller:
            return kept
        answer = _BufferedResponse()
        await self._app({**scope, "method": "GET"}, receive, answer.capture)
        self._cache.pop(key, None)
        if answer.status == 200:
            answer.made_s = time.monotonic()
            self._cache[key] = answer
        return answer


def _byte_range(whole: range, first: str, last: str) -> range:
    if not first:
        return whole[max(0, len(whole) - int(last)) :]
    return whole[int(first) : int(last) + 1 if last else None]
