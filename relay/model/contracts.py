"""What one unit of a contract's amount is worth; see spec 0034."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from decimal import ROUND_HALF_EVEN, Context, Decimal
from fnmatch import fnmatchcase
from functools import lru_cache

from relay.model.scaled import INT64_MAX, STORED_DECIMALS, decimals_needed, plain_text
from relay.protocol.v1 import market_pb2

__all__ = ["BASE_UNIT", "AmountUnit", "is_contract", "matches_market", "parse_unit"]

_HIGH_PRECISION = Context(prec=130, rounding=ROUND_HALF_EVEN)
_STEP = Decimal(1).scaleb(-STORED_DECIMALS)


@dataclass(frozen=True, slots=True)
class AmountUnit:
    """One unit of amount is ``size`` of the base asset, or of the quote asset if ``is_inverse``.

    Attributes:
        asset: that asset's name, where the unit is shown to users. As text, the unit is then like ``0.01 BTC``.
    """

    size: Decimal = Decimal(1)
    is_inverse: bool = False
    asset: str = field(default="", compare=False)

    def __str__(self) -> str:
        return f"{plain_text(self.size)} {self.asset}".rstrip()

    def named(self, ticker: str) -> AmountUnit:
        """Return this unit with ``asset`` set from a ticker."""
        base, quote = _base_and_quote(ticker)
        return replace(self, asset=quote if self.is_inverse else base)

    @classmethod
    def of(cls, market: market_pb2.Market) -> AmountUnit:
        """Return the unit of a market's amounts."""
        return cls(Decimal(market.contract_size or 1), market.is_inverse)

    @property
    def is_base(self) -> bool:
        """Whether amounts are in the base asset, so that price x amount is the quote amount."""
        return self.size == 1 and not self.is_inverse

    def quote_amount(self, amount: Decimal, price: Decimal) -> Decimal:
        """Return an amount in the quote asset, exactly."""
        sized = _HIGH_PRECISION.multiply(amount, self.size)
        return sized if self.is_inverse else _HIGH_PRECISION.multiply(sized, price)

    def base_amount(self, amount: Decimal, price: Decimal) -> Decimal:
        """Return an amount in the base asset; of an inverse contract rounded half to even to 18 decimals."""
        sized = _HIGH_PRECISION.multiply(amount, self.size)
        if not self.is_inverse:
            return sized
        return _HIGH_PRECISION.divide(sized, price).quantize(_STEP, context=_HIGH_PRECISION)

    @property
    def scaled_size(self) -> tuple[int, int]:
        """Units and decimals of :attr:`size`."""
        numerator, denominator = self.size.as_integer_ratio()
        decimals = 0 if denominator == 1 else decimals_needed((self.size,))
        return numerator * 10**decimals // denominator, decimals

    def scaled_quote(self, price: int, price_decimals: int, amount: int, amount_decimals: int) -> tuple[int, int]:
        """Return units and decimals of a trade's quote amount.

        An amount that needs over 63 bits or 18 decimals is rounded half to even. It cannot be omitted, because readers
        would then use price x amount, which is far off for these markets.
        """
        size, size_decimals = self.scaled_size
        exact = amount * size
        decimals = amount_decimals + size_decimals
        if not self.is_inverse:
            exact = exact * price
            decimals = decimals + price_decimals
        units = exact
        cut = 0
        while (units > INT64_MAX or decimals - cut > STORED_DECIMALS) and cut < decimals:
            cut += 1
            units = round(exact, -cut) // 10**cut
        return units, decimals - cut


BASE_UNIT = AmountUnit()


@lru_cache(maxsize=4_096)
def parse_unit(ticker: str, text: str) -> AmountUnit | None:
    """Return the unit that a message names. Without a text, only a spot market's unit is known."""
    if not text:
        return None if is_contract(ticker) else BASE_UNIT.named(ticker)
    size, _, asset = text.partition(" ")
    return AmountUnit(Decimal(size), asset != _base_and_quote(ticker)[0], asset)


def _base_and_quote(ticker: str) -> tuple[str, str]:
    base, _, rest = ticker.rpartition(".")[0].partition("/")
    return base, rest.partition(":")[0]


def is_contract(ticker: str) -> bool:
    """Return whether a ticker in the unified form, or a pattern, names a settle asset."""
    return ":" in ticker


def matches_market(ticker: str, pattern: str) -> bool:
    """Return whether a pattern selects a listed market. Only a pattern with a colon selects contracts."""
    return fnmatchcase(ticker, pattern) and (is_contract(pattern) or not is_contract(ticker))
