"""The inventory names the source of every row, and a deletion takes exactly the rows of one."""

import pyarrow as pa
import pytest

from relay.errors import SettingsError
from relay.model.evidence import Span, SpanSource, source_of
from relay.model.kinds.kind import time_number
from relay.model.kinds.matching import SAME_RECORD_NS
from relay.model.kinds.registry import FUNDING
from relay.model.ranges import Range
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from tests.integration.spark_jobs.imports.test_import import BTC, EVERYTHING, bar_file, span
from tests.integration.spark_jobs.upkeep.test_deletion import between, lake, traded
from tests.support.stored.lake import FIRST_DAY_NS, ticks

__all__ = ["lake"]

TRADES = {
    "feed": {},
    "api": {"fetched_from": "api", "backfill": True},
    "archive:binance": {"fetched_from": "archive:binance", "backfill": True},
    "unknown": {"backfill": True},
    "file:a b.csv": {"imported_from": "a b.csv", "log_partition": -1},
}
HOUR_NS = 3_600 * 10**9


def add_rows(lake, name, rows, **values):
    for column, value in values.items():
        field = rows.schema.field(column)
        same = pa.repeat(pa.scalar(value, field.type), len(rows))
        rows = rows.set_column(rows.schema.get_field_index(column), field, same)
    lake.writer.commit_series(name, [store(FeedBatch(lake.writer.version(name), rows), Policy.APPEND)])


def sources(lake, kind):
    return {own.name: own.rows for one in lake.reader.inventory(BTC, kind=kind) for own in one.sources}


def test_each_source_of_trades_is_listed_and_can_be_deleted_alone(lake):
    for index, values in enumerate(TRADES.values()):
        add_rows(lake, "ticks", ticks(range(10 * index, 10 * index + 10)), **values)
    [series] = lake.reader.inventory(BTC, kind="tick")
    assert {one.name: one.ranges for one in series.sources} == {
        name: (traded(10 * index, 10 * index + 9),) for index, name in enumerate(TRADES)
    }
    left = dict.fromkeys(TRADES, 10)
    for name in ("api", "unknown", "feed", "file:a b.csv"):
        assert "deleted 10 rows" in lake.delete("--source", name, "--yes")
        del left[name]
        assert sources(lake, "tick") == left
    [proved] = lake.proved()
    assert traded(20, 29).start_ns <= proved.start_ns < proved.end_ns <= traded(20, 29).end_ns
    add_rows(lake, "ticks", ticks(range(10)))
    assert sources(lake, "tick")["feed"] == 10, "such a deletion keeps nothing out"
    with pytest.raises(SettingsError, match="expected the source feed, api, archive:NAME"):
        lake.delete("--source", "binance", "--yes")


def test_a_source_loses_its_evidence_with_its_rows_and_another_keeps_both(lake):
    def hours(first, end):
        return Range(FIRST_DAY_NS + first * HOUR_NS, FIRST_DAY_NS + end * HOUR_NS)

    # The first rows are as 0.3.0 stored them.
    for first, name in ((0, None), (4, "archive:binance"), (8, "api")):
        own = hours(first, first + 4)
        times = range(own.start_ns, own.end_ns, HOUR_NS)
        messages = [FUNDING.message(ticker=BTC, timestamp=at, number=time_number(at), rate="0.1") for at in times]
        add_rows(lake, "funding", FUNDING.storage.series_table(messages, [0] * 4, [0] * 4), fetched_from=name)
        fields = {"origin": str(first), "kind": "funding", "fetched_from": name or "api"}
        row = span_row(BTC, Span(own.start_ns, own.end_ns), source=SpanSource.FETCH, **fields)
        lake.writer.merge_spans(spans_table([row]))
    assert sources(lake, "funding") == {"api": 8, "archive:binance": 4}
    lake.delete("--source", "api", *between(hours(2, 10)), "--yes")
    [series] = lake.reader.inventory(BTC, kind="funding")
    other = Range(hours(4, 8).start_ns, hours(4, 8).end_ns - SAME_RECORD_NS)
    assert (series.rows, series.covered) == (8, (hours(0, 2), other, hours(10, 12)))
    spans = lake.reader.read_spans(FUNDING, BTC, within=EVERYTHING).sort_by("start_ns")
    assert list(map(source_of, spans.to_pylist())) == ["api", "archive:binance", "api"]


def test_bars_of_an_earlier_release_are_unknown_and_go_without_the_imported_ones(lake):
    lake.fetch(range(5))
    lake.load(bar_file(range(5, 8)))
    found = sources(lake, "ohlc")
    [file] = found.keys() - {"unknown"}
    assert (found["unknown"], found[file], file[:5]) == (5, 3, "file:")
    lake.delete("--source", "unknown", "--yes")
    assert (sources(lake, "ohlc"), lake.covered()) == ({file: 3}, [span(5, 8)])
