"""Quotes and order books in Tardis's columns."""

from decimal import Decimal

import pyarrow as pa

from relay_client.export.tardis import tardis_batches
from relay_client.export.text import csv_lines


def lines(kind, rows):
    batches = tardis_batches(kind, [pa.RecordBatch.from_pylist(rows)], exchange="X", symbol="AB")
    return b"".join(csv_lines(one.columns) for one in batches).decode().splitlines()


def test_a_book_begins_with_a_snapshot_also_after_a_gap():
    kinds = ["DELTA", "CHECKPOINT", "CHECKPOINT", "DELTA", "CHECKPOINT", "INVALID", "DELTA", "SNAPSHOT"]
    shared = {"price_decimals": 1, "amount_decimals": 0, "bid_amounts": [2], "ask_prices": [], "ask_amounts": []}
    rows = [
        shared | {"kind": kind, "part": int(n == 2), "time_ns": 1_000 * n, "received_ns": 0, "bid_prices": [10 + n]}
        for n, kind in enumerate(kinds)
    ]
    assert lines("book", rows) == [
        "x,AB,1,1,true,bid,1.1,2",
        "x,AB,2,2,true,bid,1.2,2",
        "x,AB,3,3,false,bid,1.3,2",
        "x,AB,7,7,true,bid,1.7,2",
    ]


def test_a_quote_has_the_ask_before_the_bid():
    numbers = dict(zip(("bid_price", "bid_amount", "ask_price", "ask_amount"), map(Decimal, "1234"), strict=True))
    assert lines("quote", [{"time_ns": 5_000, "received_ns": 6_000} | numbers]) == ["x,AB,5,6,4,3,1,2"]
