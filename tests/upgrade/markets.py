"""What the check records."""

SEED = 1
MODEL = 3
"""The seed and the model of the demo, whose prices the guides show."""

EXCHANGES = ("BINANCE", "BYBIT", "KRAKEN", "OKX")
_SPOT = ("tick", "quote", "book")
_PERPETUAL = (*_SPOT, "derivative", "liquidation", "funding", "openinterest", "mark", "index")

MARKETS = {
    "BTC/USDT.BINANCE": _SPOT,
    "BTC/USDT:USDT.BINANCE": _PERPETUAL,
    "BTC/USDT.BYBIT": _SPOT,
    "BTC/USDT:USDT.BYBIT": _PERPETUAL,
    "BTC/USD.KRAKEN": _SPOT,
    "XRP/USD.KRAKEN": ("tick",),
    "BTC/USDT.OKX": _SPOT,
    "BTC/USDT:USDT.OKX": _PERPETUAL,
}
"""The kinds of each market, besides its 1m bars. XRP is quiet, and no guide removes one of these recordings."""


def exchange_of(ticker: str) -> str:
    return ticker.rpartition(".")[2]


def is_perpetual(ticker: str) -> bool:
    return ":" in ticker
