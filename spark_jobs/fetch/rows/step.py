"""The step of the job for fetched rows: decodes records and writes data files, which the driver then commits."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from relay.errors import PeerError
from relay.model.kinds.registry import BOOK
from relay.model.periods import DAY_NS
from relay.protocol.codes import ErrorCode, RejectReason
from relay.protocol.envelope import EnvelopeError
from relay.tables.store.batches import FetchBatch, UncommittedFetches
from relay.tables.store.pending import IncompatibleRowsError, PendingWrite
from relay.tables.store.table_version import TableVersion
from relay.tables.store.write import Policy, SharedFiles, store
from spark_jobs.fetch.rows.decode import FetchedRecord, progress_receipt_row, read_fetched
from spark_jobs.runtime.records import iter_raw_records, quarantine_row, sort_in_log_order

__all__ = ["FetchedRowsParameters", "FetchedRowsResult", "fetched_rows_step"]

_DAMAGED = (ErrorCode.STORAGE, "the table of this kind is damaged; `relay status` says how to restore it")
_SMALL_ROWS = 900
"""The most rows that a small fetch has for each day. Files are by day, so its own ones would be tiny.

A full page of a busy market's trades has more rows. A month of funding or of open interest has fewer.
"""
_PAGED_RECORDS_MIN = 16
_PAGE_ROWS_MAX = 5_000
"""A fetch that has logged that many records of at most this size is paging through an API, which takes long."""


class FetchedRowsParameters(NamedTuple):
    """The table of each kind, unless it is damaged, and the timestamp for quarantine rows."""

    tables: Mapping[str, TableVersion]
    seen_at_us: int


class FetchedRowsResult(NamedTuple):
    """One shard's part of the commits; ``written`` is by table. The two flags are about all its fetches."""

    written: dict[str, list[PendingWrite]]
    receipts: list[dict[str, Any]]
    quarantine: list[dict[str, Any]]
    are_small: bool = True
    are_paging: bool = True


def fetched_rows_step(
    state: bytes, parameters: FetchedRowsParameters, records: pa.Table
) -> tuple[bytes, FetchedRowsResult]:
    """Write the rows that the tables lack. A shard has all records of its tickers."""
    result = FetchedRowsResult({}, [], [])
    attempts = defaultdict[tuple[str, str, str, int], list[FetchedRecord]](list)
    for record in iter_raw_records(sort_in_log_order(records)):
        try:
            fetched = read_fetched(record)
        except (ValueError, PeerError) as error:
            reason = error.reason if isinstance(error, EnvelopeError) else RejectReason.INVALID_FIELD
            result.quarantine.append(quarantine_row(record, str(reason), error, seen_at_us=parameters.seen_at_us))
        else:
            message = fetched.message
            attempts[message.kind, message.ticker, message.job_id, message.attempt].append(fetched)
    uncommitted = defaultdict[tuple[str, str], UncommittedFetches](UncommittedFetches)
    tables = parameters.tables
    if len(attempts) > 1:
        tables = {kind: tables[kind].with_cached_keys() for kind in tables.keys() & {key[0] for key in attempts}}
    shared = {kind: SharedFiles(table) for kind, table in tables.items()}
    # Attempts may be years apart. They are matched separately, because a lookup reads the whole time of its batch.
    for (kind, ticker, _, _), own in attempts.items():
        refusal: tuple[str, str] | None = _DAMAGED
        if kind in tables:
            files = shared[kind] if _is_small(own) else None
            refusal = _store_attempt(own, tables[kind], uncommitted[kind, ticker], files, result)
        result.receipts.append(progress_receipt_row(own, refusal=refusal))
    for kind, table in tables.items():
        if table.name in result.written:
            result.written[table.name].append(shared[kind].write())
    are_small = all(map(_is_small, attempts.values()))
    return state, result._replace(are_small=are_small, are_paging=all(map(_is_paging, attempts.values())))


def _is_paging(records: Sequence[FetchedRecord]) -> bool:
    newest = records[-1].message
    is_under_way = newest.batch_index >= _PAGED_RECORDS_MIN and not newest.is_last
    return is_under_way and all(len(one.rows) <= _PAGE_ROWS_MAX for one in records)


def _is_small(records: Sequence[FetchedRecord]) -> bool:
    times = np.concatenate([one.rows["time_ns"].to_numpy() for one in records])
    return len(times) <= _SMALL_ROWS * max(1, len(np.unique(times // DAY_NS)))


def _store_attempt(
    records: Sequence[FetchedRecord],
    table: TableVersion,
    uncommitted: UncommittedFetches,
    shared: SharedFiles | None,
    result: FetchedRowsResult,
) -> tuple[str, str] | None:
    """Add an attempt's files and spans to the result, or return the error code and text of its refusal."""
    messages = [one.message for one in records]
    batch = FetchBatch(table, pa.concat_tables(one.rows for one in records), messages, uncommitted)
    is_unnumbered = messages[0].kind == BOOK.name or any(one.is_unnumbered for one in messages)
    try:
        pending = store(batch, Policy.FILL if is_unnumbered else Policy.APPEND, shared=shared)
    except IncompatibleRowsError as error:
        return ErrorCode.REQUEST_CONFLICT, str(error)
    result.written.setdefault(table.name, []).append(pending)
    return None
