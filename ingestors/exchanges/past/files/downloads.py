"""Downloads the files of one archive to disk. The last file is kept for a while, since holes often share a day."""

from __future__ import annotations

import asyncio
import hashlib
import shutil
import tempfile
import time
import weakref
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import IO, Any
from urllib.parse import urlsplit

import httpx

from ingestors.answer_deadline import answer_deadline
from ingestors.exchanges.activity import current_activity, taking_turns
from ingestors.exchanges.archives import ArchiveError
from ingestors.exchanges.http import transport_for
from ingestors.exchanges.network import USER_AGENT, describe_failure
from ingestors.exchanges.past.files.unproved import UnprovedNotes
from ingestors.exchanges.proxy import proxy_for
from ingestors.exchanges.settings import ExchangeConfig
from relay.errors import PeerError
from relay.observability import Counters
from relay.protocol.codes import ErrorCode

__all__ = ["AbsentFileError", "Download", "Downloads", "name_of"]

_FILE_BYTES_MAX = 32 * 2**30
_CHUNK_BYTES = 2**20
_CHUNK_SECONDS = 300
_TRIES = 3
_FIRST_BYTES = {"Range": "bytes=0-255"}
_FIRST_BYTES_SECONDS = 90
_CACHE_SECONDS = 600
_ABANDONED_SECONDS = 86_400


class AbsentFileError(ArchiveError):
    """The archive says that it has no such file."""


def name_of(url: str) -> str:
    """Return the name of a file, from which its kind is detected."""
    return PurePosixPath(urlsplit(url).path).name


class Download:
    """A downloaded file in a temporary folder, which is deleted when this object is garbage-collected.

    Attributes:
        version: the file's ``ETag``; empty if the host sends none.
    """

    def __init__(self, url: str, parent: Path) -> None:
        self.url = url
        self.version = ""
        self.path = Path(tempfile.mkdtemp(dir=parent)) / name_of(url)
        weakref.finalize(self, shutil.rmtree, self.path.parent, ignore_errors=True)


class Downloads:
    """Downloads files from an archive's host.

    Args:
        transport: replaces the network in tests.
        has_checksums: each file has its SHA-256 beside it, in ``NAME.CHECKSUM``.
    """

    def __init__(
        self,
        config: ExchangeConfig[Any],
        counters: Counters,
        transport: httpx.AsyncBaseTransport | None = None,
        *,
        has_checksums: bool = False,
    ) -> None:
        self._folder = config.download_folder / "downloads"
        self.unproved = UnprovedNotes(config.download_folder / "unproved")
        self._proxy_url = config.proxy_url
        self._counters = counters
        self._transport = transport
        self._has_checksums = has_checksums
        self._cached: Download | None = None
        self._locks = weakref.WeakValueDictionary[str, asyncio.Lock]()

    async def get(self, url: str) -> Download:
        """Download a whole file, unless it is the cached one. Fetches that want it at the same time share it.

        Raises:
            ArchiveError: the file is absent or damaged.
            PeerError: the host or the disk has failed, perhaps temporarily.
        """
        lock = self._locks.setdefault(url, asyncio.Lock())
        async with taking_turns(lock, f"another fetch's download of {name_of(url)}"):
            return await self._cached_or_downloaded(url)

    async def _cached_or_downloaded(self, url: str) -> Download:
        if self._cached is not None and self._cached.url == url:
            return self._cached
        try:
            await asyncio.to_thread(self._prepare_folder)
            download = Download(url, self._folder)
            async with self._client(url) as http:
                await self._download_and_verify(http, download)
        except httpx.HTTPError as error:
            raise self._unreachable_error(error, url) from error
        except OSError as error:
            text = f"cannot keep {name_of(url)} in {self._folder}: {error}; make room there"
            raise PeerError(text, code=ErrorCode.STORAGE) from error
        self._counters.add("archive.files")
        self._cached = download
        asyncio.get_running_loop().call_later(_CACHE_SECONDS, self.forget, url)
        return download

    def forget(self, url: str) -> None:
        """Drop a file from the cache, so that it is downloaded again."""
        if self._cached is not None and self._cached.url == url:
            self._cached = None

    def on_damaged(self, url: str) -> None:
        """Count a file that could not be read."""
        self._counters.add("archive.files_failed")
        self.forget(url)

    async def head(self, url: str) -> bytes:
        """Return a file's first bytes, with one small request. It raises as :meth:`get` does."""
        try:
            async with self._client(url) as http:
                return await _first_bytes(http, url)
        except httpx.HTTPError as error:
            raise self._unreachable_error(error, url) from error

    async def version_of(self, url: str) -> str:
        """Return a file's present ``ETag``, with one small request. It raises as :meth:`get` does."""
        try:
            async with self._client(url) as http, _beginning_of(http, url) as response:
                return str(response.headers.get("ETag", ""))
        except httpx.HTTPError as error:
            raise self._unreachable_error(error, url) from error

    def _client(self, url: str) -> httpx.AsyncClient:
        transport = self._transport or transport_for(url, self._proxy_url)
        # Disable compression in transit, so that byte ranges match positions in the file.
        headers = {"User-Agent": USER_AGENT, "Accept-Encoding": "identity"}
        return httpx.AsyncClient(transport=transport, timeout=30, headers=headers)

    def _unreachable_error(self, error: httpx.HTTPError, url: str) -> PeerError:
        return PeerError(describe_failure(error, url, proxy_for(url, self._proxy_url)), code=ErrorCode.UNAVAILABLE)

    def _prepare_folder(self) -> None:
        """Create the download folder, and delete old downloads that a killed process has left in it."""
        self._folder.mkdir(parents=True, exist_ok=True)
        for folder in self._folder.iterdir():
            with suppress(OSError):
                if folder.stat().st_mtime < time.time() - _ABANDONED_SECONDS:
                    shutil.rmtree(folder)

    async def _download_and_verify(self, http: httpx.AsyncClient, download: Download) -> None:
        stated = await _first_bytes(http, f"{download.url}.CHECKSUM") if self._has_checksums else None
        with download.path.open("w+b") as target:
            download.version = await _download_with_resume(http, download.url, target)
            if stated is None:
                return
            target.seek(0)
            digest = await asyncio.to_thread(hashlib.file_digest, target, "sha256")
        if not stated.lower().startswith(digest.hexdigest().encode()):
            raise ArchiveError("its checksum differs")


async def _download_with_resume(http: httpx.AsyncClient, url: str, target: IO[bytes]) -> str:
    """Download a file and return its version. A broken download resumes if the version is unchanged."""
    version = ""
    for tries_left in reversed(range(_TRIES)):
        headers = {"Range": f"bytes={target.tell()}-", "If-Range": version} if version else {}
        try:
            async with (
                answer_deadline(_CHUNK_SECONDS) as on_bytes,
                http.stream("GET", url, headers=headers) as response,
            ):
                _check_status(response)
                if response.status_code == httpx.codes.OK:
                    target.seek(0)
                    target.truncate()
                    version = response.headers.get("ETag", "")
                async for chunk in response.aiter_bytes(_CHUNK_BYTES):
                    on_bytes(len(chunk))
                    await asyncio.to_thread(target.write, chunk)
                    current_activity().downloaded_bytes += len(chunk)
                    if target.tell() > _FILE_BYTES_MAX:
                        raise ArchiveError(f"it is larger than {_FILE_BYTES_MAX >> 30} GiB")
        except httpx.TransportError:
            if not tries_left:
                raise
        else:
            break
    return version


@asynccontextmanager
async def _beginning_of(http: httpx.AsyncClient, url: str) -> AsyncIterator[httpx.Response]:
    async with answer_deadline(_FIRST_BYTES_SECONDS), http.stream("GET", url, headers=_FIRST_BYTES) as response:
        _check_status(response)
        yield response


async def _first_bytes(http: httpx.AsyncClient, url: str) -> bytes:
    async with _beginning_of(http, url) as response:
        async for chunk in response.aiter_bytes(256):
            return chunk
    return b""


def _check_status(response: httpx.Response) -> None:
    status = response.status_code
    if status == httpx.codes.NOT_FOUND:
        raise AbsentFileError("HTTP 404")
    if status not in (httpx.codes.OK, httpx.codes.PARTIAL_CONTENT):
        url = response.request.url
        text = f"expected {name_of(str(url))} from {url.host}, got HTTP {status}; try again later, or through a proxy"
        raise PeerError(text, code=ErrorCode.EXCHANGE_ERROR)
