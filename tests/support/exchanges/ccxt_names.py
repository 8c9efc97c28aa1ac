"""Where our names of assets differ from those of the tested ccxt."""

RENAMED_LATER = {"GATE": ("NANO", "XNO")}
"""The assets that ccxt renamed after our tickers were released. Following it would give XNO's tickers other markets."""
