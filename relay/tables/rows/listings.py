"""Folds exchanges' market listings into the current rows, their changes over time, and delistings.

::

    record of a market ── facts differ from the present row ──► a change, valid from its updated_at
    all records of one listing are there ── a market of the exchange is in none ──► it becomes DELISTED

A market is never deleted, an older record never replaces a newer one, and a ticker is never reassigned to another
market. No I/O. Specification: ``proto/spec/0004-tables.md``.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from relay.model.market_names import identifies_market, is_respelling
from relay.tables.schema import SYMBOL_COLUMNS

__all__ = ["TRACKED_COLUMNS", "MergedListings", "merge_listings"]

TRACKED_COLUMNS = (
    "exchange",
    "native_symbol",
    "base_asset",
    "quote_asset",
    "settle_asset",
    "market_type",
    "status",
    "tick_denom",
    "base_denom",
    "quote_denom",
    "min_amount",
    "min_notional",
    "price_increment",
    "amount_increment",
    "supported_periods",
    "alias_of",
    "contract_size",
    "contract_asset",
    "is_inverse",
    "expires_at_ns",
    "listed_at_ns",
    "delisted_at_ns",
)
"""The columns in which a difference is a change of the market. We derive ``history_start_ns``, so it is excluded."""
_DELISTED = "DELISTED"
_ALWAYS_PLAUSIBLE_DELISTINGS = 10
Row = dict[str, Any]


@dataclass(frozen=True, slots=True)
class MergedListings:
    """The result of merging a batch of market records into the table.

    Attributes:
        present: one row a market, ascending by ticker; columns of ``market.symbol_metadata``.
        changes: rows of ``market.symbol_changes`` in the order they happened. Each has the log position of the record
            that revealed the change.
        implausible: the ids of the listings that lack more than half of an exchange's markets (more than ten). They
            delist nothing, because such a listing indicates a failure at the exchange.
    """

    present: pa.Table
    changes: pa.Table
    implausible: tuple[str, ...]


def merge_listings(existing: pa.Table, incoming: pa.Table) -> MergedListings:
    """Fold market records into the present rows.

    Args:
        existing: every present row of the exchanges that ``incoming`` is about.
        incoming: records in the columns of ``market.symbol_metadata``, in any order.

    Cost: a Python object for each row; some thousand rows a listing, once a day.
    """
    present: dict[str, Row] = {row["ticker"]: row for row in existing.to_pylist()}
    records = sorted(incoming.to_pylist(), key=_update_sort_key)
    changes: list[Row] = []
    for record in records:
        _apply_record(record, present, changes)
    listings = _group_into_listings(records)
    implausible = [listing.listing_id for listing in listings if not _delist_vanished(listing, present, changes)]
    rows = [present[ticker] for ticker in sorted(present)]
    return MergedListings(_to_symbol_table(rows), _to_symbol_table(changes), tuple(implausible))


@dataclass(frozen=True, slots=True)
class _Listing:
    """One market list from an exchange. ``place`` is the log position of its last record in this batch."""

    exchange: str
    listing_id: str
    count: int
    place: tuple[int, int]


def _update_sort_key(row: Row) -> tuple[int, int, int]:
    return row["updated_at_ns"], row["log_partition"], row["log_offset"]


def _apply_record(record: Row, present: dict[str, Row], changes: list[Row]) -> None:
    before = present.get(record["ticker"])
    if before is not None and _update_sort_key(before) >= _update_sort_key(record):
        return
    if before is not None and _is_other_market(before, record):
        return
    place = (record["log_partition"], record["log_offset"])
    if before is not None and before["valid_from_ns"] is None:
        # Rows older than the change history: their values become the first entry.
        before = {**before, "valid_from_ns": before["updated_at_ns"]}
        changes.append(_with_log_position(before, place))
    is_same = before is not None and all(before[name] == record[name] for name in TRACKED_COLUMNS)
    since_ns = before["valid_from_ns"] if before is not None and is_same else record["updated_at_ns"]
    present[record["ticker"]] = row = {**record, "valid_from_ns": since_ns}
    if not is_same:
        changes.append(row)


def _is_other_market(before: Row, record: Row) -> bool:
    """Return whether a record describes a different market than its ticker's stored row, and so must be ignored.

    An ingestor that does not know the stored tickers may assign one of them to another market.
    """
    ticker = record["ticker"]
    old = before["native_symbol"]
    new = record["native_symbol"]
    return (
        old != new
        and identifies_market(old, ticker)
        and identifies_market(new, ticker)
        and not is_respelling(old, new, ticker)
    )


def _group_into_listings(records: Iterable[Row]) -> list[_Listing]:
    """Return the listings of a batch, oldest first."""
    found: dict[str, _Listing] = {}
    for row in records:
        if row["listing_id"] and row["listing_count"]:
            place = max((row["log_partition"], row["log_offset"]), _log_position_of(found.get(row["listing_id"])))
            listing = _Listing(row["exchange"], row["listing_id"], row["listing_count"], place)
            found.pop(listing.listing_id, None)
            found[listing.listing_id] = listing
    return list(found.values())


def _log_position_of(listing: _Listing | None) -> tuple[int, int]:
    return listing.place if listing is not None else (-1, -1)


def _delist_vanished(listing: _Listing, present: dict[str, Row], changes: list[Row]) -> bool:
    """Delist the markets that a complete listing lacks. Return False if the listing is implausible."""
    of_exchange = [row for row in present.values() if row["exchange"] == listing.exchange]
    members = [row for row in of_exchange if row["listing_id"] == listing.listing_id]
    if len(members) != listing.count:
        return True
    at_ns = max(row["updated_at_ns"] for row in members)
    # A listing says nothing about a segment that it does not include.
    segments = {row["segment"] for row in members}
    alive = [row for row in of_exchange if row["status"] != _DELISTED and row["segment"] in segments]
    vanished = [r for r in alive if r["listing_id"] != listing.listing_id and r["updated_at_ns"] <= at_ns]
    if len(vanished) > _ALWAYS_PLAUSIBLE_DELISTINGS and 2 * len(vanished) > len(alive):
        return False
    for row in sorted(vanished, key=lambda row: str(row["ticker"])):
        if row["valid_from_ns"] is None:
            changes.append(_with_log_position({**row, "valid_from_ns": row["updated_at_ns"]}, listing.place))
        gone = {**row, "status": _DELISTED, "updated_at_ns": at_ns, "valid_from_ns": at_ns}
        present[row["ticker"]] = gone = _with_log_position(gone, listing.place)
        changes.append(gone)
    return True


def _with_log_position(row: Row, place: tuple[int, int]) -> Row:
    return {**row, "log_partition": place[0], "log_offset": place[1]}


def _to_symbol_table(rows: list[Row]) -> pa.Table:
    return pa.Table.from_pylist(rows, schema=SYMBOL_COLUMNS)
