"""What is called complete equals the exchange's list, and what has evidence is called complete."""

import os
from collections import Counter

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from relay.model.evidence import Span, SpanSource
from relay.model.kinds.registry import TICK
from relay.model.ranges import subtract
from relay.model.tickers import parse_ticker
from relay.tables import TableSettings
from relay.tables.offsets import SourceOffsets
from relay.tables.reader import open_tables
from relay.tables.rows.spans import latest_spans, span_row, spans_table
from relay.tables.schema import GAPS_COLUMNS, GAPS_TABLE, SPANS_COLUMNS
from relay_client.stored.tick_flows import read_completeness_and_rows
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.recordings import TICKER, Life
from tests.support.seeds import seeds
from tests.support.stored.empty_tables import copied_tables

NUMBER_COLUMNS = TICK.storage.number_columns
SEEDS = 1_000 if os.environ.get("MARKET_RELAY_RANDOM_EXAMPLES") else 25


class MemoryTables:
    def __init__(self):
        self.times, self.gaps = {}, GAPS_COLUMNS.empty_table()
        self.spans = self.imported = SPANS_COLUMNS.empty_table()
        self.lake = self

    def store(self, decoded):
        self.times |= zip(*(decoded.ticks[name].to_pylist() for name in NUMBER_COLUMNS.names), strict=True)
        self.gaps = pa.concat_tables([self.gaps, decoded.gaps])
        self.spans = latest_spans(pa.concat_tables([self.spans, decoded.spans]))

    def store_file(self, trades):
        self.times |= {t.number: t.time_ns for t in trades}
        span = Span(trades[0].time_ns, trades[-1].time_ns + 1, trades[0].number, trades[-1].number)
        row = span_row(TICKER, span, source=SpanSource.IMPORT, origin="file")
        self.imported = pa.concat_tables([self.imported, spans_table([row])])

    def snapshot(self, kind):
        return None

    def prepare(self, kind, ticker, *, within):
        pass

    def read_gaps_of(self, tickers):
        return self.gaps

    def read_spans_of(self, kind, tickers, *, within):
        touches = (pc.field("start_ns") < within.end_ns) & (pc.field("end_ns") >= within.start_ns)
        return pa.concat_tables([self.spans, self.imported]).filter(touches)

    def read_records(self, kind, tickers, *, within):
        return self._rows(n for n, ns in self.times.items() if within.start_ns <= ns < within.end_ns)

    def read_neighbors(self, kind, ticker, *, within):
        before = sorted(n for n, ns in self.times.items() if ns < within.start_ns)
        return self._rows(before[-1:] + sorted(n for n, ns in self.times.items() if ns >= within.end_ns)[:1])

    def _rows(self, numbers):
        return pa.Table.from_pylist([{"trade_number": n, "time_ns": self.times[n]} for n in numbers], NUMBER_COLUMNS)


class RealTables:
    def __init__(self, folder):
        self._folder = folder
        self._settings = TableSettings(f"sqlite:///{folder}/catalog.db", f"file://{folder}/warehouse")
        self._writer, self.lake = copied_tables(self._settings), open_tables(self._settings)

    def store(self, decoded):
        reached = SourceOffsets("ticks", "c", "t")
        if len(decoded.gaps):
            self._writer.append(GAPS_TABLE, decoded.gaps, reached=reached, batch_id=1)
        if len(decoded.spans):
            self._writer.merge_spans(decoded.spans)
        if len(decoded.ticks):
            self._writer.append_ticks(decoded.ticks, reached=reached, batch_id=1)

    def store_file(self, trades):
        path = self._folder / "trades.csv"
        lines = (f"{t.number},{t.time_ns},5,1,buy\n" for t in trades)
        path.write_text("id,timestamp,price,amount,side\n" + "".join(lines))
        run_import(ImportRequest([path], parse_ticker(TICKER)), self._settings)


def check(seed, tables, *, seconds, every, ranges):
    life, seen = Life(seed, store=tables.store, store_file=tables.store_file), Counter()
    for second, _ in enumerate(life.run(seconds), 1):
        for span in life.ranges(0 if second % every else ranges):
            report, rows = read_completeness_and_rows(tables.lake, TICK, TICKER, span, now_ns=2**62)
            stored = set(rows["trade_number"].to_pylist())
            for part in subtract(span, report.missing_ranges):
                assert stored.issuperset(life.ids_in(part)), (seed, span, part)
                assert part.end_ns <= life.now_ns, (seed, part)
            assert report.is_complete or not life.has_evidence(span), (seed, span, report)
            assert report.is_complete == (not report.missing_ranges)
            seen[report.is_complete, bool(stored)] += 1
    return seen


def test_in_memory():
    seen = sum((check(seed, MemoryTables(), seconds=300, every=20, ranges=8) for seed in range(SEEDS)), Counter())
    assert len(seen) == 4
    assert min(seen.values()) > 4 * SEEDS


@pytest.mark.parametrize("seed", seeds(1, new=28))
def test_in_iceberg_tables_with_real_imports(seed, tmp_path):
    seen = check(seed, RealTables(tmp_path), seconds=200, every=50, ranges=12)
    assert {is_complete for is_complete, _ in seen} == {True, False}
