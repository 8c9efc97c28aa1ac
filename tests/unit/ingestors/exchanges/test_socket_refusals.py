"""The exchanges' real socket protocols under the connection plan, when messages are refused."""

from __future__ import annotations

import json

import pytest

from ingestors.exchanges.binance.socket import BinanceProtocol
from ingestors.exchanges.coinbase.advanced.socket import CoinbaseAdvancedProtocol
from ingestors.exchanges.coinbase.socket import CoinbaseProtocol
from ingestors.exchanges.kraken.socket import KrakenProtocol
from ingestors.feeds.engine.connections.commands import CloseSocket, PlanRules, SendText
from ingestors.feeds.engine.connections.plan import ConnectionPlan
from ingestors.feeds.engine.values import Connected, Disconnected, Refused, RequestRejected
from tests.support.feeds.ingestors import no_jitter
from tests.support.feeds.live import SECOND_NS, listing


def sent(plan: ConnectionPlan, seconds: float) -> list[bytes]:
    commands = plan.on_timer(round(seconds * SECOND_NS))
    assert not [one for one in commands if isinstance(one, CloseSocket | Disconnected)]
    return [one.data for one in commands if isinstance(one, SendText)]


@pytest.mark.parametrize(
    ("protocol", "error"),
    [
        (KrakenProtocol, {"Error": "Exceeded msg rate"}),
        (KrakenProtocol, {"method": "subscribe", "success": False, "error": "Exceeded msg rate"}),
        (CoinbaseProtocol, {"type": "error", "message": "Failed to subscribe"}),
        (CoinbaseProtocol, {"type": "error", "message": "rate limit exceeded for ABC-USD"}),
        (CoinbaseAdvancedProtocol, {"type": "error", "message": "rate limit exceeded"}),
        (BinanceProtocol, {"code": 3, "msg": "Too many requests", "id": 1}),
    ],
)
def test_a_rejected_request_keeps_the_connection_and_is_repeated_after_a_pause(protocol, error):
    plan = ConnectionPlan(protocol, rules=PlanRules(), jitter=no_jitter)
    plan.add(listing("ABC/USD.X"), 0)
    plan.on_timer(0)
    plan.on_opened(1, 0, 0)
    for at_s, pause_s in ((0, 1), (1, 2), (3, 4)):
        (event,) = plan.on_message(1, json.dumps(error).encode(), 0, at_s * SECOND_NS)
        assert isinstance(event, RequestRejected)
        assert sent(plan, at_s + pause_s - 0.1) == []
        if at_s < 3:
            assert b"abc" in sent(plan, at_s + pause_s)[0].lower()


@pytest.mark.parametrize("protocol", [CoinbaseProtocol, CoinbaseAdvancedProtocol])
def test_all_coinbase_connections_together_stay_under_eight_messages_a_second(protocol):
    plan = ConnectionPlan(protocol, rules=PlanRules(tickers_max=1), jitter=no_jitter)
    for n in range(12):
        plan.add(listing(f"A{n}/USD.X"), 0)
    plan.on_timer(0)
    assert sum(len(plan.on_opened(n, 0, 0)) for n in range(1, 13)) == 5, "one of the six is left to pings"
    assert (len(sent(plan, 0.9)), len(sent(plan, 1))) == (0, 5)


@pytest.mark.parametrize(
    "answer", [b'{"code":2,"msg":"Invalid","id":1}', b'{"error":{"code":2,"msg":"Invalid"},"id":1}']
)
def test_both_shapes_of_a_binance_refusal_are_refusals(answer):
    protocol = BinanceProtocol()
    protocol.subscribe([listing("A/B.BINANCE")])
    assert [type(event) for event in protocol.on_message(answer, 0)] == [Refused]


@pytest.mark.parametrize("order", [1, -1])
def test_a_shared_book_is_unsubscribed_only_when_neither_name_is_wanted(order):
    one, other = [listing("BTC/USD.COINBASE"), listing("BTC/USDC.COINBASE", alias_of="BTC/USD.COINBASE")][::order]
    protocol = CoinbaseAdvancedProtocol()
    protocol.subscribe([one, other])
    assert protocol.unsubscribe([one]) == []
    assert set(json.loads(protocol.unsubscribe([other])[0])["product_ids"]) == {"BTC-USD", "BTC-USDC"}


def test_coinbase_advanced_asks_for_heartbeats_again_when_only_that_request_was_rejected():
    plan = ConnectionPlan(CoinbaseAdvancedProtocol, rules=PlanRules(), jitter=no_jitter)
    plan.add(listing("ABC/USD.X"), 0)
    plan.on_timer(0)
    plan.on_opened(1, 0, 0)
    confirmation = {"channel": "subscriptions", "events": [{"subscriptions": {"market_trades": ["ABC-USD"]}}]}
    for message in (confirmation, {"type": "error", "message": "rate limit exceeded"}):
        plan.on_message(1, json.dumps(message).encode(), 0, 0)
    assert [json.loads(text)["channel"] for text in sent(plan, 1) + sent(plan, 2)] == ["heartbeats"]


@pytest.mark.parametrize("protocol", [CoinbaseProtocol, CoinbaseAdvancedProtocol])
def test_a_market_that_leaves_after_a_refusal_of_another_is_not_subscribed_again(protocol):
    made, leaving = protocol(), listing("ABC/USD.X")
    made.subscribe([leaving, listing("BAD/USD.X")])
    made.on_message(b'{"type":"error","message":"BAD-USD is not a valid product"}', 0)
    made.unsubscribe([leaving])
    assert made.on_timer(0) == []


def refuse_as_a_whole(protocol, names, refused, *, per_tick):
    """Subscribe at a Coinbase that refuses every request with one of ``refused``, naming none; return the events."""
    plan, told, subscribed = ConnectionPlan(protocol, rules=PlanRules(), jitter=no_jitter), [], set()
    waiting, commands = [listing(f"{name}/USD.X") for name in names], []
    plan.add(waiting.pop(0), 0)
    plan.on_timer(0)
    for now_ns in range(0, 9 * SECOND_NS, SECOND_NS // 20):
        for one in waiting[:per_tick]:
            plan.add(one, now_ns)
        del waiting[:per_tick]
        # Answers take one tick, so several requests are on their way at once.
        answered, commands = commands, plan.on_timer(now_ns) if now_ns else plan.on_opened(1, 0, 0)
        for request in (json.loads(one.data) for one in answered if isinstance(one, SendText)):
            answer = {"type": "error", "message": "failure to subscribe"}
            if not {f"{name}-USD" for name in refused}.intersection(request.get("product_ids", ())):
                subscribed.update(request.get("product_ids", ()))
                answer = {
                    "type": "subscriptions",
                    "channels": [
                        {"name": name, "product_ids": sorted(subscribed)} for name in ("matches", "heartbeat")
                    ],
                    "channel": "subscriptions",
                    "events": [{"subscriptions": {"market_trades": sorted(subscribed)}}],
                }
            told += plan.on_message(1, json.dumps(answer).encode(), 0, now_ns)
    return plan, {kind: {one.ticker[:-6] for one in told if type(one) is kind} for kind in (Connected, Refused)}


@pytest.mark.parametrize("protocol", [CoinbaseProtocol, CoinbaseAdvancedProtocol])
@pytest.mark.parametrize("per_tick", [1, 2, 10])
@pytest.mark.parametrize("refused", ["A", "F", "BC", "ACE", "BCDEF"])
def test_a_refusal_that_names_no_product_ends_only_the_refused_ones(protocol, per_tick, refused):
    _, told = refuse_as_a_whole(protocol, "ABCDEF", refused, per_tick=per_tick)
    assert told == {Connected: set("ABCDEF") - set(refused), Refused: set(refused)}


@pytest.mark.parametrize("protocol", [CoinbaseProtocol, CoinbaseAdvancedProtocol])
def test_no_product_is_blamed_while_all_are_refused_but_each_has_the_reason(protocol):
    plan, told = refuse_as_a_whole(protocol, "AB", "AB", per_tick=2)
    assert told == {Connected: set(), Refused: set()}
    assert "failure to subscribe" in plan.fault("B/USD.X")
