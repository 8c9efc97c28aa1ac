"""A whole exchange in one folder. It has trades, from which its bars are built, and the toy kind of bids."""

from ingestors.engine.budget import BudgetLimits
from ingestors.exchanges.definition import ConsecutiveIds, ExchangeDefinition, LiveSide, RestSide
from ingestors.exchanges.http import Dialect
from ingestors.feeds.engine.ordering import Latest
from relay.model.settling import SettlingTimes
from tests.toy.exchange.past import open_past_bids
from tests.toy.exchange.rest import ToyAdapter, ToyFiller
from tests.toy.exchange.settings import ToySettings
from tests.toy.exchange.socket import BidProtocol, ToyProtocol


def _open_rest(context):
    host = context.host("base_url", Dialect(lambda _: None), BudgetLimits(6_000, 100))
    return RestSide(ToyAdapter(host), host.gate, host)


def _open_ticks(_context, host):
    return LiveSide("socket_url", ToyProtocol, ConsecutiveIds(ToyFiller(host)))


def _open_bids(_context, _host):
    return LiveSide("socket_url", BidProtocol, Latest, "json bid")


DEFINITION = ExchangeDefinition(
    ToySettings,
    _open_rest,
    live={"tick": _open_ticks, "bid": _open_bids},
    past={"bid": open_past_bids},
    settling=SettlingTimes(0, 0),
)
