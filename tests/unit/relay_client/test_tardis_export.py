"""Quotes and order books in Tardis's columns."""

from decimal import Decimal

import pyarrow as pa

from relay_client.common.csv_text import csv_lines
from relay_client.export.tardis import tardis_batches


def lines(kind, rows):
    batches = tardis_batches(kind, [pa.RecordBatch.from_pylist(rows)], exchange="X", symbol="AB")
    return b"".join(csv_lines(one.columns) for one in batches).decode().splitlines()


def test_a_book_has_no_level_beyond_its_known_range():
    shared = {"price_decimals": 1, "amount_decimals": 0, "bid_amounts": [2, 3], "ask_prices": [90], "ask_amounts": [4]}
    shared |= {"received_ns": 0, "complete_from": 10, "complete_to": None}
    rows = [
        shared | {"kind": "SNAPSHOT", "time_ns": 1_000, "bid_prices": [11, 10]},
        shared | {"kind": "DELTA", "time_ns": 2_000, "bid_prices": [12, 9]},
    ]
    assert lines("book", rows) == [
        "x,AB,1,1,true,bid,1.1,2",
        "x,AB,1,1,true,bid,1,3",
        "x,AB,1,1,true,ask,9,4",
        "x,AB,2,2,false,bid,1.2,2",
        "x,AB,2,2,false,ask,9,4",
    ]


def test_a_quote_has_the_ask_before_the_bid():
    numbers = dict(zip(("bid_price", "bid_amount", "ask_price", "ask_amount"), map(Decimal, "1234"), strict=True))
    assert lines("quote", [{"time_ns": 5_000, "received_ns": 6_000} | numbers]) == ["x,AB,5,6,4,3,1,2"]
