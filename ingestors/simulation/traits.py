"""How the exchanges of the third market model differ from each other."""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal
from random import Random

from relay.model.tickers import BUILT_IN_EXCHANGES

__all__ = ["MarketTraits", "traits_of"]


@dataclass(frozen=True, slots=True)
class MarketTraits:
    """One market's deviation from the model.

    Attributes:
        name: seeds its open interest and its book.
        basis_ppm: is added to its prices.
        funding_bias: is added to its rate for eight hours, in units of 10^-8.
        is_funded_hourly: its rates are for one hour.
        size_percent: scales its open interest and its trades, whose sizes its book follows.
        contract_size: divides its amounts, so that they are alike in coins on all exchanges.
    """

    name: str
    basis_ppm: int = 0
    funding_bias: int = 0
    is_funded_hourly: bool = False
    size_percent: int = 100
    contract_size: Decimal = Decimal(1)


def traits_of(exchange: str, symbol: str, *, is_funded_hourly: bool, contract_size: Decimal) -> MarketTraits:
    """Return a market's traits. The first exchange is the reference, so the manual's examples fit both busy models."""
    name = f"{symbol}.{exchange}"
    if exchange == BUILT_IN_EXCHANGES[0]:
        return MarketTraits(name, contract_size=contract_size)
    chance = Random(name)
    basis_ppm = chance.randint(-500, 800) if ":" in symbol else 0
    # Funding follows the basis, as it does in a real market.
    return MarketTraits(name, basis_ppm, 20 * basis_ppm, is_funded_hourly, chance.randint(20, 80), contract_size)
