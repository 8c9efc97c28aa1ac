"""The history job: event log → ``market.ohlc``, ``market.tick_bars``, ``market.coverage``, ``market.symbol_metadata``.

No other job writes these tables.
"""
