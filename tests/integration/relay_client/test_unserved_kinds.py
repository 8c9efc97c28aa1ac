"""The SDK refuses at once what an exchange does not serve for a market, so that it never looks like a quiet feed."""

from functools import partial

import pyarrow as pa
import pytest

from relay.errors import PeerError
from relay.model.ranges import Range
from relay.protocol.v1 import market_pb2, request_pb2
from relay.protocol.v1.recording_pb2 import RecordingState
from relay.tables.offsets import SourceOffsets
from relay.tables.rows.markets import row_of_market
from relay.tables.schema import SYMBOL_COLUMNS
from relay.tables.writer import open_writable_tables
from relay_client import Recording, when
from tests.support.client_world import BTC

ROUTED, SERVED = "BTC/USDC.DERIBIT", "STETH/ETH.DERIBIT"
T0 = 1_700_000_040 * 10**9


def symbols(query):
    market = market_pb2.Market(market_id=query.ticker, exchange_id="DERIBIT")
    for kind in ("tick", "ohlc") if query.ticker == ROUTED else ():
        market.unserved.add(kind=kind, reason="it is routed")
    return request_pb2.SymbolReply(status=request_pb2.SymbolReply.OK, markets=[market])


def test_subscriptions_recordings_and_triggers_are_refused_with_the_reason(world):
    world.manager.symbols = symbols
    with world.client() as client:
        calls = [
            partial(client.subscribe, ROUTED),
            partial(client.recordings.add, ROUTED),
            partial(client.recordings.add, ROUTED, kinds=["book"], bars=["1m"]),
            partial(client.triggers.register, when(ROUTED).crosses_above("50000")),
        ]
        for call in calls:
            with pytest.raises(PeerError, match="it is routed") as refused:
                call(timeout=30)
            assert refused.value.code == "NOT_IMPLEMENTED"


def test_a_list_goes_on_without_the_market(world):
    world.manager.symbols = symbols
    with world.client() as client, client.subscribe([ROUTED, SERVED]) as live:
        assert live.topics == [f"{SERVED}|tick"]
        assert "it is routed" in next(live.items()).text


def test_what_a_pattern_skips_does_not_count_as_missing(world):
    world.manager.store(Range(T0, T0 + 600 * 10**9))
    routed = market_pb2.Market(market_id="A/B.BINANCE", exchange_id="BINANCE", native_symbol="AB")
    routed.unserved.add(kind="ohlc", reason="it is routed")
    row = row_of_market(routed) | {"log_partition": 0, "log_offset": 0}
    reached = SourceOffsets("history", "cluster", "topic", {0: 1})
    rows = pa.Table.from_pylist([row], schema=SYMBOL_COLUMNS)
    open_writable_tables(world.tables).merge_markets(rows, reached=reached, batch_id=1)

    def share(*tickers):
        state = RecordingState(recording={"name": "*.BINANCE", "periods": [60], "added_at": T0}, tickers=tickers)
        return client.recordings.completeness(Recording.of(state))["ohlc:1m"]

    with world.client() as client:
        alone = share(BTC)
        assert alone > 0
        assert share(BTC, routed.market_id) / alone == pytest.approx(1, abs=0.01)
        assert share(BTC, "C/D.BINANCE") / alone == pytest.approx(0.5, abs=0.01)
