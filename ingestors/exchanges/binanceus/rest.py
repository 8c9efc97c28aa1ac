"""Binance.US's REST API, where it differs from Binance's."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, ClassVar

from ingestors.engine.values import Listing
from ingestors.exchanges.binance.rest import BinanceAdapter
from ingestors.exchanges.http import HostClient
from relay.model.periods import MINUTE_SECONDS

__all__ = ["ASSETS", "BinanceUsAdapter"]

ASSETS = {"XBT": "BTC", "BCHSV": "BSV", "YOYO": "YOYOW"}
"""The assets that ccxt renames. Stored tickers depend on them."""


class BinanceUsAdapter(BinanceAdapter):
    """Binance's spot adapter with ccxt's names of assets. Bars below a minute are built from trades."""

    markets_query: ClassVar[Mapping[str, str]] = {}

    def __init__(self, host: HostClient, *, page_rows: int | None = None) -> None:
        super().__init__(host, exchange="BINANCEUS")
        usual = self._capabilities
        self._capabilities = replace(
            usual,
            native_periods=tuple(period for period in usual.native_periods if period >= MINUTE_SECONDS),
            page_rows_max=min(page_rows or usual.page_rows_max, usual.page_rows_max),
        )

    def _listing(self, entry: Mapping[str, Any]) -> Listing | None:
        assets = {key: ASSETS.get(entry[key], entry[key]) for key in ("baseAsset", "quoteAsset")}
        return super()._listing({**entry, **assets})
