"""``relay record add`` with an asset, or with the most traded ones."""

import time

import pytest

from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import Market, Ticker24h
from relay.protocol.v1.recording_pb2 import RecordingReply, RecordingRequest, RecordingState
from relay.protocol.v1.request_pb2 import SubmitHistoricalRequest, SymbolReply
from tests.integration.relay_client.test_commands import relay

LISTED = {
    "BTC/USDT:USDT.BINANCE": (50, {}),
    "BTC/USDC:USDC.HYPERLIQUID": (1, {}),
    "ETH/USDT:USDT.BINANCE": (40, {}),
    "USDC/USDT:USDT.BINANCE": (900, {}),
    "PEPE/USDT.BINANCE": (15, {}),
    "1000PEPE/USDT:USDT.BINANCE": (15, {}),
    "KPEPE/USDC:USDC.HYPERLIQUID": (15, {"native_symbol": "kPEPE", "unserved": [{"kind": "liquidation"}]}),
    "PEPE/USDC.BINANCE": (0, {"status": "DELISTED"}),
    "PEPE/TRY.BINANCE": (0, {}),
    "PEPE/USDT:USDT-270326.BINANCE": (0, {}),
    "PEPE2/USDT.BINANCE": (0, {}),
    "BTC/USD.IMPORTED": (0, {}),
    "PEPE/USD.IMPORTED": (0, {}),
}


@pytest.fixture
def recorded(world, monkeypatch):
    entries = {}

    def symbols(query):
        if query.exchange == "IMPORTED":
            return SymbolReply(status=SymbolReply.ERROR, error_code=ErrorCode.UNKNOWN_EXCHANGE)
        names = [name for name in LISTED if query.text in name and name.endswith(query.exchange)]
        markets = [Market(market_id=name, exchange_id=name.rpartition(".")[2], **LISTED[name][1]) for name in names]
        return SymbolReply(status=SymbolReply.OK, markets=markets)

    def statistics(query):
        rows = [{"ticker": one, "std_quote_volume": str(LISTED[one][0])} for one in LISTED if query.exchange in one]
        return Ticker24h(part_count=1, generated_at=time.time_ns(), contracts=rows)

    def recordings(request):
        names = [request.recording.name]
        if request.action == RecordingRequest.ADD:
            entries[names[0]] = sorted(request.recording.kinds)
        elif request.action == RecordingRequest.REMOVE:
            del entries[names[0]]
        else:
            names = list(entries)
        states = [RecordingState(recording={"name": one, "kinds": entries.get(one)}, tickers=[one]) for one in names]
        return RecordingReply(action=request.action, states=states)

    for answer in (symbols, statistics, recordings):
        monkeypatch.setattr(world.manager, answer.__name__, answer)
    return entries


def test_an_asset_is_recorded_with_the_kinds_that_each_market_has(world, recorded):
    assert "3 markets on BINANCE, HYPERLIQUID" in relay(world, "record", "add", "pepe", "--dry-run").stdout
    assert recorded == {}
    assert relay(world, "record", "add", "pepe").returncode == 0
    assert recorded == {
        "PEPE/USDT.BINANCE": ["quote", "tick"],
        "1000PEPE/USDT:USDT.BINANCE": ["derivative", "liquidation", "quote", "tick"],
        "KPEPE/USDC:USDC.HYPERLIQUID": ["derivative", "quote", "tick"],
    }
    assert (relay(world, "record", "remove", "PEPE").returncode, recorded) == (0, {})


def test_the_largest_assets_are_ranked_over_all_their_names_and_exchanges(world, recorded):
    assert relay(world, "record", "add", "--top", "2").returncode == 0
    assert {name.partition("/")[0] for name in recorded} == {"BTC", "1000PEPE", "KPEPE"}
    assert list(recorded.values()) == [["derivative"]] * 4


def test_nothing_is_recorded_if_one_asset_is_unknown(world, recorded):
    done = relay(world, "record", "add", "PEPE", "BTCUSDT")
    assert ("relay symbols BTCUSDT" in done.stderr, recorded) == (True, {})


def test_a_new_server_waits_for_the_markets_of_its_slower_exchanges(world, recorded, monkeypatch):
    complete = world.manager.symbols

    def symbols(query):
        stored = [market for market in complete(query).markets if market.exchange_id == "BINANCE"]
        if stored:
            return SymbolReply(status=SymbolReply.OK, markets=stored)
        world.manager.symbols = complete
        return SymbolReply(status=SymbolReply.PENDING)

    monkeypatch.setattr(world.manager, "symbols", symbols)
    assert "--top 20 found only 3" in relay(world, "record", "add", "--top", "20").stdout
    assert "BTC/USDC:USDC.HYPERLIQUID" in recorded


def test_stored_markets_are_recorded_with_a_warning_if_the_lists_cannot_be_refreshed(world, recorded, monkeypatch):
    stored = world.manager.symbols
    refusal = SymbolReply(status=SymbolReply.ERROR, error_code=ErrorCode.UNAVAILABLE)
    monkeypatch.setattr(world.manager, "symbols", lambda query: refusal if query.refresh else stored(query))
    assert "markets may be missing" in relay(world, "record", "add", "PEPE").stderr
    assert len(recorded) == 3


def test_candles_and_funding_are_fetched_where_they_check_a_size_or_give_an_interval(world, recorded, monkeypatch):
    for exchange in ("BINANCE", "OKX", "BITGET"):
        monkeypatch.setitem(LISTED, f"SOL/USDT:USDT.{exchange}", (1, {}))
    relay(world, "record", "add", "SOL", "--dry-run")
    assert relay(world, "record", "add", "SOL").returncode == 0
    asked = [(one.ticker, one.kind, one.period_seconds) for one in world.manager.submits]
    assert world.manager.submits[0].type == SubmitHistoricalRequest.PAST
    assert asked == [("SOL/USDT:USDT.BITGET", "funding", 0), ("SOL/USDT:USDT.OKX", "", 3_600)]
    assert len(recorded) == 3
