"""What a market order would cost in a book, if the levels that it takes are all known."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Context, Decimal, localcontext
from typing import Literal

from relay.model.books.levels import Bounds, PriceLevels, is_best_within_bounds
from relay.model.contracts import AmountUnit
from relay.model.scaled import STORED_DECIMALS, from_scaled, plain_text

__all__ = ["Cost", "OrderSize", "order_cost"]

_HIGH_PRECISION = Context(prec=100)
_STEP = Decimal(1).scaleb(-STORED_DECIMALS)
_FIRST_LEVELS = 16


@dataclass(frozen=True, slots=True)
class OrderSize:
    """A number in the market's own ``amount``, in the ``base`` asset, or as a ``value`` in the quote asset."""

    measure: Literal["amount", "base", "value"]
    number: Decimal


@dataclass(frozen=True, slots=True)
class Cost:
    """A market order that is filled at once, without fees or lot sizes. Quotients are rounded to 18 decimals.

    Attributes:
        price: the mean price: the quote asset that changes hands, divided by the base asset.
        worst_price: of the last level that it takes from.
        amount: in the unit of the book's amounts.
        value: in the quote asset.
        slippage: how much worse than the mid price ``price`` is, as a share of it; None without a mid price.
    """

    price: Decimal
    worst_price: Decimal
    amount: Decimal
    value: Decimal
    slippage: Decimal | None


def order_cost(levels: PriceLevels, bounds: Bounds, unit: AmountUnit, size: OrderSize, *, is_buy: bool) -> Cost | None:
    """Return the cost of a market order, or None if the levels within the bounds cannot fill it."""
    with localcontext(_HIGH_PRECISION):
        price_step = from_scaled(1, levels.decimals[0])
        amount_step = from_scaled(1, levels.decimals[1])
        # A contract is a fixed quantity of one asset (fixed_step). The quantity of the other asset depends on the price
        # (priced_step).
        fixed_step = amount_step * unit.size
        priced_step = fixed_step / price_step if unit.is_inverse else fixed_step * price_step
        is_by_priced = size.measure == ("base" if unit.is_inverse else "value")
        if is_by_priced:
            order_units = size.number / priced_step
        else:
            order_units = size.number / (amount_step if size.measure == "amount" else fixed_step)
        known = _levels_within_bound(levels, bounds[is_buy], is_ask=is_buy)
        taken = _fill_order(known, order_units, is_inverse=unit.is_inverse, is_by_priced=is_by_priced)
        if taken is None:
            return None
        amounts, priced, worst = taken
        value = amounts * fixed_step if unit.is_inverse else priced * priced_step
        base = priced * priced_step if unit.is_inverse else amounts * fixed_step
        price = value / base
        slippage = None
        bid, bid_amount, ask, ask_amount = levels.best()
        if bid_amount and ask_amount and bid + ask and is_best_within_bounds(levels.best(), bounds):
            excess = price / ((bid + ask) * price_step / 2) - 1
            slippage = _round_to_step(excess if is_buy else -excess)
        worst_price = from_scaled(worst, levels.decimals[0])
        return Cost(
            _round_to_step(price), worst_price, _round_to_step(amounts * amount_step), _round_to_step(value), slippage
        )


def _fill_order(
    levels: Iterator[tuple[int, int]], order_units: Decimal, *, is_inverse: bool, is_by_priced: bool
) -> tuple[Decimal, Decimal, int] | None:
    """Fill an order from the levels; return None if they do not suffice.

    The result is the filled amount, the sum of amount x price (amount / price if inverse), and the worst price.
    """
    amounts = 0
    priced: Decimal | int = 0
    for price, amount in levels:
        if is_inverse and not price:
            return None
        weight = Decimal(amount) / price if is_inverse else amount * price
        before = priced if is_by_priced else amounts
        offered = weight if is_by_priced else amount
        if before + offered >= order_units:
            left = order_units - before
            return amounts + amount * left / offered, priced + weight * left / offered, price
        amounts += amount
        priced += weight
    return None


def _levels_within_bound(levels: PriceLevels, bound: int | None, *, is_ask: bool) -> Iterator[tuple[int, int]]:
    """Yield a side's levels within the bound, in growing slices, since most orders end within a few levels."""
    start = 0
    while some := levels.side(is_ask, start, 4 * start + _FIRST_LEVELS):
        for price, amount in some:
            if bound is not None and (price > bound if is_ask else price < bound):
                return
            yield price, amount
        start += len(some)


def _round_to_step(number: Decimal) -> Decimal:
    return Decimal(plain_text(number.quantize(_STEP)))
