"""Files of contracts: what their amounts count, and which of them must not be stored under a ticker."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from relay.errors import SettingsError
from relay.protocol.tickers import Ticker
from relay.recordings.tardis_books import TARDIS_HEAD, first_lines

__all__ = ["check_tardis_market", "check_trades_header", "counts_contracts", "has_local_numbers", "has_own_size"]

_CONTRACT_VENUES = {
    "BINANCE": r"binance-(futures|delivery),",
    "OKX": r"okex-(swap|futures),",
    "DERIBIT": r"deribit,[^,]*-",
    "HYPERLIQUID": r"hyperliquid,[^,@/]*,",
    "BYBIT": r"bybit,",
}
"""By exchange: how a Tardis row of one of its contracts begins."""
_SINGLE = ["id", "price", "qty", "quote_qty", "time", "is_buyer_maker"]
_AGGREGATED = [
    "agg_trade_id",
    "price",
    "quantity",
    "first_trade_id",
    "last_trade_id",
    "transact_time",
    "is_buyer_maker",
]


def check_tardis_market(path: Path, ticker: Ticker) -> None:
    """Refuse Tardis's file of a contract for a spot ticker of the same exchange."""
    header, row = first_lines(path)
    pattern = _CONTRACT_VENUES.get(ticker.exchange)
    if pattern and not ticker.settle and header.split(",")[:4] == TARDIS_HEAD and re.match(pattern, row):
        raise SettingsError(f"{path}: {_is_of_contracts(ticker)}")


def check_trades_header(header: Sequence[str], ticker: Ticker, *, has_ids: bool) -> None:
    """Refuse the trades of Binance's futures archive for a spot ticker, and single trades' ids for a contract."""
    if ticker.exchange != "BINANCE":
        return
    if not ticker.settle and list(header) in (_SINGLE, _AGGREGATED):
        raise SettingsError(_is_of_contracts(ticker))
    if ticker.settle and has_ids and (list(header) == _SINGLE or list(header[:4]) == TARDIS_HEAD):
        raise SettingsError(
            f"expected aggregated trades, whose ids {ticker} has, found single trades; import the aggTrades file, or "
            "store these without their ids: --columns id=none"
        )


def counts_contracts(ticker: Ticker) -> bool:
    """Return whether a market's feed counts something else than the base asset."""
    is_inverse = ticker.settle_asset == ticker.base and ticker.exchange in ("BYBIT", "DERIBIT")
    # An option's suffix also has its strike and its type.
    return ticker.settle is not None and ticker.settle.count("-") < 2 and (is_inverse or has_own_size(ticker))


def has_local_numbers(ticker: Ticker) -> bool:
    """Return whether the exchange's trade ids do not count up, so that they neither order trades nor prove anything."""
    return ticker.exchange in ("BYBIT", "HYPERLIQUID")


def has_own_size(ticker: Ticker) -> bool:
    """Return whether each contract of the exchange has a size of its own, instead of one unit of the quote asset."""
    return ticker.exchange == "OKX"


def _is_of_contracts(ticker: Ticker) -> str:
    example = f"{ticker.symbol}:{ticker.base if ticker.quote == 'USD' else ticker.quote}.{ticker.exchange}"
    return f"expected a file of the spot market {ticker}, found one of contracts; pass a ticker such as {example}"
