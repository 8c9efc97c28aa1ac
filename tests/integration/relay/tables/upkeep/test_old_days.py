"""Finished days are written once more, each column in the encoding that suits it, and stay as they are after that."""

import random
import threading
from contextlib import closing

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.tables.iceberg.data_files import has_compact_name
from relay.tables.reader import open_tables
from relay.tables.store.bulk import BulkWriter
from relay.tables.upkeep.maintenance import CompactionRules, TableMaintenance
from tests.support.exchanges.quiet_market import TICKER, day_bytes, store_quiet_day
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, TICKS, add_ticks, bars, contents, lake_in, ticks
from tests.support.stored.stored_files import as_release_0_4_0, compact_all, stored_paths


@pytest.fixture
def lake(tmp_path):
    return lake_in(tmp_path)


def rewrite(tables, name, *, closed_days, **rules):
    closed_ns = FIRST_DAY_NS + closed_days * DAY_NS
    done = tables.rewrite_old_days(
        name, CompactionRules(**rules), closed_before_ns=closed_ns, stopping=threading.Event()
    )
    return done.files_before, done.files_after


def test_each_run_takes_its_share_of_the_finished_days_the_newest_first(lake):
    writer = copied_tables(lake)
    with as_release_0_4_0():
        for place, day in enumerate((0, 0, 20, 21, 22)):
            add_ticks(writer, range(10 * place, 10 * place + 10), day=day)
    before = contents(lake, "ticks", key=("trade_number",))
    with closing(TableMaintenance(lake)) as tables:
        rewritten = []
        for counts in ((1, 1), (1, 1), (2, 1)):
            assert rewrite(tables, "ticks", closed_days=22, old_bytes_max=1) == counts
            rewritten += pq.read_table(stored_paths(lake, "ticks")[-1])["trade_number"].to_pylist()
        assert rewritten == [*range(30, 40), *range(20, 30), *range(20)]
        assert rewrite(tables, "ticks", closed_days=22) == (0, 0)
        assert [has_compact_name(str(path)) for path in stored_paths(lake, "ticks")] == [False, True, True, True]
        assert contents(lake, "ticks", key=("trade_number",)) == before
        add_ticks(writer, range(50, 60))
        assert rewrite(tables, "ticks", closed_days=22) == (2, 1)


def test_bars_wait_for_the_end_of_their_month_and_a_huge_file_stays(lake):
    copied_tables(lake).merge_bars(bars(range(9)), reached=TICKS, batch_id=0)
    with closing(TableMaintenance(lake)) as tables:
        assert rewrite(tables, "ohlc", closed_days=5) == (0, 0)
        assert rewrite(tables, "ohlc", closed_days=20) == (1, 1)
        add_ticks(copied_tables(lake), range(9))
        assert rewrite(tables, "ticks", closed_days=20, rows_max=2) == (0, 0)


def test_each_column_gets_the_encoding_that_suits_its_values(lake):
    chance = random.Random(1)
    rows = ticks(range(20_000))
    few = [chance.getrandbits(60) for _ in range(4)]
    for name, values in {
        "sequence": [chance.choice(few) for _ in range(len(rows))],
        "log_offset": [chance.getrandbits(8) << 40 for _ in range(len(rows))],
    }.items():
        rows = rows.set_column(rows.column_names.index(name), rows.schema.field(name), pa.array(values))
    writer = BulkWriter(lake)
    view = writer.view("ticks", "BTC/USDT.BINANCE")
    writer.commit(view, view.write(rows))
    [before] = stored_paths(lake, "ticks")
    compact_all(lake)
    [after] = stored_paths(lake, "ticks")
    group = pq.read_metadata(after).row_group(0)
    encodings = {chunk.path_in_schema: set(chunk.encodings) for chunk in map(group.column, range(group.num_columns))}
    assert "RLE_DICTIONARY" in encodings["sequence"]
    assert "DELTA_BINARY_PACKED" not in encodings["log_offset"]
    assert "DELTA_BINARY_PACKED" in encodings["trade_number"]
    assert after.stat().st_size < 0.8 * before.stat().st_size
    assert pq.ParquetFile(after, page_checksum_verification=True).read().cast(rows.schema) == rows


def test_a_day_of_a_quiet_market_takes_at_most_200_kb_and_its_book_is_known(lake):
    store_quiet_day(lake, resolution_ns=1)
    assert sum(day_bytes(lake).values()) <= 200_000
    day = Range(FIRST_DAY_NS, FIRST_DAY_NS + DAY_NS - 12 * 10**9)
    with closing(open_tables(lake)) as tables:
        assert tables.missing(BOOK, TICKER, within=day) == []
