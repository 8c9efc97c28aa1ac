"""The prerequisites of Binance's binary streams: single trades, an API key, and the accelerator."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ingestors.exchanges.binance.settings import BinanceSettings
from ingestors.exchanges.binance.socket import BinanceStream
from ingestors.feeds.engine.connections.commands import LiveProtocol
from relay.errors import SettingsError
from relay.protocol.codes import ErrorCode

__all__ = ["api_key_headers", "sbe_protocol"]

_SETTING = 'ingestor.exchange.binance.transport = "sbe"'
_KEY_HEADER = "X-MBX-APIKEY"


def sbe_protocol(stream: BinanceStream) -> Callable[[], LiveProtocol]:
    """Return the factory of a connection's protocol.

    Args:
        stream: the configured trade stream. The binary streams have only the ids of single trades.

    Raises:
        SettingsError: ``stream`` is not ``trade``, or MISSING_EXTRA: the accelerator is not installed.
    """
    if stream != "trade":
        raise SettingsError(
            f'{_SETTING} has single trades and their ids only, got ingestor.exchange.binance.stream = "{stream}", '
            'whose ids are of another sequence; set stream = "trade", or transport = "json"'
        )
    try:
        from ingestors.exchanges.binance.sbe import BinanceSbeProtocol
    except ImportError as error:
        raise SettingsError(
            f"{_SETTING} needs the accelerator, which is not installed ({error}); run `make accelerator`, or set "
            'transport = "json"',
            code=ErrorCode.MISSING_EXTRA,
        ) from error
    return BinanceSbeProtocol


def api_key_headers(settings: BinanceSettings) -> Mapping[str, str]:
    """Return the handshake's headers. This is the only place where the secret key is unwrapped.

    Raises:
        SettingsError: the key is missing or is not valid in a header. The message never contains the key.
    """
    key = settings.api_key.get_secret_value()
    if not key:
        raise SettingsError(
            f"{_SETTING} needs an API key of Binance (kind Ed25519, no permissions), got none; set "
            "ingestor.exchange.binance.api_key (RELAY_INGESTOR_EXCHANGE__BINANCE__API_KEY)"
        )
    if not (key.isascii() and key.isprintable()) or " " in key:
        raise SettingsError(
            "expected printable ASCII without blanks in ingestor.exchange.binance.api_key; copy the key again"
        )
    return {_KEY_HEADER: key}
