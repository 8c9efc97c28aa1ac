"""How each exchange makes its candles from its trades. The sources are in ``docs/decisions/0090``.

They are declared here and not in the adapters, because clients verify without those.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

from relay.model.contracts import is_contract

__all__ = ["CandleConventions", "conventions_of"]


class CandleConventions(NamedTuple):
    """The ways in which a correct candle may differ from the sum of the published trades.

    Attributes:
        aggregate_ns: a published trade aggregates fills over this time, and has the first fill's time. Candles count
            single fills.
        omits_blocks: block trades may be left out.
        opens_at: which price a candle opens at. If it is unknown, the open is not compared.
        has_float_volumes: volumes may have the rounding errors of binary floats.
        has_exact_quote_volume: it is the sum of the trades' values. Other exchanges round or estimate it.
    """

    aggregate_ns: int = 0
    omits_blocks: bool = False
    opens_at: Literal["first trade", "previous close", "unknown"] = "unknown"
    has_float_volumes: bool = False
    has_exact_quote_volume: bool = False


_CONVENTIONS_BY_EXCHANGE = {
    "BINANCE": CandleConventions(opens_at="first trade", has_exact_quote_volume=True),
    "KRAKEN": CandleConventions(),
    "COINBASE": CandleConventions(has_float_volumes=True),
    "OKX": CandleConventions(),
    "BYBIT": CandleConventions(omits_blocks=True, opens_at="previous close"),
    "DERIBIT": CandleConventions(omits_blocks=True, has_float_volumes=True),
    "HYPERLIQUID": CandleConventions(),
}
_CONTRACT_CONVENTIONS = {"BINANCE": CandleConventions(aggregate_ns=100_000_000, has_exact_quote_volume=True)}
_DEFAULT_CONVENTIONS = CandleConventions(omits_blocks=True, has_float_volumes=True)


def conventions_of(ticker: str) -> CandleConventions:
    """Return the conventions of a market."""
    exchange = ticker.rpartition(".")[2]
    if is_contract(ticker) and exchange in _CONTRACT_CONVENTIONS:
        return _CONTRACT_CONVENTIONS[exchange]
    return _CONVENTIONS_BY_EXCHANGE.get(exchange, _DEFAULT_CONVENTIONS)
