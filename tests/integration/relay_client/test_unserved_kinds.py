"""The SDK refuses at once what an exchange does not serve for a market, so that it never looks like a quiet feed."""

from functools import partial

import pytest

from relay.errors import PeerError
from relay.protocol.v1 import market_pb2, request_pb2
from relay_client import when

ROUTED, SERVED = "BTC/USDC.DERIBIT", "STETH/ETH.DERIBIT"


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
