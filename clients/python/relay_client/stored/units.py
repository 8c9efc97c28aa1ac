"""Finds the unit of a stored market's amounts: the base asset, or a contract size."""

from __future__ import annotations

from decimal import Context
from typing import TYPE_CHECKING

from relay.model.contracts import BASE_UNIT, AmountUnit, is_contract
from relay.model.kinds.registry import TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.venues import is_inverse_future, usual_unit
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext

if TYPE_CHECKING:
    from relay_client.common.lake import Tables

__all__ = ["read_unit", "read_unit_text"]

_SIZE_DIGITS = Context(prec=6)
_TRADES_COMPARED = 100


def read_unit(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[AmountUnit | None]:
    """Read the unit of a ticker's amounts; None for a contract whose size neither a market list nor its trades show."""
    if not is_contract(ticker):
        return BASE_UNIT.named(ticker)
    markets, _ = yield from context.read(lambda tables: tables.markets(ticker=ticker), timeout_s=timeout_s)
    if markets and markets[0].contract_size:
        return AmountUnit.of(markets[0]).named(ticker)
    unit = usual_unit(parse_ticker(ticker))
    if unit is None:
        unit = yield from context.read(lambda tables: _infer_unit_from_trades(tables, ticker), timeout_s=timeout_s)
    return None if unit is None else unit.named(ticker)


def read_unit_text(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[str]:
    """Read the unit as messages name it: empty for a spot market, and if it is not known."""
    unit = (yield from read_unit(context, ticker, timeout_s=timeout_s)) if is_contract(ticker) else None
    return "" if unit is None else str(unit)


def _infer_unit_from_trades(tables: Tables, ticker: str) -> AmountUnit | None:
    """Infer the contract size from the quote amounts of the last stored trades; None unless all fit exactly.

    A size that came from a capture, ``--volume-unit`` or the fetch of an expired future is stored nowhere else.
    """
    stored = tables.inventory(ticker, kind=TICK.name)
    if not stored:
        return None
    end_ns = stored[0].span.end_ns
    rows = tables.read_ticks(ticker, within=Range(end_ns - 10 * SECOND_NS, end_ns))
    last = rows.slice(max(0, len(rows) - _TRADES_COMPARED)).select(["price", "amount", "quote_amount"]).to_pylist()
    trades = [one for one in last if one["quote_amount"]]
    if not trades:
        return None
    is_inverse = is_inverse_future(parse_ticker(ticker))
    of_size_one = AmountUnit(is_inverse=is_inverse).quote_amount(trades[0]["amount"], trades[0]["price"])
    unit = AmountUnit(_SIZE_DIGITS.divide(trades[0]["quote_amount"], of_size_one or 1), is_inverse)
    is_exact = all(unit.quote_amount(one["amount"], one["price"]) == one["quote_amount"] for one in trades)
    # If the amounts appear to be in the base asset, treat the unit as unknown: a file may give trades in the base asset
    # although the market's books count contracts.
    return unit if is_exact and not unit.is_base else None
