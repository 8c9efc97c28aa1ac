"""``market.index_candles``."""

from relay.model.kinds.candles.storage import candle_storage

__all__ = ["STORAGE"]

STORAGE = candle_storage("index_candles")
