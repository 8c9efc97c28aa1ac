"""What the amounts of a stored market count."""

from __future__ import annotations

from relay.protocol.contracts import BASE_UNIT, AmountUnit, is_contract
from relay.protocol.tickers import parse_ticker
from relay.protocol.venues import usual_unit
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext

__all__ = ["read_unit", "read_unit_text"]


def read_unit(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[AmountUnit | None]:
    """Read the unit of a ticker's amounts; None for an imported contract whose size no market list states."""
    if not is_contract(ticker):
        return BASE_UNIT.named(ticker)
    markets, _ = yield from context.read(lambda tables: tables.markets(ticker=ticker), timeout_s=timeout_s)
    if markets and markets[0].contract_size:
        return AmountUnit.of(markets[0]).named(ticker)
    unit = usual_unit(parse_ticker(ticker))
    return None if unit is None else unit.named(ticker)


def read_unit_text(context: ClientContext, ticker: str, *, timeout_s: float | None) -> Flow[str]:
    """Read the unit as messages name it: empty for a spot market, and if it is not known."""
    unit = (yield from read_unit(context, ticker, timeout_s=timeout_s)) if is_contract(ticker) else None
    return "" if unit is None else str(unit)
