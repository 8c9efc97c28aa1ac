"""``relay record add`` with an asset, or with the most traded ones."""

import json
import time
from types import SimpleNamespace

import pytest

from relay.manager.triggers.engine import TriggerRegistry, TriggerRules
from relay.model.periods import HOUR_NS
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import checked_recording, since_by_series
from relay.protocol.v1.market_pb2 import Market, Ticker24h
from relay.protocol.v1.recording_pb2 import Recording, RecordingReply, RecordingRequest, RecordingState
from relay.protocol.v1.request_pb2 import SymbolReply
from relay_client.asset_markets import choose_asset
from relay_client.common.flow import run
from relay_client.fetches.flows import select_named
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
            entries[names[0]] = checked_recording(request.recording, now_ns=time.time_ns())
            entries[names[0]].asset = request.of_asset.name
        elif request.action == RecordingRequest.LIST:
            names = sorted(entries)
        states = [RecordingState(recording=entries[one], tickers=[one]) for one in names if one in entries]
        if request.action == RecordingRequest.REMOVE:
            entries.pop(names[0], None)
        return RecordingReply(action=request.action, states=states)

    def triggers(request):
        [sent] = TriggerRegistry(TriggerRules(), exchanges=set()).handle(request, (), now_ns=time.time_ns())
        return sent.message

    for answer in (symbols, statistics, recordings, triggers):
        monkeypatch.setattr(world.manager, answer.__name__, answer)
    return entries


def test_an_asset_is_recorded_with_the_kinds_that_each_market_has(world, recorded):
    assert "3 markets on BINANCE, HYPERLIQUID" in relay(world, "record", "add", "pepe", "--dry-run").stdout
    assert recorded == {}
    assert relay(world, "record", "add", "pepe").returncode == 0
    assert {name: list(entry.kinds) for name, entry in recorded.items()} == {
        "PEPE/USDT.BINANCE": ["quote", "tick"],
        "1000PEPE/USDT:USDT.BINANCE": ["derivative", "funding", "liquidation", "quote", "tick"],
        "KPEPE/USDC:USDC.HYPERLIQUID": ["derivative", "funding", "quote", "tick"],
    }
    assert {(entry.asset, *entry.periods) for entry in recorded.values()} == {("PEPE", 3_600)}
    assert (relay(world, "record", "remove", "PEPE").returncode, recorded) == (0, {})


def test_the_largest_assets_are_ranked_over_all_their_names_and_exchanges(world, recorded):
    assert relay(world, "record", "add", "--top", "2").returncode == 0
    assert {name.partition("/")[0] for name in recorded} == {"BTC", "1000PEPE", "KPEPE"}
    assert [list(entry.kinds) for entry in recorded.values()] == [["derivative", "funding"]] * 4
    assert relay(world, "record", "remove", "--top", "1").returncode == 0
    assert {entry.asset for entry in recorded.values()} == {"PEPE"}
    assert "none of the 1 largest assets is recorded" in relay(world, "record", "remove", "--top", "1").stderr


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


def hours_back(entry):
    """Return how many whole hours each series reaches back; None if it has no past."""
    starts = since_by_series(entry).items()
    return {kind: (time.time_ns() - since_ns) // HOUR_NS if since_ns else None for (kind, _), since_ns in starts}


def test_an_asset_gets_a_day_of_funding_and_bars_at_once(world, recorded):
    relay(world, "record", "add", "--top", "1")
    back = hours_back(recorded["BTC/USDT:USDT.BINANCE"])
    assert back.pop("ohlc") in (26, 27)
    assert back == {"derivative": None, "funding": 24}


@pytest.mark.parametrize(("since", "hours", "bars_hours"), [("30d", 720, 720), ("2h", 2, 26)])
def test_since_reaches_back_only_for_funding_open_interest_and_bars(world, recorded, since, hours, bars_hours):
    assert relay(world, "record", "add", "BTC", "--since", since).returncode == 0
    back = hours_back(recorded["BTC/USDT:USDT.BINANCE"])
    assert back.pop("ohlc") in (bars_hours, bars_hours + 1)
    live = dict.fromkeys(["derivative", "liquidation", "quote", "tick"])
    assert back == {**live, "funding": hours + 24, "openinterest": hours}


def test_named_kinds_are_all_that_an_asset_gets(world, recorded):
    relay(world, "record", "add", "BTC", "--kind", "trades", "--since", "2d")
    assert [hours_back(entry) for entry in recorded.values()] == [{"tick": 48}] * 2


def test_the_sdk_adds_lists_and_removes_assets_patterns_and_lists(client, recorded):
    added = client.recordings.add(["btc", "PEPE"], kinds=["derivative"])
    assert {entry.asset for entry in added.values()} == {"BTC", "PEPE"}
    assert sorted(added) == sorted(recorded)
    assert [entry.name for entry in client.recordings.list("*.HYPERLIQUID")] == [
        "BTC/USDC:USDC.HYPERLIQUID",
        "KPEPE/USDC:USDC.HYPERLIQUID",
    ]
    assert client.recordings.remove(["BTC", "KPEPE/*"])
    assert list(recorded) == ["1000PEPE/USDT:USDT.BINANCE"]
    assert not client.recordings.remove("BTC")


def test_a_pattern_that_was_added_removes_only_itself(world, recorded):
    relay(world, "record", "add", "PEPE", "*/USDT.BINANCE")
    assert relay(world, "record", "remove", "*/USDT.BINANCE").stdout == "stopped recording */USDT.BINANCE\n"
    assert relay(world, "record", "remove", "*").stdout.startswith("* stands for 3 recordings\n")
    assert recorded == {}


def test_an_asset_removes_markets_that_an_earlier_release_has_added(world, recorded):
    for name in ("KPEPE/USDC:USDC.HYPERLIQUID", "PEPE2/USDT.BINANCE"):
        recorded[name] = Recording(name=name, kinds=["tick"])
    assert (relay(world, "record", "remove", "PEPE").returncode, list(recorded)) == (0, ["PEPE2/USDT.BINANCE"])


def test_an_asset_names_the_fetches_of_its_markets(client, recorded):
    listed = [SimpleNamespace(name=name, end=1) for name in ("KPEPE/USDC:USDC.HYPERLIQUID", "PEPE2/USDT.BINANCE")]
    assert run(select_named(client._context, listed, "pepe", timeout_s=None)) == listed[:1]


def test_the_past_of_an_asset_includes_the_markets_that_ended_in_it(client, recorded, monkeypatch):
    ended = {
        "ETH/USDT:USDT.BYBIT": {"status": "HALTED", "delisted_at": 20 * HOUR_NS},
        "ETH/USDC:USDC.BYBIT": {"status": "DELISTED", "delisted_at": 5 * HOUR_NS},
        "ETH/USDT:USDT.GATE": {"status": "HALTED", "valid_from": 20 * HOUR_NS},
        "ETH/USDC:USDC.GATE": {"status": "HALTED", "valid_from": 5 * HOUR_NS},
        "ETH/USDT.GATE": {"status": "HALTED", "valid_from": 20 * HOUR_NS},
    }
    for ticker, fields in ended.items():
        monkeypatch.setitem(LISTED, ticker, (0, fields))
    past = run(choose_asset(client._context, "ETH", ["funding"], None, since_ns=10 * HOUR_NS))
    assert sorted(past.kinds["ETH"]) == ["ETH/USDT:USDT.BINANCE", "ETH/USDT:USDT.BYBIT"]
    assert [notice.split()[0] for notice in past.notices] == ["ETH/USDT:USDT.GATE"]
    now = run(choose_asset(client._context, "ETH", ["funding"], None))
    assert (list(now.kinds["ETH"]), now.notices) == (["ETH/USDT:USDT.BINANCE"], [])


def test_a_long_list_has_a_row_for_each_asset(world, recorded):
    for index in range(60):
        name = f"BTC/USDT:USDT.X{index}"
        recorded[name] = Recording(name=name, asset="BTC", kinds=["derivative"], added_at=time.time_ns() - HOUR_NS)
    shown = relay(world, "record", "list").stdout
    assert ("X59" in shown, "`relay record list BTC`" in shown) == (False, True)
    assert "X59" in relay(world, "record", "list", "BTC").stdout
    assert len(json.loads(relay(world, "record", "list", "--json").stdout)) == 60
