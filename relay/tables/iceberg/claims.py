"""Finds where rows and their evidence would disagree if one table went back to an earlier version."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from pyiceberg.catalog import Catalog
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.expressions import BooleanExpression
from pyiceberg.io import FileIO, load_file_io
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Operation, Snapshot

from relay.model.evidence import SpanSource
from relay.model.ranges import Range, subtract_all, union
from relay.tables.filters import (
    bars_filter,
    claimed_spans_filter,
    coverage_kind_filter,
    imported_evidence_filter,
    ticks_filter,
)
from relay.tables.iceberg.checked_scans import CheckedScan
from relay.tables.iceberg.metadata_files import DAMAGE
from relay.tables.offsets import has_offsets
from relay.tables.rows.deleted import KIND_OF_TABLE
from relay.tables.schema import COVERAGE_TABLE, NAMESPACE, OHLC_TABLE, SERIES_TABLES, SPANS_TABLE, TICKS_TABLE

__all__ = [
    "EVIDENCE_TABLES",
    "ROW_TABLES",
    "UNFINISHED",
    "Claims",
    "changes_rows_outside_log",
    "claims_after",
    "lacks_imported_rows",
    "load_evidence",
    "tables_with_removals",
]

EVIDENCE_TABLES = (COVERAGE_TABLE, SPANS_TABLE)
ROW_TABLES = (OHLC_TABLE, *SERIES_TABLES)
"""The tables about whose rows the evidence makes claims."""
UNFINISHED = "-unfinished-rebuild.metadata.json"
"""Ends the name of a version that never exists. The catalog names it while the table's evidence may be too old."""
Claims = dict[tuple[str, int], list[Range]]
"""Time that is claimed to be stored, by ticker and period. The period is 0 except for bars."""
_GroupOf = Callable[[Mapping[str, Any]], Hashable]
_Key = tuple[str, int, Hashable]
"""A ticker, a period, and the group of their evidence."""


def claims_after(catalog: Catalog, name: str, after_ms: int) -> Claims:
    """Return the time of table ``name`` that the evidence has claimed since a moment, or all if it keeps no such past.

    A feed's spans that name a row are left out, because they have no effect without it.
    """
    io = load_file_io(catalog.properties, catalog.properties.get("warehouse"))
    found: Claims = defaultdict(list)
    for evidence, metadata in load_evidence(catalog, name).items():
        for key, ranges in _new_claims(CheckedScan(metadata, io, _filters(name)[evidence]), after_ms, _names_a_row):
            found[key[:2]] += ranges
    return {key: union(ranges) for key, ranges in found.items()}


def load_evidence(catalog: Catalog, name: str) -> dict[str, TableMetadata]:
    """Return the current versions of the tables that make claims about table ``name``."""
    found = {}
    for evidence in _filters(name):
        with suppress(NoSuchTableError):
            found[evidence] = catalog.load_table((NAMESPACE, evidence)).metadata
    return found


def lacks_imported_rows(name: str, version: TableMetadata, evidence: Mapping[str, TableMetadata], io: FileIO) -> bool:
    """Return whether an import has claimed time after a version of its table, which has no row in all that time.

    An import commits its rows first, so later evidence alone does not show that a commit is lost.
    """
    for table in _filters(name).keys() & evidence.keys():
        scan = CheckedScan(evidence[table], io, imported_evidence_filter(_filters(name)[table]))
        for (ticker, period, _), ranges in _new_claims(scan, version.last_updated_ms, _import_name):
            matching = (bars_filter(ticker, period, one) if period else ticks_filter([ticker], one) for one in ranges)
            if not any(len(CheckedScan(version, io, one, ("ticker",), limit=1).to_arrow()) for one in matching):
                return True
    return False


def tables_with_removals(catalog: Catalog, evidence: str, after_ms: int) -> list[str]:
    """Return the tables from which rows were removed after a moment. Earlier ``evidence`` would still claim them."""
    found = []
    for name in ROW_TABLES:
        if evidence not in _filters(name):
            continue
        # A table whose newest version is unreadable can only go back itself.
        with suppress(NoSuchTableError, *DAMAGE):
            snapshots = catalog.load_table((NAMESPACE, name)).snapshots()
            if any(one.timestamp_ms > after_ms and _has_removed_rows(one) for one in snapshots):
                found.append(name)
    return found


def changes_rows_outside_log(snapshot: Snapshot | None) -> bool:
    """Return whether a commit is neither a compaction nor one that a job would repeat from the log."""
    if snapshot is None or snapshot.summary is None:
        return False
    return snapshot.summary.operation != Operation.REPLACE and not has_offsets(snapshot)


def _has_removed_rows(snapshot: Snapshot) -> bool:
    is_append = snapshot.summary is not None and snapshot.summary.operation == Operation.APPEND
    return changes_rows_outside_log(snapshot) and not is_append


def _filters(name: str) -> dict[str, BooleanExpression]:
    if name == OHLC_TABLE:
        return {COVERAGE_TABLE: coverage_kind_filter(of_bars=True)}
    filters = {SPANS_TABLE: claimed_spans_filter(KIND_OF_TABLE[name], (SpanSource.IMPORT, SpanSource.FETCH))}
    if name == TICKS_TABLE:
        filters[COVERAGE_TABLE] = coverage_kind_filter(of_bars=False)
    return filters


def _new_claims(scan: CheckedScan, after_ms: int, group_of: _GroupOf) -> Iterator[tuple[_Key, list[Range]]]:
    """Yield the time that each group of evidence claims now, and did not claim at a moment."""
    metadata = scan.table_metadata
    if metadata.last_updated_ms <= after_ms:
        return
    kept = [entry for entry in metadata.snapshot_log if entry.timestamp_ms <= after_ms]
    then = metadata.snapshot_by_id(kept[-1].snapshot_id) if kept else None
    earlier = _claims(scan.update(snapshot_id=then.snapshot_id), group_of) if then else {}
    for key, ranges in _claims(scan, group_of).items():
        if added := subtract_all(ranges, earlier.get(key, [])):
            yield key, added


def _claims(scan: CheckedScan, group_of: _GroupOf) -> dict[_Key, list[Range]]:
    found = defaultdict[_Key, list[Range]](list)
    for rows in scan.to_arrow_batch_reader():
        for row in rows.to_pylist():
            found[row["ticker"], row.get("period_seconds", 0), group_of(row)] += _claimed_ranges(row)
    return {key: union(ranges) for key, ranges in found.items()}


def _claimed_ranges(row: Mapping[str, Any]) -> list[Range]:
    if "covered" in row:
        return [Range(**span) for span in (*(row["covered"] or ()), *(row.get("provisional") or ()))]
    return [Range(row["start_ns"], row["end_ns"])]


def _names_a_row(row: Mapping[str, Any]) -> bool:
    """Return whether a claim holds only while a certain row is stored."""
    return row.get("first_number") is not None or row.get("last_number") is not None


def _import_name(row: Mapping[str, Any]) -> str:
    return str(row["job_id" if "job_id" in row else "origin"])
