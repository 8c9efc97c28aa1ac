"""Quotes and order books in Tardis's columns."""

from decimal import Decimal

import pyarrow as pa

from relay_client.common.csv_text import csv_lines
from relay_client.export.tardis import tardis_batches


def lines(kind, rows):
    batches = tardis_batches(kind, [pa.RecordBatch.from_pylist(rows)], exchange="X", symbol="AB")
    return b"".join(csv_lines(one.columns) for one in batches).decode().splitlines()


def test_a_book_has_the_levels_beyond_its_known_range_as_changes():
    shared = {"price_decimals": 1, "amount_decimals": 0, "bid_amounts": [2, 3], "ask_prices": [90], "ask_amounts": [4]}
    shared |= {"received_ns": 0, "complete_from": 10, "complete_to": None}
    rows = [
        shared | {"kind": "SNAPSHOT", "time_ns": 1_000, "bid_prices": [11, 8]},
        shared | {"kind": "DELTA", "time_ns": 2_000, "bid_prices": [12, 9]},
    ]
    assert lines("book", rows) == [
        "x,AB,1,1,true,bid,1.1,2",
        "x,AB,1,1,true,ask,9,4",
        "x,AB,1,1,false,bid,1,0",
        "x,AB,1,1,false,bid,0.8,3",
        "x,AB,2,2,false,bid,1.2,2",
        "x,AB,2,2,false,bid,0.9,3",
        "x,AB,2,2,false,ask,9,4",
    ]


def test_updates_that_waited_for_their_snapshot_follow_it_in_local_time():
    shared = {"price_decimals": 0, "amount_decimals": 0, "complete_from": None, "complete_to": None}
    shared |= {"bid_prices": [1], "bid_amounts": [1], "ask_prices": [], "ask_amounts": []}
    heads = [("SNAPSHOT", 1, 80), ("SNAPSHOT", 1, 80), ("DELTA", 2, 10), ("DELTA", 3, 20), ("DELTA", 4, 90)]
    rows = [shared | {"kind": kind, "time_ns": at * 1_000, "received_ns": came * 1_000} for kind, at, came in heads]
    assert [int(line.split(",")[3]) for line in lines("book", rows)] == [80, 80, 81, 82, 90]


def test_a_quote_has_the_ask_before_the_bid():
    numbers = dict(zip(("bid_price", "bid_amount", "ask_price", "ask_amount"), map(Decimal, "1234"), strict=True))
    assert lines("quote", [{"time_ns": 5_000, "received_ns": 6_000} | numbers]) == ["x,AB,5,6,4,3,1,2"]
