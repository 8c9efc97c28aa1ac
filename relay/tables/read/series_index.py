"""The data files of a series by time and ticker. PyIceberg's planner evaluates expressions for each file instead."""

from __future__ import annotations

import heapq
import sys
import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import lru_cache, partial
from itertools import accumulate
from math import inf
from typing import NamedTuple

from cachetools import LRUCache, cached
from pyiceberg.manifest import ManifestContent, ManifestFile
from pyiceberg.table import Table
from pyiceberg.transforms import BucketTransform, DayTransform
from pyiceberg.types import StringType

from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX, INT64_MIN
from relay.tables.commits.manifests import WindowScheme, file_name, live_file_count, summaries_in
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.iceberg.checked_scans import checked_entries
from relay.tables.iceberg.file_cache import FileCache
from relay.tables.iceberg.files import is_local
from relay.tables.iceberg.parallel import map_in_parallel

__all__ = ["IndexedFile", "days_of", "files_in_time_order", "files_of", "indexed_files", "manifest_may_overlap"]

_FILES_MAX = 20_000
"""The most file entries to cache, which take about 12 MiB."""
_MANIFESTS_MAX = 2_000
_FILES_AT_ONCE = 4_000
_SHORT_MANIFEST_BYTES = 32_768
_SHORT_MANIFEST_FILE_BYTES = 4_096
"""A manifest is short if it has at most the first size, and the second for each file. Its files have few tickers."""


class IndexedFile(NamedTuple):
    """What a manifest says about a data file. Bounds are inclusive, and those of the ticker may be truncated.

    Attributes:
        tickers: all of them, in a local file that a few tickers of several buckets share.
    """

    first_ns: int
    last_ns: int
    path: str
    rows: int
    size_bytes: int
    ticker_min: bytes
    ticker_max: bytes
    buckets: int
    bucket: int
    tickers: frozenset[str] | None = None

    def may_hold(self, ticker: str | None, within: Range) -> bool:
        """Return whether the file may hold rows of a ticker in a range. None means any ticker."""
        if self.last_ns < within.start_ns or self.first_ns >= within.end_ns:
            return False
        if not ticker:
            return True
        if self.tickers is not None:
            return ticker in self.tickers
        return (
            self.ticker_min <= ticker.encode() <= self.ticker_max
            and _ticker_bucket(ticker, self.buckets) == self.bucket
        )


def indexed_files(table: Table, ticker: str | None, within: Range) -> list[IndexedFile]:
    """Return the files that may hold rows of a ticker (None for any) in a range, ascending by their first time."""
    return sorted(files_in_time_order(table, ticker, within))


def files_in_time_order(table: Table, ticker: str | None, within: Range, sign: int = 1) -> Iterator[IndexedFile]:
    """Yield the files that may hold a ticker's rows in a range, oldest first, or newest first if ``sign`` is -1.

    Manifests are read lazily, so the first page of a year costs no more than that of a day.
    """

    def time_sort_key(manifest: ManifestFile) -> int:
        days = days_of(table, manifest)
        return days.start_ns if sign > 0 else -days.end_ns

    head = head_manifests(table) if within else ()
    unread = [one for one in head if one.content == ManifestContent.DATA and manifest_may_overlap(table, one, within)]
    unread.sort(key=time_sort_key)
    waiting: list[tuple[int, IndexedFile]] = []
    while unread:
        count = 1 if is_local(table.location()) else _fetch_batch_size(unread)
        for files in map_in_parallel(partial(files_of, table), unread[:count], location=table.location()):
            for file in files:
                if file.may_hold(ticker, within):
                    heapq.heappush(waiting, (file.first_ns if sign > 0 else -file.last_ns, file))
        del unread[:count]
        next_distance = time_sort_key(unread[0]) if unread else inf
        while waiting and waiting[0][0] < next_distance:
            yield heapq.heappop(waiting)[1]


def _fetch_batch_size(manifests: Sequence[ManifestFile]) -> int:
    """Return how many of the next manifests to fetch together from an object store."""
    return max(1, sum(total <= _FILES_AT_ONCE for total in accumulate(map(live_file_count, manifests))))


@lru_cache(65_536)
def _ticker_bucket(ticker: str, buckets: int) -> int:
    return BucketTransform(buckets).transform(StringType())(ticker) or 0


def _partition_field_indexes(table: Table, manifest: ManifestFile, column: str, kind: type) -> Iterator[int]:
    source_id = table.schema().find_field(column).field_id
    for place, field in enumerate(table.specs()[manifest.partition_spec_id].fields):
        if field.source_id == source_id and isinstance(field.transform, kind):
            yield place


def manifest_may_overlap(table: Table, manifest: ManifestFile, within: Range) -> bool:
    """Return whether the days of a manifest reach a range."""
    days = days_of(table, manifest)
    return days.start_ns < within.end_ns and days.end_ns > within.start_ns


@cached(LRUCache(_MANIFESTS_MAX), key=lambda _, manifest: manifest.manifest_path, lock=threading.Lock())
def days_of(table: Table, manifest: ManifestFile) -> Range:
    """Return the days of a manifest; all time if it is not partitioned by day."""
    calendar = WindowScheme.of(
        next(spec for spec in table.metadata.partition_specs if spec.spec_id == manifest.partition_spec_id)
    )
    if not isinstance(calendar.transform, DayTransform):
        return Range(INT64_MIN, INT64_MAX + 1)
    days = calendar.manifest_days_or_months(manifest)
    return Range(days.start * DAY_NS, days.stop * DAY_NS)


@cached(
    FileCache(_FILES_MAX, lambda files: len(files) + 1),
    key=lambda _, manifest: manifest.manifest_path,
    lock=threading.Lock(),
)
def files_of(table: Table, manifest: ManifestFile) -> list[IndexedFile]:
    """Return the live files of a manifest."""
    time_id, ticker_id = (table.schema().find_field(name).field_id for name in ("time_ns", "ticker"))
    place = next(_partition_field_indexes(table, manifest, "ticker", BucketTransform), None)
    fields = table.specs()
    transform = None if place is None else fields[manifest.partition_spec_id].fields[place].transform
    tickers = _few_tickers_by_file(table, manifest) if place is None else {}
    found = []
    for entry in checked_entries(manifest, table.io):
        file = entry.data_file
        lower = file.lower_bounds or {}
        upper = file.upper_bounds or {}
        found.append(
            IndexedFile(
                _decode_int_bound(lower.get(time_id), INT64_MIN),
                _decode_int_bound(upper.get(time_id), INT64_MAX),
                file.file_path,
                file.record_count,
                file.file_size_in_bytes,
                lower.get(ticker_id, b""),
                upper.get(ticker_id, b"\xff"),
                transform.num_buckets if isinstance(transform, BucketTransform) else 1,
                0 if place is None else file.partition[place],
                tickers.get(file_name(file)),
            )
        )
    return found


def _few_tickers_by_file(table: Table, manifest: ManifestFile) -> dict[str, frozenset[str]]:
    """Return the tickers of a short manifest's files. Without them, each read would open all files of a back-fill."""
    bytes_max = _SHORT_MANIFEST_BYTES + _SHORT_MANIFEST_FILE_BYTES * live_file_count(manifest)
    if manifest.manifest_length > bytes_max or not is_local(table.location()):
        return {}
    listed = defaultdict[str, set[str | None]](set)
    summaries = summaries_in(manifest, table.io)
    for name, ticker in zip(summaries["file"].to_pylist(), summaries["ticker"].to_pylist(), strict=True):
        listed[name].add(ticker)
    # The files of a commit's days mostly have the same tickers, which are then kept once.
    kept: dict[frozenset[str], frozenset[str]] = {}
    found = {}
    for name, own in listed.items():
        if None not in own:
            tickers = frozenset(sys.intern(str(ticker)) for ticker in own)
            found[name] = kept.setdefault(tickers, tickers)
    return found


def _decode_int_bound(bound: bytes | None, default: int) -> int:
    return default if bound is None else int.from_bytes(bound, "little", signed=True)
