"""The table ``[ingestor.exchange.kraken]``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, ClassVar, Literal

from pydantic import BeforeValidator

from ingestors.exchanges.settings import ExchangeSettings

__all__ = ["KrakenSettings"]


class KrakenSettings(ExchangeSettings):
    """Kraken's hosts, and the depth of its books."""

    simulated_paths: ClassVar[Mapping[str, str]] = {"base_url": "/kraken", "socket_url": "/kraken-ws/v2"}

    base_url: str = "https://api.kraken.com"
    """REST URL."""
    socket_url: str = "wss://ws.kraken.com/v2"
    """WebSocket URL."""
    book_depth: Annotated[Literal[10, 25, 100, 500, 1_000], BeforeValidator(int)] = 100
    """Levels of a book on each side. Kraken's checksum protects the best ten."""
