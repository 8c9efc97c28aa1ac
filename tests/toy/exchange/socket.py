"""The client sends ``+MARKET`` or ``-MARKET``. Each message is ``[market, trades]``; no trades confirms."""

import msgspec

from ingestors.exchanges.trade_parsing import UNREADABLE, scaled
from ingestors.feeds.engine.values import BadMessage, LiveLimits, LiveTrade, Messages, Subscribed, Trades
from relay.model.scaled import from_scaled, plain_text
from tests.toy.bid import Bid

_MESSAGE = msgspec.json.Decoder(tuple[str, list[tuple[int, int, str, str, bool]]])
_MINUTE_NS = 60 * 10**9


def live_trade(row, received_ns):
    (price, price_decimals), (amount, amount_decimals) = scaled(row[2], 0), scaled(row[3], 0)
    return LiveTrade(int(row[0]), int(row[1]), price, amount, price_decimals, amount_decimals, row[4], received_ns)


class ToyProtocol:
    limits = LiveLimits(100, 100, 100, connects_window_ns=_MINUTE_NS, silence_ns=10 * _MINUTE_NS)

    def endpoint(self, listings):
        return ""

    def subscribe(self, listings):
        return [f"+{listing.native_symbol}".encode() for listing in listings]

    def unsubscribe(self, listings):
        return [f"-{listing.native_symbol}".encode() for listing in listings]

    def on_message(self, data, received_ns):
        try:
            market, rows = _MESSAGE.decode(data)
            trades = [live_trade(row, received_ns) for row in rows]
        except (*UNREADABLE, ValueError) as error:
            return [BadMessage("", str(error))]
        return [Trades(f"{market}.TOY", trades) if trades else Subscribed(f"{market}.TOY")]

    def on_timer(self, now_ns):
        return []


class BidProtocol(ToyProtocol):
    """Takes the price of each trade for a bid."""

    def on_message(self, data, received_ns):
        [event] = super().on_message(data, received_ns)
        if not isinstance(event, Trades):
            return [event]
        common = {"ticker": event.ticker, "received_at": received_ns}
        prices = ((trade.time_ns, plain_text(from_scaled(trade.price, trade.price_decimals))) for trade in event.trades)
        return [Messages(event.ticker, [Bid(timestamp=time_ns, bid=price, **common) for time_ns, price in prices])]
