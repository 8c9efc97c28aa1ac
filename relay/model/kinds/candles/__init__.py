"""What the kinds ``mark`` and ``index`` share: candles of a price that is computed, not traded."""
