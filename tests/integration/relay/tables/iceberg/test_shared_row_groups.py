"""Reads of many tickers whose rows lie in the same row groups, as those of a whole exchange do."""

from collections import Counter

import numpy as np
import pyarrow as pa
import pytest

from relay.model.kinds.registry import QUOTE
from relay.model.kinds.storage import STORED_TIME
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.iceberg.row_groups import RowGroup
from relay.tables.schema import conform_to_schema
from relay.tables.store.bulk import BulkWriter

TICKERS = [f"C{number:03}/USDT.BINANCE" for number in range(120)]
START_NS = 1_700_000_000 * 10**9
KEY = ("ticker", "time_ns", "number")


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """Three commits, whose times overlap. The first ticker is busy enough for row groups of its own."""
    folder = tmp_path_factory.mktemp("lake")
    writer = BulkWriter(TableSettings(f"sqlite:///{folder}/catalog.db", f"file://{folder}/warehouse"))
    draw = np.random.default_rng(0)
    keys = []
    for commit in range(3):
        names = np.repeat(TICKERS, [3_000, *draw.integers(0, 9, len(TICKERS) - 1)])
        times = START_NS + draw.integers(0, 100, len(names)) * 10**6
        numbers = commit * 10_000 + np.arange(len(names))
        columns = {"ticker": names, "number": numbers, "time_ns": times, "received_ns": times}
        columns["time"] = pa.array(times // 1_000, STORED_TIME)
        columns |= {name: pa.repeat(-1, len(names)) for name in ("log_partition", "log_offset")}
        view = writer.view(QUOTE.storage.table, TICKERS[0])
        writer.commit(view, view.write(conform_to_schema(pa.table(columns), QUOTE.storage.columns)))
        keys += zip(names.tolist(), times.tolist(), numbers.tolist(), strict=True)
    return writer.view(QUOTE.storage.table, TICKERS[0]).snapshot(), sorted(keys)


def milliseconds(start, end):
    return Range(START_NS + start * 10**6, START_NS + end * 10**6)


@pytest.mark.parametrize("within", [milliseconds(0, 100), milliseconds(30, 41), milliseconds(100, 200)])
@pytest.mark.parametrize("tickers", [TICKERS, TICKERS[::-3], [TICKERS[5], "NONE/USDT.BINANCE"], TICKERS[:1], []])
def test_many_tickers_are_read_in_order_and_each_row_group_once(stored, monkeypatch, tickers, within):
    snapshot, keys = stored
    reads = Counter()
    read = RowGroup.read

    def counted(group, *arguments):
        reads[group.path, group.index] += 1
        return read(group, *arguments)

    monkeypatch.setattr(RowGroup, "read", counted)
    rows = snapshot.read_many(tickers, within)
    expected = [key for key in keys if key[0] in tickers and within.start_ns <= key[1] < within.end_ns]
    assert rows.schema == QUOTE.storage.columns
    assert list(zip(*(rows[name].to_pylist() for name in KEY), strict=True)) == expected
    assert max(reads.values(), default=1) == 1


def test_a_range_has_rows_only_if_its_own_ticker_has_one_in_it(stored):
    snapshot, keys = stored
    asked = [(ticker, milliseconds(start, start + 10)) for ticker in TICKERS for start in (0, 45, 95, 100)]
    times = {ticker: [key[1] for key in keys if key[0] == ticker] for ticker in TICKERS}
    expected = {(one, span) for one, span in asked if any(span.start_ns <= at < span.end_ns for at in times[one])}
    assert 0 < len(expected) < 3 * len(TICKERS)
    assert snapshot.having_rows(asked) == expected
