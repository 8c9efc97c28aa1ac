"""An exchange that counts socket messages for each address gets one rate from all kinds."""

from ingestors.engine.values import Listing
from ingestors.exchanges.coinbase.socket import CoinbaseProtocol
from ingestors.exchanges.hyperliquid.socket import HyperliquidBooks, HyperliquidTrades
from ingestors.exchanges.kraken.books import KrakenQuoteProtocol
from ingestors.feeds.engine.connections.address import AddressBudget
from ingestors.feeds.engine.connections.commands import OpenSocket, PlanRules, SendPing, SendText
from ingestors.feeds.engine.connections.plan import ConnectionPlan
from relay.model.tickers import parse_ticker

SECOND_NS, TURN_NS = 10**9, 50_000_000


def sent(kinds, *, seconds):
    """Run a plan for each (protocol, number of markets, rules) on one address; return (time, plan, command)."""
    address, plans, found = AddressBudget(kinds[0][0]().limits), [], []
    for protocol, count, rules in kinds:
        plans.append(ConnectionPlan(protocol, rules=rules, jitter=lambda _: 0, address=address))
        for number in range(count):
            plans[-1].add(Listing(parse_ticker(f"C{number}/USD.X"), f"C{number}", socket_symbol=f"C{number}"), 0)
    for now_ns in range(0, seconds * SECOND_NS, TURN_NS):
        for index, plan in enumerate(plans):
            commands = plan.on_timer(now_ns)
            for command in commands:
                if isinstance(command, OpenSocket):
                    commands += plan.on_opened(command.connection, now_ns, now_ns)
                elif isinstance(command, SendText | SendPing):
                    found.append((now_ns, index, command))
                    plan.on_alive(command.connection, now_ns, now_ns)
    return found


def most_in_a_second(found):
    times_ns = [time_ns for time_ns, _, _ in found]
    return max(sum(first <= one < first + SECOND_NS for one in times_ns) for first in times_ns)


def test_all_kinds_together_stay_within_the_rate_of_the_address():
    found = sent([(CoinbaseProtocol, 20, PlanRules(tickers_max=2))] * 3, seconds=8)
    assert most_in_a_second(found) <= 8
    assert {index for _, index, _ in found} == {0, 1, 2}


def test_many_subscriptions_of_one_kind_leave_room_for_the_pings_of_another():
    found = sent(
        [(HyperliquidTrades, 200, PlanRules()), (HyperliquidBooks, 1, PlanRules(tracks_freshness=True))], seconds=6
    )
    assert sum(index == 1 and isinstance(command, SendPing) for _, index, command in found) >= 5


def test_a_rate_for_each_connection_is_not_shared():
    limits = KrakenQuoteProtocol().limits
    address = AddressBudget(limits)
    assert all(address.send(0, is_ping=False) for _ in range(2 * limits.messages_per_second_max))
