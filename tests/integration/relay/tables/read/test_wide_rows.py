"""Row groups and pages are bounded in bytes, also for a book that changes 310 levels every 100 ms."""

import numpy as np
import pyarrow as pa
import pytest

from relay.model.books.stored import missing_of
from relay.model.kinds.book.storage import LEVEL_COLUMNS
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.tables.catalog import ticker_bucket
from relay.tables.iceberg import data_files
from relay.tables.iceberg.row_groups import RowGroup
from relay.tables.read import series_index, series_snapshot
from relay.tables.reader import open_tables
from relay.tables.schema import conform_to_schema
from relay.tables.store.bulk import BulkWriter
from relay.tables.verify.reads import MarketReads
from tests.support.servers.reader import remote_tables, running_reader
from tests.support.stored.lake import lake_in

MIB = 2**20
STEP_NS = 10**8
DAY_NS = 86_400 * 10**9
START_NS = 20_000 * DAY_NS
UPDATES = 8_000
WITHIN = Range(START_NS, START_NS + (UPDATES - 1) * STEP_NS + 1)
BUSY = "BTC/USDT:USDT.BINANCE"
QUIET = next(one for n in range(999) if ticker_bucket(one := f"Q{n}/USDT.BINANCE") == ticker_bucket(BUSY))


def book_rows(ticker, count, levels, start_ns=START_NS):
    places = np.arange(count)
    times = start_ns + places * STEP_NS
    columns = {"ticker": pa.repeat(ticker, count), "number": start_ns // 1_000 + places, "more": places < 0}
    columns |= {"time": times // 1_000, "time_ns": times, "received_ns": times + 1}
    columns["kind"] = np.where(places % 1_000, "DELTA", "SNAPSHOT")
    columns |= dict.fromkeys(("price_decimals", "amount_decimals", "part", "log_partition", "log_offset"), places * 0)
    steps = np.tile(np.arange(1, levels // 2 + 1), count)
    for name, values in zip(LEVEL_COLUMNS, (1_000 - steps, steps, 1_000 + steps, steps), strict=True):
        columns[name] = pa.ListArray.from_arrays(np.arange(count + 1) * (levels // 2), values)
    return conform_to_schema(pa.table(columns), BOOK.storage.columns)


def stored(folder, *parts):
    where = lake_in(folder)
    writer = BulkWriter(where)
    view = writer.view(BOOK.storage.table, "")
    writer.commit(view, view.write(pa.concat_tables(parts)))
    return where


def check_pages(tables):
    reads = MarketReads(tables, BUSY)
    pages = list(reads.pages(BOOK, WITHIN))
    assert max(page.nbytes for page in pages) <= 13 * MIB
    assert pa.concat_tables(pages).equals(book_rows(BUSY, UPDATES, 310))
    assert missing_of(reads.reader(BOOK), WITHIN) == []
    assert len(list(reads.pages(BOOK, WITHIN, ["time_ns", "kind"]))) == 1


def test_a_busy_book_beside_a_quiet_one_has_small_row_groups_and_pages(tmp_path):
    where = stored(tmp_path, book_rows(BUSY, UPDATES, 310), book_rows(QUIET, 3 * UPDATES, 2))
    lake = open_tables(where)
    snapshot = lake.snapshot(BOOK)
    groups = [snapshot.rows_of(one, None, WITHIN, BOOK.storage.columns) for one in snapshot.groups(BUSY, WITHIN)]
    assert max(rows.nbytes for rows in groups) <= 10 * MIB
    check_pages(lake)
    with running_reader(where) as endpoint, remote_tables(endpoint) as remote:
        check_pages(remote)


@pytest.mark.parametrize("step", [1, -1], ids=["ordered", "unordered"])
def test_a_huge_row_group_of_an_older_release_is_never_decoded_at_once(tmp_path, monkeypatch, step):
    monkeypatch.setattr(data_files, "_row_group_boundaries", lambda starts, *_: [0, starts[-1]])
    where = stored(tmp_path, book_rows(BUSY, UPDATES, 310)[::step], book_rows(QUIET, 10, 2))
    read = RowGroup.read

    def only_heads(group, io, columns):
        assert "bid_prices" not in columns.names
        return read(group, io, columns)

    monkeypatch.setattr(RowGroup, "read", only_heads)
    check_pages(open_tables(where))


def test_a_read_lists_only_the_files_of_the_days_that_it_reaches(tmp_path, monkeypatch):
    starts = range(START_NS, START_NS + 160 * DAY_NS, 16 * DAY_NS)
    lake = open_tables(stored(tmp_path, *(book_rows(BUSY, 3, 2, start_ns) for start_ns in starts)))
    year = Range(START_NS, starts.stop)
    listed = []
    entries = series_index.checked_entries
    monkeypatch.setattr(series_index, "checked_entries", lambda *given: listed.append(given) or entries(*given))
    assert len(lake.read_page(BOOK, BUSY, within=year, rows=3)[0]) == 3
    assert (lake.is_stored(BUSY), lake.is_stored(QUIET)) == (True, False)
    assert len(listed) <= 3
    assert [group.first_ns for group in lake.snapshot(BOOK).groups(BUSY, year, -1)] == list(starts[::-1])

    # In an object store, files and manifests are opened ahead of their turn.
    for module in (series_index, series_snapshot):
        monkeypatch.setattr(module, "is_local", lambda _: False)
    assert [group.first_ns for group in lake.snapshot(BOOK).groups(BUSY, year, is_searching=True)] == list(starts)
