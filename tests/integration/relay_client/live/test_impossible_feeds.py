"""A feed that can never deliver is refused at once, because it would pass for a quiet market."""

import pytest

from relay.errors import RelayError
from relay_client import when

SPOT, PERPETUAL = "BTC/USDT.BINANCE", "BTC/USDT:USDT.BINANCE"


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda client: client.subscribe(f"{SPOT}|derivative"), "expected a contract"),
        (lambda client: client.subscribe(f"{PERPETUAL}|funding"), "fetches past settlements"),
        (lambda client: client.triggers.register(when(SPOT).mark_price.crosses(1)), "expected a contract"),
        (lambda client: client.recordings.add("*.BINANCE", kinds="liquidation"), "expected a contract"),
        (lambda client: client.recordings.add("*.BINANCE", kinds="funding"), "expected a contract"),
    ],
)
def test_it_is_refused_before_the_relay_is_asked(call, words, world):
    with world.client() as client, pytest.raises(RelayError, match=words):
        call(client)
