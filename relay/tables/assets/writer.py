"""Writes the mapping of assets, the changes of recordings and the minute summaries."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence

import pyarrow as pa
from pyiceberg.manifest import DataFile
from pyiceberg.table import Table

from relay.model.ranges import Range
from relay.tables.assets.listings import Evidence, Listing, listing_rows, listings_of
from relay.tables.catalog import TableSettings, ensure_tables, existing_table, open_catalog, storage_errors
from relay.tables.commits.file_changes import FileChange
from relay.tables.commits.file_rewrites import file_rows
from relay.tables.commits.scan_cache import plan_files
from relay.tables.commits.transaction import commit
from relay.tables.filters import before_filter, since_filter
from relay.tables.iceberg.data_files import write_files
from relay.tables.read.series_index import IndexedFile, indexed_files
from relay.tables.schema import ASSETS_TABLE, MINUTES_TABLE, RECORDED_TABLE

__all__ = ["AssetWriter"]


class AssetWriter:
    """Opens the catalog, and creates the tables that are missing. It may run beside another writer."""

    def __init__(self, settings: TableSettings) -> None:
        self._catalog = open_catalog(settings)
        with storage_errors("creating the tables"):
            ensure_tables(self._catalog)

    def store_listings(self, listings: Iterable[Listing], *, assets: Collection[str] | None = None) -> None:
        """Replace the derived listings of some assets, or of all. The user's corrections stay, and outweigh them."""
        derived = [one for one in listings if one.evidence is not Evidence.USER]

        def change(stored: list[Listing]) -> list[Listing]:
            stated = {one.ticker for one in stored if one.evidence is Evidence.USER}
            kept = [one for one in stored if one.ticker in stated or (assets is not None and one.asset not in assets)]
            return [*kept, *(one for one in derived if one.ticker not in stated)]

        self._change_listings(change)

    def correct(self, ticker: str, listing: Listing | None) -> None:
        """Replace all listings of a ticker by the user's; with None, by nothing."""
        stated = [listing] if listing else []
        self._change_listings(lambda stored: [*(one for one in stored if one.ticker != ticker), *stated])

    def add_recording_changes(self, rows: pa.Table) -> None:
        """Add rows to ``market.recorded``."""
        self._rewrite(RECORDED_TABLE, lambda stored: pa.concat_tables([stored, rows]))

    def minutes_table(self) -> Table:
        """Return the present version of ``market.minutes``."""
        return existing_table(self._catalog, MINUTES_TABLE)

    def minute_files(self, within: Range) -> list[IndexedFile]:
        """Return the files of ``market.minutes`` that touch a range."""
        with storage_errors("reading market.minutes"):
            return indexed_files(self.minutes_table(), None, within)

    def replace_minutes(self, week: Range, new: Sequence[DataFile], old_paths: Collection[str]) -> None:
        """Add files of a week, and remove those of some others that are still there."""

        def attempt(table: Table) -> None:
            tasks = plan_files(table.scan(since_filter("week", week.start_ns) & before_filter("week", week.end_ns)))
            old = [task.file for task in tasks if task.file.file_path in old_paths]
            if new or old:
                FileChange(new, old).commit(table, {})

        if new or old_paths:
            commit(self._catalog, MINUTES_TABLE, attempt)

    def close(self) -> None:
        """Close the catalog's connections."""
        self._catalog.close()

    def _change_listings(self, change: Callable[[list[Listing]], list[Listing]]) -> None:
        self._rewrite(ASSETS_TABLE, lambda stored: listing_rows(change(listings_of(stored))))

    def _rewrite(self, name: str, change: Callable[[pa.Table], pa.Table]) -> None:
        """These tables are small and seldom change, so each is one file and needs no compaction."""

        def attempt(table: Table) -> None:
            tasks = plan_files(table.scan())
            stored = file_rows(table, tasks)
            if not (rows := change(stored)).equals(stored):
                FileChange(write_files(table.metadata, rows, table.io), [task.file for task in tasks]).commit(table, {})

        commit(self._catalog, name, attempt)
