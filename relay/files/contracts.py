"""Files of contracts: what their amounts count, and which of them must not be stored under a ticker."""

from __future__ import annotations

from collections.abc import Sequence

from relay.errors import SettingsError
from relay.files.columns import ColumnPlan
from relay.files.layouts import normal_name
from relay.protocol.tickers import Ticker
from relay.protocol.venues import AGGREGATE_MARK, EXCHANGES_WITH_VENUES, market_of_venue

__all__ = [
    "TARDIS_HEAD",
    "check_market",
    "check_tardis_market",
    "counts_contracts",
    "has_other_ids",
    "has_own_size",
]

TARDIS_HEAD = ["exchange", "symbol", "timestamp", "local_timestamp"]
_SPOT_WIDTHS = {"binance-trades": 7, "binance-aggtrades": 8}
"""Of archives without a header. Those of futures lack the last column."""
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


def check_tardis_market(venue: str, symbol: str, ticker: Ticker) -> None:
    """Refuse Tardis's rows of a contract for a spot ticker, and those of spot or another exchange for a contract."""
    exchange, is_contract = market_of_venue(venue, symbol) or ("", False)
    if exchange == ticker.exchange and is_contract and not ticker.settle:
        raise SettingsError(_is_of_contracts(ticker))
    if ticker.settle and exchange == ticker.exchange and not is_contract:
        raise SettingsError(_is_of_spot(ticker))
    # Each exchange has its own units.
    if ticker.settle and exchange not in ("", ticker.exchange) and ticker.exchange in EXCHANGES_WITH_VENUES:
        raise SettingsError(f"expected a file of {ticker}, found one of {venue}; correct --ticker")


def check_market(
    header: list[str], sample: Sequence[Sequence[str]], plan: ColumnPlan, ticker: Ticker, *, symbol: str, layout: str
) -> None:
    """Refuse trades of a contract for a spot ticker and the reverse, and ids of another kind than the feed's.

    Args:
        sample: the first cells of each column.
        symbol, layout: as the user states them.
    """
    header = [name.lower() for name in header]
    names, is_tardis = set(header), set(header) >= set(TARDIS_HEAD)
    if is_tardis:
        venue, first = (next(iter(sample[header.index(name)]), "") for name in TARDIS_HEAD[:2])
        check_tardis_market(venue.lower(), symbol or first, ticker)
    if ticker.exchange == "BYBIT" and not ticker.settle and "trdmatchid" in names:
        raise SettingsError(_is_of_contracts(ticker))
    if ticker.exchange != "BINANCE":
        return
    if not ticker.settle and (header[-len(_SINGLE) :] == _SINGLE or header[-len(_AGGREGATED) :] == _AGGREGATED):
        raise SettingsError(_is_of_contracts(ticker))
    width = _SPOT_WIDTHS.get(plan.layout)
    if width and not header and not layout and (len(sample) == width) == bool(ticker.settle):
        found = _is_of_spot(ticker) if ticker.settle else _is_of_contracts(ticker)
        raise SettingsError(f"{found}, or --layout {plan.layout} if its columns were changed")
    ids = [cell for cell in sample[header.index("id")] if cell] if is_tardis and "id" in names else []
    is_exported = bool(ids) and all(cell.startswith(AGGREGATE_MARK) and len(cell) > 1 for cell in ids)
    is_single = (
        (is_tardis and not is_exported)
        or names >= set(_SINGLE)
        or plan.layout in ("binance-trades", "binance-stream-trades")
    )
    if ticker.settle and is_single and "id" in plan.positions.keys() - plan.stated:
        raise SettingsError(
            f"expected aggregated trades, whose ids {ticker} has, found single trades; import the aggTrades file, or "
            "store these without their ids: --columns id=none"
        )


def counts_contracts(ticker: Ticker) -> bool:
    """Return whether a market's feed counts something else than the base asset."""
    is_inverse = ticker.settle_asset == ticker.base and ticker.exchange in ("BYBIT", "DERIBIT")
    # An option's suffix also has its strike and its type.
    return ticker.settle is not None and ticker.settle.count("-") < 2 and (is_inverse or has_own_size(ticker))


def has_other_ids(ticker: Ticker, header: Sequence[str], position: int, *, is_stated: bool) -> bool:
    """Return whether a column's trade ids do not count up, so that they neither order trades nor prove anything.

    Deribit's feed has ``trade_seq``. Its ``trade_id``, which Tardis keeps, is shared by all markets of a currency.
    """
    if ticker.exchange == "DERIBIT" and header and not is_stated:
        return set(map(str.lower, header)) >= set(TARDIS_HEAD) or normal_name(header[position]) == "tradeid"
    return ticker.exchange in ("BYBIT", "HYPERLIQUID")


def has_own_size(ticker: Ticker) -> bool:
    """Return whether each contract of the exchange has a size of its own, instead of one unit of the quote asset."""
    return ticker.exchange == "OKX"


def _is_of_contracts(ticker: Ticker) -> str:
    example = f"{ticker.symbol}:{ticker.base if ticker.quote == 'USD' else ticker.quote}.{ticker.exchange}"
    return f"expected a file of the spot market {ticker}, found one of contracts; pass a ticker such as {example}"


def _is_of_spot(ticker: Ticker) -> str:
    spot = Ticker(ticker.base, ticker.quote, ticker.exchange)
    return f"expected a file of the contract {ticker}, found one of a spot market; pass a ticker such as {spot}"
