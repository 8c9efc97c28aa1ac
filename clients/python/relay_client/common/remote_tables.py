"""The tables, read through ``relay reader`` (spec 0029)."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from relay.protocol.v1.read_pb2 import ReadPart, ReadRequest
from relay.tables.port import TableReader
from relay_client.common.reader_link import ReaderLink
from relay_client.common.settings import ClientSettings

__all__ = ["RemoteTables"]


class RemoteTables(TableReader):
    """Sends the reads that ``TableReader`` declares to a reader process. One thread at a time."""

    def __init__(self, endpoints: Sequence[str], settings: ClientSettings) -> None:
        self._link = ReaderLink(endpoints, settings)

    def close(self) -> None:
        self._link.close()

    def send(self, request: ReadRequest, *, is_one_page: bool) -> tuple[pa.Table, ReadPart]:
        return self._link.read(request, is_one_page=is_one_page)
