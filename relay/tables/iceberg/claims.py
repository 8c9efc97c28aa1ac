"""Finds where rows and their evidence would disagree if one table went back to an earlier version."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from pyiceberg.catalog import Catalog
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.expressions import BooleanExpression
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Operation, Snapshot

from relay.model.evidence import SpanSource
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range, subtract_all, union
from relay.tables.filters import claimed_spans_filter, coverage_kind_filter
from relay.tables.iceberg.checked_scans import CheckedScan
from relay.tables.iceberg.commit_order import CommitId, is_ahead_of, newest_commit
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
    "evidence_commits",
    "has_removals_after",
    "is_behind_evidence",
    "tables_with_removals",
]

EVIDENCE_TABLES = (COVERAGE_TABLE, SPANS_TABLE)
ROW_TABLES = (OHLC_TABLE, *SERIES_TABLES)
"""The tables about whose rows the evidence makes claims."""
UNFINISHED = "-unfinished-rebuild.metadata.json"
"""Ends the name of a version that never exists. The catalog names it while the table's evidence may be too old."""
Claims = dict[tuple[str, int], list[Range]]
"""Time that is claimed to be stored, by ticker and period. The period is 0 except for bars."""
_Key = tuple[str, int, bool]
"""A ticker, a period, and whether the claim holds only while a certain row is stored."""


def claims_after(catalog: Catalog, name: str, after_ms: int) -> Claims:
    """Return the time of table ``name`` that the evidence has claimed since a moment, or all if it keeps no such past.

    A feed's spans that name a row are left out, because they have no effect without it.
    """
    found: Claims = defaultdict(list)
    for evidence, matching in _filters(name).items():
        try:
            table = catalog.load_table((NAMESPACE, evidence))
        except NoSuchTableError:
            continue
        if table.metadata.last_updated_ms <= after_ms:
            continue
        then = table.snapshot_as_of_timestamp(after_ms)
        earlier = _claims(table, matching, then.snapshot_id) if then else {}
        for key, ranges in _claims(table, matching, None).items():
            found[key[:2]] += subtract_all(ranges, earlier.get(key, []))
    return {key: union(ranges) for key, ranges in found.items() if ranges}


def evidence_commits(catalog: Catalog, name: str) -> dict[str, CommitId]:
    """Return the newest commit of each table that makes claims about table ``name``."""
    evidence = _filters(name) if name in ROW_TABLES else ()
    return {one: newest_commit(catalog.load_table((NAMESPACE, one)).metadata) for one in evidence}


def is_behind_evidence(catalog: Catalog, name: str, version: TableMetadata) -> bool:
    """Return whether an import has committed to table ``name`` after this version of it."""
    for evidence in EVIDENCE_TABLES:
        # A power cut can damage the newest commit of the evidence too.
        with suppress(NoSuchTableError, *DAMAGE):
            if is_ahead_of(catalog.load_table((NAMESPACE, evidence)).metadata, name, version):
                return True
    return False


def tables_with_removals(catalog: Catalog, evidence: str, version: TableMetadata) -> list[str]:
    """Return the tables from which rows were removed after a version of ``evidence``, which still claims them."""
    found = []
    for name in ROW_TABLES:
        # A table whose newest version is unreadable can only go back itself.
        with suppress(NoSuchTableError, *DAMAGE):
            if has_removals_after(name, catalog.load_table((NAMESPACE, name)).metadata, evidence, version):
                found.append(name)
    return found


def has_removals_after(name: str, rows: TableMetadata, evidence: str, version: TableMetadata) -> bool:
    """Return whether a version of table ``name`` lacks rows that were removed after a version of ``evidence``."""
    if evidence not in _filters(name):
        return False
    # Before format 24, only snapshots showed a removal.
    later = (one for one in rows.snapshots if one.timestamp_ms > version.last_updated_ms)
    return is_ahead_of(rows, evidence, version) or any(map(_has_removed_rows, later))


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
    if KINDS[KIND_OF_TABLE[name]].storage.table != name:
        # No evidence is about the rows that arrived late.
        return {}
    filters = {SPANS_TABLE: claimed_spans_filter(KIND_OF_TABLE[name], (SpanSource.IMPORT, SpanSource.FETCH))}
    if name == TICKS_TABLE:
        filters[COVERAGE_TABLE] = coverage_kind_filter(of_bars=False)
    return filters


def _claims(table: Table, matching: BooleanExpression, snapshot_id: int | None) -> dict[_Key, list[Range]]:
    found = defaultdict[_Key, list[Range]](list)
    scan = CheckedScan(table.metadata, table.io, matching, snapshot_id=snapshot_id)
    for rows in scan.to_arrow_batch_reader():
        for row in rows.to_pylist():
            for key, span in _claims_of_row(row):
                found[key].append(span)
    return {key: union(ranges) for key, ranges in found.items()}


def _claims_of_row(row: Mapping[str, Any]) -> Iterator[tuple[_Key, Range]]:
    if "covered" in row:
        for span in (*(row["covered"] or ()), *(row.get("provisional") or ())):
            yield (row["ticker"], row["period_seconds"], False), Range(**span)
    else:
        names_a_row = row["first_number"] is not None or row["last_number"] is not None
        yield (row["ticker"], 0, names_a_row), Range(row["start_ns"], row["end_ns"])
