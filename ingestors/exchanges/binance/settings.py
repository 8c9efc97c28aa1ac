"""The table ``[ingestor.exchange.binance]``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, ClassVar, Literal

from pydantic import BeforeValidator, SecretStr

from ingestors.exchanges.settings import ExchangeSettings

__all__ = ["BinanceSettings"]


class BinanceSettings(ExchangeSettings):
    """Binance's hosts, and how its trades come."""

    simulated_paths: ClassVar[Mapping[str, str]] = {
        "base_url": "/binance",
        "socket_url": "/binance-ws",
        "sbe_socket_url": "/binance-sbe-ws",
        "usdm_url": "/binance-usdm",
        "usdm_socket_url": "/binance-usdm-ws",
    }

    base_url: str = "https://api.binance.com"
    """REST URL."""
    fallback_url: str | None = None
    """Used when Binance blocks this location or is unreachable; empty for none.

    If unset, it is ``https://data-api.binance.vision`` as long as ``base_url`` has its default.
    """
    archive_url: str | None = None
    """Where whole days and months of trades and candles are downloaded; empty for none.

    If unset, it is ``https://data.binance.vision`` as long as ``base_url`` has its default.
    """
    socket_url: str = "wss://data-stream.binance.vision"
    """WebSocket URL."""
    stream: Literal["trade", "aggTrade"] = "trade"
    """Single trades, or aggregates where those are unavailable. Aggregates have their own ids.

    All ingestors of the exchange must use the same value and keep it, because a ticker's log continues by its ids.
    """
    book_depth: Annotated[Literal[100, 500, 1_000, 5_000], BeforeValidator(int)] = 1_000
    """Levels of a book's snapshot on each side. A deeper one weighs more, and is fetched again less often."""
    transport: Literal["json", "sbe"] = "json"
    """The encoding of live trades: JSON, or Simple Binary Encoding, which needs a key and the accelerator.

    Both have the same single trades and ids, so it can be changed at any time. Aggregates are JSON only.
    """
    api_key: SecretStr = SecretStr("")
    """An Ed25519 key of any account, without permissions; sent to ``sbe_socket_url`` alone."""
    sbe_socket_url: str = "wss://stream-sbe.binance.com"
    """URL of the SBE streams."""
    usdm_url: str = "https://fapi.binance.com"
    """REST URL of the USD-M contracts. If ``base_url`` is changed, they are listed only when this is set too."""
    usdm_socket_url: str = "wss://fstream.binance.com"
    """Their WebSocket URL."""
