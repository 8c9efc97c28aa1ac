"""The tables, read through ``relay reader`` (spec 0029)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import pyarrow as pa

from relay.errors import PeerError
from relay.model.evidence import Run
from relay.model.kinds.kind import Kind
from relay.model.ranges import Range, from_wire, subtract
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.read_pb2 import ReadPart, ReadRequest
from relay.tables.port import CoverageRow, PrematureRange, StoredSeries, TableReader
from relay.tables.rows.coverage import ProvisionalFetch, SeriesCoverage, coverage_row
from relay.tables.rows.inventories import series_in
from relay.tables.schema import OHLC_KEY, TICKS_COLUMNS, VERDICTS_COLUMNS, fitted
from relay.tables.verify.results import CheckResult
from relay.tables.verify.verdicts import results_from_json
from relay_client.common.reader_link import ReaderLink
from relay_client.common.settings import ClientSettings

__all__ = ["RemoteTables"]


class RemoteTables(TableReader):
    """The reads of ``LocalTableReader``, made through a reader process. One thread at a time."""

    catalog_changes = 0

    def __init__(self, endpoints: Sequence[str], settings: ClientSettings) -> None:
        self._link = ReaderLink(endpoints, settings)

    def close(self) -> None:
        self._link.close()

    def coverage(self, ticker: str, period_seconds: int, *, within: Range) -> Sequence[Range]:
        return list(self.series_coverage(ticker, period_seconds, within=within).covered)

    def series_coverage(self, ticker: str, period_seconds: int, *, within: Range) -> SeriesCoverage:
        [row] = self._read("COVERAGE", ticker, within, period_seconds=period_seconds)[0].to_pylist()
        fetches = tuple(ProvisionalFetch(**_with_span(fetch)) for fetch in row["provisional"])
        return SeriesCoverage(tuple(Range(**span) for span in row["covered"]), fetches)

    def job_coverage(self, job_ids: Sequence[str]) -> Sequence[CoverageRow]:
        return [coverage_row(row) for row in self._read("JOB_COVERAGE", job_ids=job_ids)[0].to_pylist()]

    def premature_ranges(self, *, settling_seconds: int | None = None) -> Sequence[PrematureRange]:
        rows, _ = self._read("PREMATURE_RANGES", settling_seconds=settling_seconds)
        return [PrematureRange(**_with_span(row)) for row in rows.to_pylist()]

    def unproven_ranges(self) -> Sequence[PrematureRange]:
        rows, _ = self._read("PREMATURE_RANGES", unproven=True)
        return [PrematureRange(**_with_span(row)) for row in rows.to_pylist()]

    def log_reached(self, cluster_id: str, topic_id: str) -> Mapping[int, int]:
        rows, _ = self._read("LOG_REACHED", cluster_id=cluster_id, topic_id=topic_id)
        return {row["partition"]: row["offset"] for row in rows.to_pylist()}

    def bars_snapshot_id(self) -> int:
        return self._read("SNAPSHOT")[1].snapshot_id

    def count_bars(self, ticker: str, period_seconds: int, *, within: Range) -> int:
        return sum(self._read("BAR_COUNT", ticker, within, period_seconds=period_seconds)[0]["count"].to_pylist())

    def nth_bar_start_ns(self, ticker: str, period_seconds: int, *, within: Range, n: int) -> int | None:
        bars = self.read_bars(ticker, period_seconds, within=within, limit=n)
        return int(bars["start"][n - 1].value) * 1000 if len(bars) == n else None

    def read_bars(
        self,
        ticker: str,
        period_seconds: int,
        *,
        within: Range,
        limit: int | None = None,
        snapshot_id: int | None = None,
    ) -> pa.Table:
        bars, _ = self._read(
            "BARS", ticker, within, period_seconds=period_seconds, limit=limit, at_snapshot_id=snapshot_id
        )
        return bars

    def read_bars_since(
        self,
        ticker: str,
        period_seconds: int,
        *,
        within: Range,
        limit: int | None = None,
        snapshot_ids: Sequence[int] = (),
    ) -> tuple[pa.Table, int, Sequence[int]]:
        bars, first = self._read(
            "BARS", ticker, within, period_seconds=period_seconds, limit=limit, snapshot_ids=snapshot_ids
        )
        return bars, first.snapshot_id, list(first.unseen_snapshot_ids)

    def read_ticks(self, ticker: str, *, within: Range, limit: int | None = None) -> pa.Table:
        return fitted(self._read("TICKS", ticker, within, limit=limit)[0], TICKS_COLUMNS)

    def read_records(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> pa.Table:
        parts = [self._read("RECORDS", one, within, data_kind=kind.name)[0] for one in sorted(tickers)]
        return fitted(pa.concat_tables(parts), kind.storage.columns)

    def read_numbers(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        return self._read("TICK_NUMBERS", ticker, within, data_kind=kind.name)[0]

    def snapshot(self, kind: Kind) -> None:
        """A reader keeps no version of a table for its clients."""

    def prepare(self, kind: Kind, ticker: str, *, within: Range) -> None:
        """A reader does so by itself."""

    def read_page(
        self, kind: Kind, ticker: str, *, within: Range, rows: int, columns: pa.Schema | None = None
    ) -> tuple[pa.Table, int]:
        bounds: dict[str, Any] = {"start": max(0, within.start_ns), "end": max(0, within.end_ns)}
        request = ReadRequest(kind="RECORDS", ticker=ticker, data_kind=kind.name, page_rows=rows, **bounds)
        request.takes_new_columns = True
        request.columns.extend(columns.names if columns else ())
        page, header = self._link.read(request, is_one_page=True)
        return fitted(page, columns or kind.storage.columns), header.next_start or within.end_ns

    def read_runs(self, kind: Kind, ticker: str, *, within: Range) -> tuple[list[Run], int]:
        rows, header = self._read("RUNS", ticker, within, data_kind=kind.name)
        return [Run(**row) for row in rows.to_pylist()], header.unnumbered

    def read_spans_of(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> pa.Table:
        return pa.concat_tables(self.read_spans(kind, ticker, within=within) for ticker in tickers)

    def read_gaps_of(self, tickers: Sequence[str]) -> pa.Table:
        return pa.concat_tables(map(self.read_gaps, tickers))

    def read_neighbors(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        return self._read("NEIGHBORS", ticker, within, data_kind=kind.name)[0]

    def read_doubts(self, kind: Kind, ticker: str, *, within: Range) -> list[Range]:
        return subtract(within, from_wire(self._read("NEIGHBORS", ticker, within, data_kind=kind.name)[1].checked))

    def read_incomplete(self, ticker: str, *, within: Range) -> list[Range]:
        return _ranges(self._read_if_served("BOOK_INCOMPLETE", within, ticker=ticker))

    def read_repeats(self, ticker: str, *, within: Range) -> list[Range]:
        return _ranges(self._read_if_served("BOOK_REPEATS", within, ticker=ticker))

    def read_spans(self, kind: Kind, ticker: str, *, within: Range) -> pa.Table:
        return self._read("SPANS", ticker, within, data_kind=kind.name)[0]

    def inventory(self, pattern: str, *, kind: str = "", since_ns: int = 0) -> list[StoredSeries]:
        since = Range(since_ns, since_ns)
        rows, _ = self._read("INVENTORY", within=since, text=pattern, data_kind=kind)
        return series_in(rows)

    def check_data_files(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> list[CheckResult]:
        if (rows := self._read_if_served("FILES", within, data_kind=kind.name, tickers=tickers)) is None:
            return [CheckResult("files", silence="the reader is too old; upgrade it", is_independent=False)] * len(
                tickers
            )
        return [said for text in rows["witnesses"].to_pylist() for said in results_from_json(text)]

    def read_verdicts(self, pattern: str, *, within: Range, verdict: str = "", names: Sequence[str] = ()) -> pa.Table:
        rows = self._read_if_served("VERDICTS", within, text=pattern, verdict=verdict, columns=names)
        return VERDICTS_COLUMNS.empty_table() if rows is None else rows

    def stored_periods(self, ticker: str, *, within: Range) -> list[int]:
        return list(self._read("STORED_PERIODS", ticker, within)[0]["period_seconds"].to_pylist())

    def is_stored(self, ticker: str) -> bool:
        return bool(self._read("IS_STORED", ticker)[0]["is_stored"][0].as_py())

    def is_imported(self, ticker: str) -> bool:
        return bool(self._read("IS_STORED", ticker)[0]["is_imported"][0].as_py())

    def read_gaps(self, ticker: str) -> pa.Table:
        return self._read("GAPS", ticker)[0]

    def disagreements(self, ticker: str, *, within: Range) -> pa.Table:
        return self._read("DISAGREEMENTS", ticker, within)[0].sort_by([(name, "ascending") for name in OHLC_KEY])

    def markets(
        self, *, ticker: str = "", exchange: str = "", text: str = "", limit: int = 100
    ) -> tuple[Sequence[Market], int]:
        rows, first = self._read("MARKETS", ticker, exchange=exchange, text=text, limit=limit)
        return [Market.FromString(one) for one in rows["market"].to_pylist()], first.snapshot_id

    def market_changes(self, ticker: str) -> Sequence[Market]:
        return [Market.FromString(one) for one in self._read("MARKET_CHANGES", ticker)[0]["market"].to_pylist()]

    def markets_at(self, at_ns: int, *, exchange: str = "") -> Sequence[Market]:
        rows, _ = self._read("MARKETS_AT", within=Range(at_ns, at_ns), exchange=exchange)
        return [Market.FromString(one) for one in rows["market"].to_pylist()]

    def _read_if_served(self, kind: str, within: Range, **fields: Any) -> pa.Table | None:
        """Return None if the reader is older than this kind of read."""
        try:
            return self._read(kind, within=within, **fields)[0]
        except PeerError as error:
            if error.code != ErrorCode.NOT_IMPLEMENTED:
                raise
        return None

    def _read(
        self, kind: str, ticker: str = "", within: Range | None = None, **fields: Any
    ) -> tuple[pa.Table, ReadPart]:
        if within is not None:
            fields |= {"start": max(0, within.start_ns), "end": max(0, within.start_ns, within.end_ns)}
        return self._link.read(ReadRequest(kind=kind, ticker=ticker, takes_new_columns=True, **fields))


def _ranges(rows: pa.Table | None) -> list[Range]:
    return [] if rows is None else [Range(row["start"], row["end"]) for row in rows.to_pylist()]


def _with_span(row: dict[str, Any]) -> dict[str, Any]:
    return row | {"span": Range(**row["span"])}
