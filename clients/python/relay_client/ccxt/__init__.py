"""Lets a ccxt program take its public market data from the relay."""

from __future__ import annotations

from relay_client.ccxt.patch import Attachment
from relay_client.ccxt.source import RelaySource
from relay_client.client import Client
from relay_client.common.arguments import flag

__all__ = ["attach"]


def attach[E](exchange: E, *, client: Client | None = None, simulated: bool = False) -> E:
    """Serve the candles, trades and order books of a sync, async or pro ccxt object from the relay, and return it.

    Orders, balances and keys never touch the relay. The call blocks until the relay has answered.

    Args:
        client: the client to use; by default one is created from the settings.
        simulated: accept simulated prices. The market list then comes from the relay too, and every call that would
            contact the exchange raises ``ccxt.NotSupported``.

    Raises:
        ccxt.NetworkError: the relay does not answer.
        ccxt.NotSupported: its prices are simulated, it does not serve the exchange, or the object is in sandbox mode.
    """
    source = RelaySource(client or Client(), accepts_simulated=flag("simulated", simulated))
    attachment = Attachment(exchange, source.answer, is_simulated=simulated)
    attachment.check()
    attachment.install()
    return exchange
