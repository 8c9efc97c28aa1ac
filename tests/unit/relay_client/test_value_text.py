"""A single trade or quote can be read when it is printed."""

import pytest

from relay.model.kinds.registry import QUOTE
from relay.protocol.v1 import market_pb2
from relay_client import Quote, Tick


@pytest.mark.parametrize(("taker_buy", "side"), [(True, "buy"), (False, "sell")])
def test_a_trade_shows_its_side(taker_buy, side):
    message = market_pb2.Tick(ticker="A/B.OKX", trade_id="7", price=3, amount=2, taker_buy=taker_buy)
    assert repr(Tick(message)).startswith(f"Tick(A/B.OKX 7: {side} 2 at 3, ")


def test_a_quote_shows_its_date_and_plain_numbers():
    message = QUOTE.message(ticker="A/B.OKX", timestamp=1_500_000_000, bid_price=1, bid_amount=2, price_decimals=9)
    assert repr(Quote(QUOTE, message)) == (
        "Record(quote A/B.OKX 1970-01-01T00:00:01.5Z: "
        "bid_price=0.000000001, bid_amount=2, ask_price=None, ask_amount=None, sequence=None)"
    )
