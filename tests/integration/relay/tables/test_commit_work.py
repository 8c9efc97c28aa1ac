"""A commit's work follows its change, and not what the table already holds."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest
from pyiceberg.serializers import FromByteStream
from pyiceberg.table.snapshots import Snapshot

from relay.model.evidence import Span, SpanSource
from relay.protocol.v1.market_pb2 import OHLC
from relay.tables.catalog import TableSettings, existing_table, open_catalog
from relay.tables.iceberg.files import plain_path
from relay.tables.iceberg.metadata_files import decode_metadata
from relay.tables.offsets import SourceOffsets
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.writer import open_writable_tables
from spark_jobs.fetch.bars.tick_bars import decode_tick_bars
from spark_jobs.runtime.records import RawRecord
from tests.support.stored.feed_rows import some_tickers


@pytest.fixture
def settings(tmp_path):
    return TableSettings(catalog_uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=f"file://{tmp_path}/warehouse")


def spans(end_ns, *kinds):
    span = Span(0, end_ns, last=1)
    return spans_table(span_row("A/B.BINANCE", span, source=SpanSource.FEED, origin="1", kind=kind) for kind in kinds)


def test_a_sink_rewrites_only_its_own_spans_also_after_a_release_that_kept_all_in_one_file(settings):
    writer = open_writable_tables(settings)
    for rows in (spans(1, "tick", "quote"), spans(2, "tick"), spans(3, "tick")):
        writer.merge_spans(rows)
    table = existing_table(open_catalog(settings), "spans")
    assert table.current_snapshot().summary["added-records"] == "1"
    stored = table.scan().to_arrow().to_pylist()
    assert sorted((row["kind"], row["end_ns"]) for row in stored) == [("quote", 1), ("tick", 3)]


def test_writers_of_one_process_encode_each_snapshot_once_and_parse_none(settings, monkeypatch):
    def counted(snapshot, dump=Snapshot.model_dump_json):
        encoded.append(snapshot.snapshot_id)
        return dump(snapshot)

    encoded = []
    writers = [open_writable_tables(settings) for _ in range(2)]
    writers[0].merge_spans(spans(1, "tick"))
    monkeypatch.setattr(Snapshot, "model_dump_json", counted)
    monkeypatch.setattr(FromByteStream, "table_metadata", Mock(side_effect=AssertionError))
    for turn in range(4):
        writers[turn % 2].merge_spans(spans(turn + 2, "tick"))
    assert len(encoded) == 4
    table = existing_table(open_catalog(settings), "spans")
    written = Path(plain_path(table.metadata_location)).read_bytes()
    assert decode_metadata(written, table.metadata_location) == json.loads(table.metadata.model_dump_json())


def test_a_minute_of_many_tickers_is_merged_without_a_list_of_them_and_keeps_the_other_bars(settings, monkeypatch):
    monkeypatch.setattr("relay.tables.filters.tickers_filter", Mock(side_effect=AssertionError))
    writer = open_writable_tables(settings)
    tickers = some_tickers(400)
    values = {"period_seconds": 60, "timestamp": 1_700_000_040 * 10**9, "open": 1, "high": 1, "low": 1, "close": 1}
    for revision, names in enumerate((tickers[:300], tickers[100:])):
        record = RawRecord("topic", 0, revision, b"", b"")
        bars, invalid = decode_tick_bars(
            [(OHLC(ticker=name, source="TICKS", volume="1", revision=revision, **values), record) for name in names]
        )
        assert not invalid
        writer.merge_bars(bars, reached=SourceOffsets("job", "cluster", "topic"), batch_id=0)
    stored = existing_table(open_catalog(settings), "ohlc").scan().to_arrow()
    assert sorted(stored["revision"].to_pylist()) == [0] * 100 + [1] * 300
