"""The trades in a capture of OKX, Bybit, Deribit or Hyperliquid, read without the adapters."""

import gzip
import json
from decimal import Decimal

RECORDINGS = {
    "okx-2022": {"BTC-USDT": "BTC/USDT.OKX", "UNI-USD-SWAP": "UNI/USD:UNI.OKX"},
    "bybit-linear-2026": {"BTCUSDT": "BTC/USDT:USDT.BYBIT", "SOLUSDT": "SOL/USDT:USDT.BYBIT"},
    "bybit-spot-2026": {"BTCUSDT": "BTC/USDT.BYBIT"},
    "hyperliquid-btc-2025": {"BTC": "BTC/USDC:USDC.HYPERLIQUID"},
}
"""By file: the tickers of its symbols."""


def captured_trades(path):
    """Return each ticker's trades as (time, price, amount, taker bought), in the order of time."""
    found = {ticker: {} for ticker in RECORDINGS[path.stem].values()}
    for line in gzip.decompress(path.read_bytes()).splitlines():
        for symbol, key, ms, price, amount, side in (
            _rows(json.loads(line.partition(b": ")[2])) if line[:1].isdigit() else ()
        ):
            trade = int(ms) * 10**6, Decimal(price), Decimal(amount), side[0] in "bB"
            found[RECORDINGS[path.stem][symbol]][key] = trade
    return {ticker: sorted(own.values(), key=lambda one: one[0]) for ticker, own in found.items()}


def _rows(message):
    if message.get("arg", {}).get("channel") == "trades":
        names = "instId", "tradeId", "ts", "px", "sz", "side"
    elif message.get("topic", "").startswith("publicTrade"):
        names = "s", "i", "T", "p", "v", "S"
    elif message.get("channel") == "trades":
        names = "coin", "tid", "time", "px", "sz", "side"
    else:
        return []
    return [[row[name] for name in names] for row in message.get("data", ())]
