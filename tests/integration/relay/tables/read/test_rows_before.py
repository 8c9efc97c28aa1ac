"""The quote before each time equals a plain search, however the rows lie in files and row groups."""

from itertools import pairwise

import numpy as np
import pyarrow as pa
import pytest

from relay.model.kinds.registry import QUOTE
from relay.model.kinds.storage import STORED_TIME, stored_numbers
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.iceberg import data_files
from relay.tables.read import rows_before
from relay.tables.read.quote_joins import QuoteLookup
from relay.tables.schema import conform_to_schema
from relay.tables.store.bulk import BulkWriter

TICKER = "BTC/USDT.BINANCE"
START_NS = 1_700_000_000 * 10**9
ROWS = 40_000


def quotes(ticker, times, numbers):
    """Each quote's bid is its number. One in 5,000 has no ask."""
    decimals = np.zeros(len(times), np.int64)
    prices = stored_numbers(numbers, decimals, None)
    columns = {"ticker": pa.repeat(ticker, len(times)), "number": numbers, "bid_price": prices}
    columns |= {"time": pa.array(times // 1_000, STORED_TIME), "time_ns": times, "received_ns": times + 1}
    columns |= {name: pa.repeat(-1, len(times)) for name in ("log_partition", "log_offset")}
    columns["ask_price"] = prices.take(pa.array(np.arange(len(times)), mask=numbers % 5_000 == 0))
    return conform_to_schema(pa.table(columns), QUOTE.storage.columns)


@pytest.mark.parametrize("seed", range(4))
def test_each_time_gets_the_last_quote_before_it_if_that_is_proved(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(data_files, "_GROUP_ROWS", 2_500)
    monkeypatch.setattr(rows_before, "_GROUPS_MAX", 3)
    draw = np.random.default_rng(seed)
    times = START_NS + np.sort(draw.integers(0, 60_000, ROWS)) * 10**6
    numbers = np.arange(ROWS) + 1
    rows = quotes(TICKER, times, numbers)
    cuts = [0, *np.sort(draw.choice(ROWS, 5, replace=False)).tolist(), ROWS]
    parts = [rows[start:end] for start, end in pairwise(cuts)]
    interleaved = parts.pop(int(draw.integers(len(parts))))
    parts += [interleaved.take(np.arange(first, len(interleaved), 2)) for first in (0, 1)]
    writer = BulkWriter(TableSettings(f"sqlite:///{tmp_path}/catalog.db", f"file://{tmp_path}/warehouse"))
    view = writer.view(QUOTE.storage.table, TICKER)
    other = quotes("ETH/USDT.BINANCE", times[::4_000], numbers[::4_000])
    writer.commit(view, [file for part in (*parts, other) for file in view.write(part)])
    snapshot = writer.view(QUOTE.storage.table, TICKER).snapshot()

    def read(span, asked, names):
        return snapshot.before(TICKER, span, asked, 3_000, pa.schema(map(QUOTE.storage.columns.field, names)))

    hole = Range(START_NS + 20 * 10**9, START_NS + 21 * 10**9)
    lookup = QuoteLookup(read, [Range(START_NS, hole.start_ns), Range(hole.end_ns, START_NS + 61 * 10**9)])
    for low, high, count in ((-5, 60_500, 50_000), (-5, 60_500, 7), (31_000, 45_000, 999), (40_000, 40_001, 2)):
        asked = START_NS + draw.integers(low, high, count) * 10**6
        found = lookup.before(asked, ["bid_price", "ask_price"])
        places = times.searchsorted(asked) - 1
        is_known = (places >= 0) & ((asked <= hole.start_ns) | (times[places] >= hole.end_ns))
        assert found.equals(rows.select(found.column_names).take(pa.array(places, mask=~is_known)).cast(found.schema))
