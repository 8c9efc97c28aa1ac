"""Converts each type of result to an Arrow table and a reply's header, and back.

Modules that load Arrow are imported on use, because every process that imports ``relay.tables`` loads this one.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, NamedTuple

from relay.model.ranges import Range, from_wire, to_wire
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.read_pb2 import ReadPart
from relay.tables.check_results import CheckResult, results_from_json, results_to_json
from relay.tables.values import CoverageRow, PrematureRange, StoredSeries

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.model.evidence import Run
    from relay.tables.rows.coverage import SeriesCoverage

__all__ = [
    "AsBarsAtHead",
    "AsCheckResults",
    "AsCheckedRanges",
    "AsCount",
    "AsCoverageRows",
    "AsFlag",
    "AsInventory",
    "AsMarkets",
    "AsMarketsAtSnapshot",
    "AsOffsets",
    "AsPage",
    "AsPeriods",
    "AsPrematureRanges",
    "AsRanges",
    "AsRuns",
    "AsSeriesCoverage",
    "AsSnapshotId",
    "AsSortedBars",
    "AsTable",
    "AsTicks",
    "ResultCodec",
    "TableReply",
    "no_changes",
    "no_listings",
    "no_minutes",
    "no_verdicts",
    "unchecked_files",
]

_CHECKED_MAX = 1_000


class TableReply(NamedTuple):
    """The rows of all pages, the first page's header, and the arguments of the call."""

    rows: pa.Table
    header: ReadPart
    arguments: Mapping[str, Any]


class ResultCodec[R](ABC):
    """The wire format of one type of result."""

    @abstractmethod
    def encode(self, value: R, header: ReadPart, /) -> pa.Table:
        """Return one page's result as rows, and put the rest of it into the header."""

    @abstractmethod
    def decode(self, reply: TableReply) -> R:
        """Return the result of a whole read."""


class AsTable(ResultCodec["pa.Table"]):
    """Rows that travel as they are."""

    def encode(self, value: pa.Table, _header: ReadPart, /) -> pa.Table:
        return value

    def decode(self, reply: TableReply) -> pa.Table:
        return reply.rows


class AsSortedBars(AsTable):
    """Bars of several periods. They are sorted again, because pages are cut by time."""

    def decode(self, reply: TableReply) -> pa.Table:
        from relay.tables.schema import OHLC_KEY

        return reply.rows.sort_by([(name, "ascending") for name in OHLC_KEY])


class AsTicks(AsTable):
    """Trades in this release's columns, whichever release the reader has."""

    def decode(self, reply: TableReply) -> pa.Table:
        from relay.tables.schema import TICKS_COLUMNS, conform_to_schema

        return conform_to_schema(reply.rows, TICKS_COLUMNS)


class AsPage(ResultCodec["tuple[pa.Table, int]"]):
    """The rows of one page, and the time at which the next begins."""

    def encode(self, value: tuple[pa.Table, int], _header: ReadPart, /) -> pa.Table:
        return value[0]

    def decode(self, reply: TableReply) -> tuple[pa.Table, int]:
        return reply.rows, reply.header.next_start or reply.arguments["within"].end_ns


class AsBarsAtHead(ResultCodec["tuple[pa.Table, int, Sequence[int]]"]):
    """Bars, with the ids of snapshots in the header."""

    def encode(self, value: tuple[pa.Table, int, Sequence[int]], header: ReadPart, /) -> pa.Table:
        bars, header.snapshot_id, unseen = value
        header.unseen_snapshot_ids.extend(unseen)
        return bars

    def decode(self, reply: TableReply) -> tuple[pa.Table, int, Sequence[int]]:
        return reply.rows, reply.header.snapshot_id, list(reply.header.unseen_snapshot_ids)


class AsSnapshotId(ResultCodec["int"]):
    """An id in the header, and no rows."""

    def encode(self, value: int, header: ReadPart, /) -> pa.Table:
        header.snapshot_id = value
        return _table_from_rows([])

    def decode(self, reply: TableReply) -> int:
        return reply.header.snapshot_id


class AsCount(ResultCodec["int"]):
    """A count, sent as one row for each page, which the client adds up."""

    def encode(self, value: int, _header: ReadPart, /) -> pa.Table:
        return _table_from_columns(count=[value])

    def decode(self, reply: TableReply) -> int:
        return sum(reply.rows["count"].to_pylist())


class AsPeriods(ResultCodec["list[int]"]):
    """One row for each period."""

    def encode(self, value: list[int], _header: ReadPart, /) -> pa.Table:
        return _table_from_columns(period_seconds=value)

    def decode(self, reply: TableReply) -> list[int]:
        return list(reply.rows["period_seconds"].to_pylist())


class AsOffsets(ResultCodec["Mapping[int, int]"]):
    """One row for each partition of a log."""

    def encode(self, value: Mapping[int, int], _header: ReadPart, /) -> pa.Table:
        return _table_from_columns(partition=list(value), offset=list(value.values()))

    def decode(self, reply: TableReply) -> Mapping[int, int]:
        return {row["partition"]: row["offset"] for row in reply.rows.to_pylist()}


class AsRanges(ResultCodec["list[Range]"]):
    """One row for each range."""

    def encode(self, value: list[Range], _header: ReadPart, /) -> pa.Table:
        return _table_from_rows({"start": one.start_ns, "end": one.end_ns} for one in value)

    def decode(self, reply: TableReply) -> list[Range]:
        return [Range(row["start"], row["end"]) for row in reply.rows.to_pylist()]


class AsCheckedRanges(ResultCodec["list[Range]"]):
    """Encodes the ranges in which a stored book is known to be valid.

    Only the longest fit into the header. Outside those, the client rebuilds the book to find its holes.
    """

    def encode(self, value: list[Range], header: ReadPart, /) -> pa.Table:
        longest = sorted(value, key=lambda one: one.start_ns - one.end_ns)[:_CHECKED_MAX]
        header.checked.extend(to_wire(sorted(longest)))
        return _table_from_rows([])

    def decode(self, reply: TableReply) -> list[Range]:
        return from_wire(reply.header.checked)


class AsRuns(ResultCodec["tuple[list[Run], int]"]):
    """One row for each run, with the count of unnumbered rows in the header."""

    def encode(self, value: tuple[list[Run], int], header: ReadPart, /) -> pa.Table:
        runs, header.unnumbered = value
        return _table_from_rows(run._asdict() for run in runs)

    def decode(self, reply: TableReply) -> tuple[list[Run], int]:
        from relay.model.evidence import Run

        return [Run(**row) for row in reply.rows.to_pylist()], reply.header.unnumbered


class AsSeriesCoverage(ResultCodec["SeriesCoverage"]):
    """One row with the lists of covered and provisional ranges."""

    def encode(self, value: SeriesCoverage, _header: ReadPart, /) -> pa.Table:
        return _table_from_rows([asdict(value)])

    def decode(self, reply: TableReply) -> SeriesCoverage:
        from relay.tables.rows.coverage import ProvisionalFetch, SeriesCoverage

        [row] = reply.rows.to_pylist()
        fetches = tuple(ProvisionalFetch(**_with_span(fetch)) for fetch in row["provisional"])
        return SeriesCoverage(tuple(Range(**span) for span in row["covered"]), fetches)


class AsCoverageRows(ResultCodec["Sequence[CoverageRow]"]):
    """One row for each batch."""

    def encode(self, value: Sequence[CoverageRow], _header: ReadPart, /) -> pa.Table:
        return _table_from_rows(map(asdict, value))

    def decode(self, reply: TableReply) -> Sequence[CoverageRow]:
        from relay.tables.rows.coverage import coverage_row

        return [coverage_row(row) for row in reply.rows.to_pylist()]


class AsPrematureRanges(ResultCodec["Sequence[PrematureRange]"]):
    """One row for each range of a series."""

    def encode(self, value: Sequence[PrematureRange], _header: ReadPart, /) -> pa.Table:
        return _table_from_rows(map(asdict, value))

    def decode(self, reply: TableReply) -> Sequence[PrematureRange]:
        return [PrematureRange(**_with_span(row)) for row in reply.rows.to_pylist()]


class AsInventory(ResultCodec["list[StoredSeries]"]):
    """One row for each series."""

    def encode(self, value: list[StoredSeries], _header: ReadPart, /) -> pa.Table:
        from relay.tables.rows.inventories import inventory_table

        return inventory_table(value)

    def decode(self, reply: TableReply) -> list[StoredSeries]:
        from relay.tables.rows.inventories import table_to_inventory

        return table_to_inventory(reply.rows)


class AsCheckResults(ResultCodec["list[CheckResult]"]):
    """One row of JSON for each result."""

    def encode(self, value: list[CheckResult], _header: ReadPart, /) -> pa.Table:
        return _table_from_columns(witnesses=[results_to_json([one]) for one in value])

    def decode(self, reply: TableReply) -> list[CheckResult]:
        return [one for text in reply.rows["witnesses"].to_pylist() for one in results_from_json(text)]


class AsMarkets(ResultCodec["Sequence[Market]"]):
    """One serialized message for each market."""

    def encode(self, value: Sequence[Market], _header: ReadPart, /) -> pa.Table:
        import pyarrow as pa

        return _table_from_columns(market=pa.array([market.SerializeToString() for market in value], pa.binary()))

    def decode(self, reply: TableReply) -> Sequence[Market]:
        return [Market.FromString(one) for one in reply.rows["market"].to_pylist()]


class AsMarketsAtSnapshot(ResultCodec["tuple[Sequence[Market], int]"]):
    """Markets, with their table's snapshot id in the header."""

    def encode(self, value: tuple[Sequence[Market], int], header: ReadPart, /) -> pa.Table:
        markets, header.snapshot_id = value
        return AsMarkets().encode(markets, header)

    def decode(self, reply: TableReply) -> tuple[Sequence[Market], int]:
        return AsMarkets().decode(reply), reply.header.snapshot_id


class AsFlag(ResultCodec[bool]):
    """A boolean, sent as one column of a single row."""

    def __init__(self, column: str) -> None:
        self._column = column

    def encode(self, value: bool, _header: ReadPart, /) -> pa.Table:
        return _table_from_rows([{self._column: value}])

    def decode(self, reply: TableReply) -> bool:
        return bool(reply.rows[self._column][0].as_py())


def no_verdicts(_arguments: Mapping[str, Any]) -> pa.Table:
    """Return the result for a reader that is too old to serve verdicts."""
    from relay.tables.schema import VERDICTS_COLUMNS

    return VERDICTS_COLUMNS.empty_table()


def no_listings(_arguments: Mapping[str, Any]) -> pa.Table:
    """Return the result for a reader that is too old to serve the mapping of assets."""
    from relay.tables.schema import ASSETS_COLUMNS

    return ASSETS_COLUMNS.empty_table()


def no_changes(_arguments: Mapping[str, Any]) -> pa.Table:
    """Return the result for a reader that is too old to tell when recordings began and ended."""
    from relay.tables.schema import RECORDED_COLUMNS

    return RECORDED_COLUMNS.empty_table()


def no_minutes(_arguments: Mapping[str, Any]) -> pa.Table:
    """Return the result for a reader that is too old to serve summaries."""
    from relay.tables.schema import MINUTES_READ_COLUMNS

    return MINUTES_READ_COLUMNS.empty_table()


def unchecked_files(arguments: Mapping[str, Any]) -> list[CheckResult]:
    """Return the result for a reader that is too old to check files."""
    skipped = CheckResult.skipped("files", "the reader is too old; upgrade it", is_independent=False)
    return [skipped for _ in arguments["tickers"]]


def _table_from_rows(rows: Iterable[Mapping[str, Any]]) -> pa.Table:
    import pyarrow as pa

    return pa.Table.from_pylist(list(rows))


def _table_from_columns(**columns: object) -> pa.Table:
    import pyarrow as pa

    return pa.table(columns)


def _with_span(row: dict[str, Any]) -> dict[str, Any]:
    return row | {"span": Range(**row["span"])}
