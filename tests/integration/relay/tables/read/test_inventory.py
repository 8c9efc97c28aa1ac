"""The inventory agrees with the rows, directly and through the reader."""

import pyarrow as pa
import pytest

from relay.access.table import Caller, User
from relay.model.ranges import Range
from relay.protocol.v1.read_pb2 import ReadRequest
from relay.reader.policy import ReadPolicy
from relay.tables.offsets import SourceOffsets
from relay.tables.reader import open_tables
from relay.tables.writer import open_writable_tables
from tests.support.servers.reader import remote_tables, running_reader
from tests.support.stored.lake import DAY_NS, FIRST_DAY_NS, add_ticks, bars, lake_in

BTC, ETH = "BTC/USDT.BINANCE", "ETH/USD.KRAKEN"
MS = 10**6


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    tables = open_writable_tables(where := lake_in(tmp_path_factory.mktemp("lake")))
    for numbers in (range(10), range(10, 20), range(30, 41)):
        add_ticks(tables, numbers)
    add_ticks(tables, range(100, 105), ticker=ETH, day=3)
    tables.merge_bars(bars(range(5)), reached=SourceOffsets("history", "cluster", "topic", {0: 1}), batch_id=1)
    return where


def test_rows_ranges_and_holes(lake):
    candles, ticks, other = open_tables(lake).inventory("*")
    assert [(one.ticker, one.kind, one.period_seconds, one.rows) for one in (candles, ticks, other)] == [
        (BTC, "ohlc", 60, 5),
        (BTC, "tick", 0, 31),
        (ETH, "tick", 0, 5),
    ]
    assert ticks.span == Range(FIRST_DAY_NS, FIRST_DAY_NS + 40 * MS + 1)
    assert ticks.missing == [Range(FIRST_DAY_NS + 19 * MS, FIRST_DAY_NS + 30 * MS + 1)]
    assert (other.completeness, round(ticks.completeness, 3)) == (1, 0.725)
    assert (candles.completeness, candles.missing) == (0, [candles.span]), "bars without coverage prove nothing"
    assert min(one.size_bytes for one in (candles, ticks, other)) > 0


def test_complete_bars_from_ticks_are_not_holes(tmp_path):
    tables = open_writable_tables(where := lake_in(tmp_path))
    rows = [
        row | {"is_fetched": False, "source": "TICKS", "incomplete": row["log_offset"] == 0}
        for part in (bars(range(4)), bars(range(5, 10)), bars(range(2), ticker=ETH))
        for row in part.to_pylist()
    ]
    reached = SourceOffsets("history", "cluster", "topic", {0: 1})
    tables.merge_bars(pa.Table.from_pylist(rows, bars(range(1)).schema), reached=reached, batch_id=1)

    def minutes(start, end):
        return Range(FIRST_DAY_NS + start * 60_000 * MS, FIRST_DAY_NS + end * 60_000 * MS)

    with running_reader(where) as endpoint, remote_tables(endpoint) as remote:
        btc, eth = remote.inventory("*")
    assert (btc.from_ticks, eth.from_ticks) == ((minutes(1, 4), minutes(5, 10)), (minutes(1, 2),))
    assert (btc.completeness, btc.missing, btc.covered) == (0.8, [minutes(0, 1), minutes(4, 5)], ())


def test_a_pattern_a_kind_a_time_and_a_ticker_list_narrow_it(lake):
    tables = open_tables(lake)
    assert [one.kind for one in tables.inventory("*.BINANCE")] == ["ohlc", "tick"]
    assert [one.ticker for one in tables.inventory("*", since_ns=FIRST_DAY_NS + 2 * DAY_NS)] == [ETH]
    [late] = tables.inventory(BTC, kind="tick", since_ns=FIRST_DAY_NS + 35 * MS - 1)
    assert (late.rows, late.covered[0].start_ns) == (6, FIRST_DAY_NS + 35 * MS - 1)
    request = ReadRequest(kind="INVENTORY", text="*", allowed=["*"])
    ReadPolicy().check(Caller("ann", User(mark="a" * 15, roles=["read"], tickers=["*.KRAKEN"])), request, 0)
    assert [one.ticker for one in tables.inventory("*", allowed=request.allowed)] == [ETH]


def test_the_reader_gives_the_same(lake):
    with running_reader(lake) as endpoint, remote_tables(endpoint) as remote:
        assert remote.inventory("*") == open_tables(lake).inventory("*")
        assert remote.inventory("*", kind="ohlc", since_ns=FIRST_DAY_NS + DAY_NS) == []
