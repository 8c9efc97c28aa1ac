"""Emits the books of an archive's files."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from ingestors.exchanges.archives import ArchiveError
from ingestors.exchanges.past.port import PastTask
from ingestors.fetch.engine.past_books import BookRecordBuilder
from relay.files.book_messages import UNPACKING_ERRORS, BookMessages, line_blocks, open_book_content
from relay.files.books import problem_counts
from relay.files.content import FileContent
from relay.files.source import OtherMarketError
from relay.model.books.validity import CROSSED_NS
from relay.model.ranges import Range

__all__ = ["BookFiles"]

_LINES_AT_ONCE = 100
"""Lines applied before yielding to live ticks: about 1 ms of work. A thread would hold the GIL for longer."""


class BookFiles:
    """The :class:`~ingestors.exchanges.past.files.source.FileReader` for books."""

    def __init__(self, task: PastTask, _ranges: Sequence[Range]) -> None:
        self._task = task

    async def read(self, path: Path, span: Range, wanted: Sequence[Range]) -> Counter[str]:  # noqa: ARG002 - rows prove the time
        """Replay the book from the file's start to the last wanted time. A truncated file is used up to the damage."""
        listing = self._task.listing
        records = BookRecordBuilder(str(listing.ticker), wanted)
        try:
            content = await asyncio.to_thread(open_book_content, path, listing.ticker, symbol=listing.exchange_id)
            book = BookMessages(content, listing.ticker, records.add, symbol=listing.exchange_id)
            # Verify the checksum first, because damaged bytes may unpack to valid lines, and stored rows never change.
            with suppress(EOFError):
                await asyncio.to_thread(content.verify)
        except UNPACKING_ERRORS as error:
            raise ArchiveError(str(error)) from error
        except OtherMarketError:
            if listing.expires_ns is None:
                raise
            return Counter({"days with only other futures of the family": 1})
        damage = await self._replay(content, book, records, wanted[-1].end_ns + CROSSED_NS)
        book.end()
        for record in records.finish():
            await self._task.emit(record)
        if damage:
            raise ArchiveError(damage)
        return problem_counts(book.counts)

    async def finish(self) -> None:
        """Do nothing: each file is independent."""

    async def _replay(self, content: FileContent, book: BookMessages, records: BookRecordBuilder, until_ns: int) -> str:
        with content.open() as text:
            blocks = line_blocks(text)
            while book.time_ns < until_ns:
                try:
                    lines = await asyncio.to_thread(next, blocks, None)
                except UNPACKING_ERRORS as error:
                    return str(error) or type(error).__name__
                if lines is None:
                    break
                for start in range(0, len(lines), _LINES_AT_ONCE):
                    book.apply_lines(lines[start : start + _LINES_AT_ONCE])
                    await asyncio.sleep(0)
                for record in records.take():
                    await self._task.emit(record)
        return ""
