"""An exchange's own id of a trade, and its mark of a block trade, reach the table."""

import json
from dataclasses import replace
from decimal import Decimal

import numpy as np
import pytest

from ingestors.exchanges.deribit.socket import DeribitTrades
from ingestors.exchanges.hyperliquid.socket import HyperliquidTrades
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.fetch.engine.past_trades import TradeIdRangeCursor, trades_to_column_runs
from relay.model.ranges import Range
from relay.protocol.v1.market_pb2 import PastRows, Tick
from spark_jobs.fetch.rows.trades import trade_rows
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.decode import TickRows
from tests.support.exchanges.declared import protocol_maker
from tests.support.feeds.live import listing

MS = 1_750_000_000_000
TICKER = "A/B.X"
RECORD = RawRecord("market-tick", 0, 0, TICKER.encode(), b"")


def bybit():
    row = {"T": MS, "p": "5", "v": "2", "S": "Buy"}
    rows = [row | {"i": "a-1", "BT": False}, row | {"i": "a-2", "BT": True}]
    return protocol_maker("BYBIT", "tick")(), [{"topic": "publicTrade.AB", "data": rows}]


def deribit():
    row = {"timestamp": MS, "price": 5, "amount": 2, "direction": "buy"}
    rows = [row | {"trade_seq": 7}, row | {"trade_seq": 8, "block_trade_id": "BLOCK-1"}]
    return DeribitTrades(), [{"params": {"channel": "trades.AB.100ms", "data": rows}}]


def hyperliquid():
    row = {"coin": "AB", "time": MS, "px": "5", "sz": "2", "side": "B"}
    return HyperliquidTrades(), [{"channel": "trades", "data": [row | {"tid": tid}]} for tid in (31, 17)]


def trades_of(exchange):
    protocol, messages = exchange()
    protocol.subscribe([replace(listing(TICKER), socket_symbol="AB")])
    events = [event for message in messages for event in protocol.on_message(json.dumps(message).encode(), MS * 10**6)]
    return [trade for event in events for trade in getattr(event, "trades", ())]


@pytest.mark.parametrize(
    ("exchange", "ids", "blocks"),
    [
        (bybit, ["a-1", "a-2"], [False, True]),
        (deribit, [None, None], [None, True]),
        (hyperliquid, ["31", "17"], [None] * 2),
    ],
)
def test_a_live_trade_keeps_both(exchange, ids, blocks):
    rows = TickRows()
    for trade in trades_of(exchange):
        rows.add(Tick.FromString(FeedRecordEncoder(TICKER, "one", 1, 1).tick(trade, is_backfill=False)[1:]), RECORD)
    assert (rows.table()["exchange_trade_id"].to_pylist(), rows.table()["is_block"].to_pylist()) == (ids, blocks)


def test_a_fetched_block_trade_is_marked():
    [run] = trades_to_column_runs(trades_of(deribit))
    [record] = TradeIdRangeCursor(Range(0, 2**62), 7, 8, quiet_until_ns=0).take(run)
    assert trade_rows(RECORD, record)["is_block"].to_pylist() == [None, True]


def test_a_fetched_trade_has_its_quote_amount_although_another_of_its_page_has_many_decimals():
    def column(*values):
        return np.array(values, "<i8").tobytes()

    page = PastRows(
        ticker=TICKER,
        times=column(1, 2),
        prices=column(50_008_000_000, 50_008_000_001),
        amounts=column(809_545_000_000, 809_545_000_001),
        taker_buys=bytes(2),
        price_decimals=8,
        amount_decimals=8,
    )
    assert trade_rows(RECORD, page)["quote_amount"].to_pylist() == [Decimal("4048372.636"), None]
