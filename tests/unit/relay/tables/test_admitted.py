"""A deletion keeps out what was fetched before it, however late that arrives."""

import pytest

from benchmarks.trades import START_NS, invented
from relay.tables.rows.deleted import DELETED_PREFIX, Deletion, without_blocked_rows
from relay.tables.schema import TICKS_TABLE

TICKER = "BTC/USDT.BINANCE"
DELETED_NS = START_NS + 10**12


@pytest.mark.parametrize(("fetched_ns", "count"), [(0, 0), (DELETED_NS - 1, 0), (DELETED_NS + 1, 10)])
def test_only_trades_that_are_fetched_after_a_deletion_undo_it(fetched_ns, count):
    rows = invented(TICKER, 10, first=1, start_ns=START_NS, span_ns=10**9)
    deletion = Deletion(TICKER, "tick", 0, START_NS, START_NS + 10**10, DELETED_NS)
    properties = {f"{DELETED_PREFIX}1": deletion.text()}
    assert len(without_blocked_rows(TICKS_TABLE, rows, properties, fetched_ns=fetched_ns)) == count
