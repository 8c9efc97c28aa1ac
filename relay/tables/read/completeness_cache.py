"""Caches the complete time of books over long ranges, and rereads only what may have changed.

A book's completeness depends on its own table alone, and a manifest never changes. So a result stays valid until
``REACH_NS`` before the earliest manifest that was added or removed since.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cachetools import LRUCache
from pyiceberg.catalog import Catalog

from relay.model.evidence import REACH_NS
from relay.model.kinds.registry import BOOK
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.read.inventory import proved_of
from relay.tables.read.series_index import days_of
from relay.tables.values import FeedRange

__all__ = ["CompletenessCache"]

_CACHE_BYTES_MAX = 32 << 20
_ENTRY_BYTES = 1_000
_Manifests = frozenset[tuple[str, int]]
"""The path of each manifest, and the start of its first day."""


class _CacheEntry(NamedTuple):
    proved: RangeArray
    end_ns: int
    manifests: _Manifests

    def size_bytes(self) -> int:
        return _ENTRY_BYTES + 2 * self.proved.starts.nbytes

    def valid_until_ns(self, manifests: _Manifests) -> int:
        return min([self.end_ns, *(start_ns - REACH_NS for _, start_ns in self.manifests ^ manifests)])


class CompletenessCache:
    """Caches a book's complete time by ticker and start of the range. Not thread-safe."""

    def __init__(self) -> None:
        self._cache = LRUCache[tuple[str, int], _CacheEntry](_CACHE_BYTES_MAX, _CacheEntry.size_bytes)

    def proved_of(self, catalog: Catalog | None, wanted: Sequence[FeedRange]) -> list[RangeArray]:
        """Like :func:`~relay.tables.read.inventory.proved_of`, but reuses cached results."""
        if not any(map(_is_worth_caching, wanted)):
            return proved_of(catalog, wanted)
        # List the manifests first, so that a commit during the read is seen as a change next time.
        manifests = _book_manifests(catalog)
        parts = [self._split_cached_and_unread(one, manifests) for one in wanted]
        unknown = [rest for _, rest in parts if rest.within]
        read = dict(zip(unknown, proved_of(catalog, unknown), strict=True))
        found = []
        for one, (known, rest) in zip(wanted, parts, strict=True):
            kept = _CacheEntry(RangeArray.of(known, read.get(rest, ())).united(), one.within.end_ns, manifests)
            if _is_worth_caching(one) and kept.size_bytes() <= _CACHE_BYTES_MAX:
                self._cache[one.ticker, one.within.start_ns] = kept
            found.append(kept.proved)
        return found

    def _split_cached_and_unread(self, wanted: FeedRange, manifests: _Manifests) -> tuple[RangeArray, FeedRange]:
        """Return the cached complete time that is still valid, and the remaining range that must be read."""
        within = wanted.within
        kept = self._cache.pop((wanted.ticker, within.start_ns), None) if _is_worth_caching(wanted) else None
        if kept is None:
            return RangeArray(), wanted
        cut_ns = max(within.start_ns, min(within.end_ns, kept.valid_until_ns(manifests)))
        rest = FeedRange(wanted.ticker, wanted.kind, Range(cut_ns, within.end_ns))
        return kept.proved.inside(Range(within.start_ns, cut_ns)), rest


def _is_worth_caching(wanted: FeedRange) -> bool:
    return wanted.kind == BOOK.name and wanted.within.end_ns - wanted.within.start_ns > REACH_NS


def _book_manifests(catalog: Catalog | None) -> _Manifests:
    with storage_errors(f"reading market.{BOOK.storage.table}"):
        table = open_table(catalog, BOOK.storage.table)
        if table is None:
            return frozenset()
        return frozenset((one.manifest_path, days_of(table, one).start_ns) for one in head_manifests(table))
