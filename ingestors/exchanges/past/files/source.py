"""The source of past rows from an archive: selects the files to read, and reports those that fail."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime
from functools import partial
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from typing import ClassVar, Protocol
from urllib.parse import urlsplit

import structlog

from ingestors.exchanges.archives import ArchiveError, ArchiveFile
from ingestors.exchanges.past.files.downloads import AbsentFileError, Downloads, name_of
from ingestors.exchanges.past.port import Lack, PastPlan, PastTask, counted
from ingestors.released import add_aliases
from relay.errors import PeerError, SettingsError
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS
from relay.model.ranges import Range, describe, intersect, subtract, union
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.past_rows import covered_ranges
from relay.protocol.recordings import no_history_error_prefix
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["NEIGHBORS_NS", "FileReader", "FileSource", "SwitchedOff", "days_of", "months_of"]

_LOG = structlog.get_logger(__name__)
NEIGHBORS_NS = 600 * SECOND_NS, 600 * SECOND_NS
"""How far before and after its own time range a file of trades with consecutive ids is needed.

Proving a range complete takes the nearest trade on each side of it, which may be in a neighboring file.
"""
_OVERDUE_MAX_NS = 7 * DAY_NS
"""A file that is this long overdue is no longer expected."""
_ABSENT_MAX = 45
"""When reading from newest to oldest, stop after this many absent files in a row: the market was not listed yet."""
_PROBES_MAX = 48
"""The most files probed for an unlisted ticker, so that a typo does not cost a request for every day of a range."""


class FileReader(Protocol):
    """Emits the wanted rows of one attempt's files. Its constructor gets the task and the wanted ranges."""

    async def read(self, path: Path, span: Range, wanted: Sequence[Range]) -> Counter[str]:
        """Read a file that should hold a span, and return what was left out of it, by reason.

        Raises:
            ArchiveError, SettingsError: the file is damaged.
        """

    async def finish(self) -> None:
        """Emit the rows and spans that can be determined only after all files are read."""


@dataclass(frozen=True, slots=True)
class FileSource:
    """A :class:`~ingestors.exchanges.past.port.PastSource` that reads an archive's files.

    Attributes:
        name: ``archive:NAME``.
        noun: the word for the rows in messages, such as "trades".
        reader: ``module:class`` of its :class:`FileReader` in this package. It is loaded on a thread, because pyarrow
            takes a third of a second and this loop carries the live ticks.
        files: returns the files that overlap a range, ascending, whether they exist or not.
        locate: returns the URL of a file, if ``files`` only names it; raises ``AbsentFileError``.
        first_ns: the archive has nothing older.
        delay_ns: how long after its end a file usually appears.
        reach_ns: how far before and after its own time range a file is needed, for rows or to prove completeness.
        is_newest_first: whether the files are read from the newest to the oldest.
        api_ns: how far back the next source, an API, reaches. Within that time, a file is downloaded only if at least
            ``worth_ns`` of it are wanted.
        is_noted: remember the ranges that a file did not fill, so that it is not downloaded again for them. Valid only
            if each file is independent of the others.
    """

    name: str
    noun: str
    reader: str
    downloads: Downloads
    files: Callable[[PastTask, Range], Sequence[ArchiveFile]]
    first_ns: int
    delay_ns: int
    reach_ns: tuple[int, int] = (0, 0)
    is_newest_first: bool = True
    api_ns: int = 0
    worth_ns: int = HOUR_NS
    is_noted: bool = False
    locate: Callable[[PastTask, ArchiveFile], Awaitable[str]] | None = None
    is_archive: ClassVar[bool] = True

    async def plan(self, task: PastTask, ranges: Sequence[Range]) -> PastPlan:
        """Plan which files to read. The number of rows is not known until they are read."""
        enough_ns = 2**63 if self.api_ns else ranges[-1].end_ns + 32 * DAY_NS + _OVERDUE_MAX_NS
        now_ns = await task.ask(partial(task.exchange.server_time_ns, enough_ns=enough_ns))
        before_ns, after_ns = self.reach_ns
        start_ns = max(self.first_ns, ranges[0].start_ns - after_ns)
        hull = Range(start_ns, min(now_ns + 1, ranges[-1].end_ns + before_ns))
        touched = [file for file in self.files(task, hull) if self._ranges_served_by_file(file, ranges)] if hull else []
        ended = [file for file in touched if file.span.end_ns <= now_ns]
        worthy = [file for file in ended if self._is_worth_downloading(file, ranges, now_ns)]
        served = union(part for file in worthy for part in intersect(file.span, ranges))
        # Also read the files that hold only the neighbors of wanted rows.
        taken = [file for file in ended if not self.api_ns or self._ranges_served_by_file(file, served)]
        cost = f"{self.noun} from {task.exchange.name}, in {counted(len(taken), 'archive file')}"
        fetch = _FileFetchAttempt(self, task, served if self.api_ns else ranges, now_ns)
        run = partial(fetch.run, taken, [one for one in touched if one not in ended])
        return PastPlan(served, 0, cost, run, len(taken))

    async def for_unlisted(self, task: PastTask, ranges: Sequence[Range]) -> FileSource | None:
        """Return this source for an unlisted market if a probe of some files finds one, otherwise None."""
        end_ns = await task.ask(partial(task.exchange.server_time_ns, enough_ns=ranges[-1].end_ns))
        end_ns = min(end_ns, ranges[-1].end_ns, task.listing.expires_ns or end_ns)
        hull = Range(max(self.first_ns, ranges[0].start_ns), end_ns)
        files = self.files(task, hull) if hull.start_ns < hull.end_ns else []
        step = len(files) // _PROBES_MAX + 1
        for file in files[::-step]:
            for one in (file, *file.parts):
                try:
                    await self.downloads.head(await self.url_of(task, one))
                except AbsentFileError:
                    continue
                return replace(self, api_ns=0)
        return None

    async def check(self, task: PastTask, *, now_ns: int) -> str:
        """Ask for the first bytes of a file that should exist, and return its name.

        Raises:
            PeerError: the file is absent or is neither zip nor gzip, or the host has failed.
        """
        due_ns = now_ns - self.delay_ns - DAY_NS
        file = [one for one in self.files(task, Range(due_ns - 62 * DAY_NS, due_ns)) if one.span.end_ns <= due_ns][-1]
        name = name_of(file.path)
        try:
            head = await self.downloads.head(await self.url_of(task, file))
        except ArchiveError as error:
            text = f"expected {name} in the archive, got {error}; its addresses may have changed"
            raise PeerError(text, code=ErrorCode.NO_DATA) from error
        if not head.startswith((b"PK", b"\x1f\x8b")):
            raise PeerError(f"expected a zip or gzip file as {name}, got {head[:40]!r}", code=ErrorCode.BAD_ANSWER)
        return name

    async def url_of(self, task: PastTask, file: ArchiveFile) -> str:
        """Return a file's URL."""
        return file.path if self.locate is None else await self.locate(task, file)

    def reach_of(self, file: ArchiveFile) -> Range:
        """Return a file's time range, widened by ``reach_ns``."""
        return Range(file.span.start_ns - self.reach_ns[0], file.span.end_ns + self.reach_ns[1])

    def _ranges_served_by_file(self, file: ArchiveFile, ranges: Sequence[Range]) -> list[Range]:
        return intersect(self.reach_of(file), ranges)

    def _is_worth_downloading(self, file: ArchiveFile, ranges: Sequence[Range], now_ns: int) -> bool:
        if not self.api_ns or file.span.start_ns < now_ns - self.api_ns:
            return True
        return sum(one.end_ns - one.start_ns for one in intersect(file.span, ranges)) >= self.worth_ns


class _FileFetchAttempt:
    """One attempt at reading the planned files."""

    def __init__(self, source: FileSource, task: PastTask, ranges: Sequence[Range], now_ns: int) -> None:
        self._source = source
        self._emit = task.emit
        self._task = replace(task, emit=self._on_record)
        self._missing = list(ranges)
        self._now_ns = now_ns
        self._absent: list[tuple[ArchiveFile, str]] = []
        self._damaged: list[tuple[ArchiveFile, str]] = []
        self._left_out: Counter[str] = Counter()

    async def run(self, files: Sequence[ArchiveFile], unfinished: Sequence[ArchiveFile]) -> Lack | None:
        if files:
            await self._read_all(files)
        return self._explain_missing(unfinished)

    async def _read_all(self, files: Sequence[ArchiveFile]) -> None:
        source = self._source
        module, _, name = source.reader.partition(":")
        readers = await asyncio.to_thread(import_module, f"{__package__}.{module}")
        reader: FileReader = getattr(readers, name)(self._task, self._missing)
        absent: int | None = None
        for file in reversed(files) if source.is_newest_first else files:
            if await self._read(reader, file):
                absent = 0
            elif absent is not None and source.is_newest_first:
                absent += 1
            if absent == _ABSENT_MAX:
                break
        await reader.finish()

    async def _read(self, reader: FileReader, file: ArchiveFile) -> bool:
        """Read a file or, if it is absent, its ``parts``. Return False if the archive has neither."""
        source = self._source
        wanted = intersect(source.reach_of(file), self._missing)
        if not wanted:
            return True
        name = name_of(file.path)
        url = file.path
        try:
            url = await source.url_of(self._task, file)
            await self._download_and_read(reader, file, url, wanted)
        except AbsentFileError:
            if any([await self._read(reader, part) for part in file.parts]):
                return True
            self._absent.append((file, f"has no file {name}"))
            return False
        except (ArchiveError, SettingsError) as error:
            reason = str(error).rpartition(f"{name}: ")[2][:200]
            source.downloads.on_damaged(url)
            _LOG.warning("archive_file_skipped", file=name, reason=reason)
            self._damaged.append((file, f"has a damaged file {name} ({reason})"))
        return True

    async def _download_and_read(
        self, reader: FileReader, file: ArchiveFile, url: str, wanted: Sequence[Range]
    ) -> None:
        source = self._source
        notes = source.downloads.unproved
        # The key includes the ticker, because one file may hold several markets.
        key = f"{urlsplit(url).path} {self._task.listing.ticker}"
        version = await asyncio.to_thread(notes.version_lacking, key, wanted)
        if version and version == await source.downloads.version_of(url):
            return
        if version:
            source.downloads.forget(url)
        download = await source.downloads.get(url)
        left_out = await reader.read(download.path, file.span, wanted)
        unproved = intersect(source.reach_of(file), self._missing)
        if unproved:
            self._left_out += left_out
        if source.is_noted and download.version and unproved:
            await asyncio.to_thread(notes.add, key, download.version, unproved)

    async def _on_record(self, record: PastRows) -> None:
        record.source = self._source.name
        covered = covered_ranges(record)
        self._missing = [part for within in self._missing for part in subtract(within, covered)]
        await self._emit(record)

    def _explain_missing(self, unfinished: Sequence[ArchiveFile]) -> Lack | None:
        source = self._source
        archive = f"{self._task.exchange.name}'s archive"
        damaged = self._faults_in_missing_time(self._damaged)
        absent = self._faults_in_missing_time(self._absent)
        faults = [*damaged, *absent]
        left_out = ", ".join(f"{count:,} {reason}" for reason, count in self._left_out.items())
        flaws = f"; its files have {left_out}" if left_out else ""
        pending = [*unfinished, *(file for file, _ in faults)]
        due = [file.span.end_ns + source.delay_ns for file in pending]
        expected_ns = min((one for one in due if one > self._now_ns - _OVERDUE_MAX_NS), default=0)
        if faults:
            named = [*damaged[-1:], *absent[-1:]]
            others = len({file.span for file, _ in faults} - {file.span for file, _ in named})
            more = f"; {others} more absent or damaged" if others else ""
            return Lack(
                ErrorCode.NO_DATA, f"{archive} {' and '.join(text for _, text in named)}{more}{flaws}", expected_ns
            )
        if unfinished:
            text = f"{archive} should have {name_of(unfinished[0].path)} at about {format_ns(expected_ns)}"
            return Lack(ErrorCode.NO_DATA, text + flaws, expected_ns)
        if not self._missing:
            return None
        if self._missing[-1].end_ns <= source.first_ns:
            return Lack(ErrorCode.BEFORE_LISTING, f"{archive} has no {source.noun} before {format_ns(source.first_ns)}")
        return Lack(
            ErrorCode.NO_DATA, f"{archive} does not prove the {source.noun} of {describe(self._missing)}{flaws}"
        )

    def _faults_in_missing_time(self, faults: Sequence[tuple[ArchiveFile, str]]) -> list[tuple[ArchiveFile, str]]:
        return [(file, text) for file, text in faults if intersect(self._source.reach_of(file), self._missing)]


@dataclass(frozen=True, slots=True)
class SwitchedOff:
    """A placeholder for a disabled archive that is the only source of a kind. It says how to switch it on."""

    noun: str
    advice: str

    async def plan(self, task: PastTask, ranges: Sequence[Range]) -> PastPlan:  # noqa: ARG002 - the port's signature
        """Raise NOT_IMPLEMENTED."""
        text = no_history_error_prefix(task.exchange.name, self.noun)
        raise PeerError(f"{text}. {self.advice}", code=ErrorCode.NOT_IMPLEMENTED)


def days_of(within: Range, *, ahead_ns: int = 0) -> Iterator[tuple[date, Range]]:
    """Yield the days that touch a range, in a time zone ``ahead_ns`` ahead of UTC."""
    first_ns = (within.start_ns + ahead_ns) // DAY_NS * DAY_NS
    for local_ns in range(first_ns, within.end_ns + ahead_ns, DAY_NS):
        day = datetime.fromtimestamp(local_ns // SECOND_NS, UTC).date()
        yield day, Range(local_ns - ahead_ns, local_ns - ahead_ns + DAY_NS)


def months_of(within: Range, *, ahead_ns: int = 0) -> Iterator[tuple[date, Range]]:
    """Yield the months that touch a range, each with its first day, like :func:`days_of`."""
    around = Range(within.start_ns - 31 * DAY_NS, within.end_ns + 31 * DAY_NS)
    firsts = [(day, span.start_ns) for day, span in days_of(around, ahead_ns=ahead_ns) if day.day == 1]
    for (day, start_ns), (_, end_ns) in pairwise(firsts):
        if start_ns < within.end_ns and within.start_ns < end_ns:
            yield day, Range(start_ns, end_ns)


add_aliases(globals())
