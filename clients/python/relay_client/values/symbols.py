"""Markets as a client sees them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from decimal import Decimal
from itertools import pairwise
from types import MappingProxyType
from typing import TYPE_CHECKING

from relay.errors import RelayError
from relay.model.contracts import AmountUnit
from relay.protocol.v1 import market_pb2
from relay_client.common.frames import Tabular

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["Symbol", "SymbolList", "SymbolState", "states_of"]


@dataclass(frozen=True, slots=True)
class Symbol:
    """One market of an exchange. Increments and minima are exact decimal text; empty if the exchange gives none.

    Attributes:
        ticker: ``BASE/QUOTE.EXCHANGE``.
        supported_periods_seconds: bar periods that the exchange serves itself.
        status: ACTIVE, HALTED, PRE, or DELISTED: the exchange does not list it any more. IMPORTED: it is
            known from imported files alone.
        history_start_ns: the first bar known; None when unknown.
        alias_of: ticker whose book it shares.
        updated_at_ns: when the exchange last listed it, or delisted it.
        valid_from_ns: since when these values are known to hold, except ``history_start_ns``.
        contract_size, contract_asset: for a contract, one unit of amount in trades, books and bars equals this much of
            this asset. The asset is the quote asset if ``is_inverse``, else the base asset.
        expires_at_ns: the expiry of a dated contract.
        segment: the part of the exchange that lists it, such as ``usdm``; empty for spot.
        unserved: kinds that the exchange does not serve for it (``ohlc`` for bars), each with the reason.
        listed_at_ns, delisted_at_ns: when the market was last listed, and when it was or will be delisted other than by
            expiry. None where the exchange does not state them.
    """

    ticker: str
    exchange: str
    native_symbol: str
    base: str
    quote: str
    settle: str | None
    market_type: str
    status: str
    price_increment: str
    amount_increment: str
    min_amount: str
    min_notional: str
    supported_periods_seconds: tuple[int, ...]
    history_start_ns: int | None
    alias_of: str | None
    updated_at_ns: int
    valid_from_ns: int | None = None
    contract_size: str | None = None
    contract_asset: str | None = None
    is_inverse: bool = False
    expires_at_ns: int | None = None
    segment: str = ""
    unserved: tuple[tuple[str, str], ...] = ()
    listed_at_ns: int | None = None
    delisted_at_ns: int | None = None

    @classmethod
    def of(cls, market: market_pb2.Market) -> Symbol:
        """Convert a protobuf message."""
        return cls(
            ticker=market.market_id,
            exchange=market.exchange_id,
            native_symbol=market.native_symbol,
            base=market.base_asset,
            quote=market.quote_asset,
            settle=market.settle_asset if market.HasField("settle_asset") else None,
            market_type=market_pb2.Market.Type.Name(market.market_type),
            status="IMPORTED" if market.is_imported else market_pb2.Market.Status.Name(market.status),
            price_increment=market.price_increment,
            amount_increment=market.amount_increment,
            min_amount=market.min_amount,
            min_notional=market.min_notional,
            supported_periods_seconds=tuple(market.supported_periods),
            history_start_ns=market.history_start if market.HasField("history_start") else None,
            alias_of=market.alias_of if market.HasField("alias_of") else None,
            updated_at_ns=market.updated_at,
            valid_from_ns=market.valid_from if market.HasField("valid_from") else None,
            contract_size=market.contract_size or None,
            contract_asset=market.contract_asset or None,
            is_inverse=market.is_inverse,
            expires_at_ns=market.expires_at or None,
            segment=market.segment,
            unserved=tuple((one.kind, one.reason) for one in market.unserved),
            listed_at_ns=market.listed_at or None,
            delisted_at_ns=market.delisted_at or None,
        )

    def base_amount(self, amount: Decimal, price: Decimal) -> Decimal:
        """Convert an amount of this market to the base asset. For an inverse contract it is rounded to 18 decimals."""
        return self._unit().base_amount(amount, price)

    def quote_amount(self, amount: Decimal, price: Decimal) -> Decimal:
        """Convert an amount of this market to the quote asset, exactly."""
        return self._unit().quote_amount(amount, price)

    def _unit(self) -> AmountUnit:
        return AmountUnit(Decimal(self.contract_size or 1), self.is_inverse)


@dataclass(frozen=True, slots=True)
class SymbolState:
    """A market's listing during [valid_from_ns, valid_to_ns). The current one has no end.

    An alias (``symbol.alias_of``) and a delisting (``symbol.status``) hold for this range.
    """

    valid_from_ns: int
    valid_to_ns: int | None
    symbol: Symbol


class SymbolList(list[Symbol], Tabular):
    """Markets; ``notices`` says for each exchange what its last listing left out, or why fetching it failed."""

    notices: tuple[str, ...] = ()
    error: RelayError | None = None
    """Set while contracts were asked for and their host has not answered, so that some may be missing."""
    known_from_ns: Mapping[str, int] = MappingProxyType({})
    """For ``symbols(at=...)``: the time of each exchange's oldest stored market list.

    ``notices`` names the exchanges whose oldest list is later than ``at``.
    """

    def to_arrow(self) -> pa.Table:
        """Return one row for each market."""
        import pyarrow as pa

        return pa.table({field.name: [getattr(one, field.name) for one in self] for field in fields(Symbol)})

    def _caption(self) -> str:
        return "; ".join([f"{len(self):,} markets", *self.notices])

    def _index(self) -> list[str]:
        return ["ticker"]


def states_of(changes: Sequence[market_pb2.Market]) -> list[SymbolState]:
    """Return the states of one market; each ends where the next one begins.

    Args:
        changes: oldest first, each with ``valid_from``.
    """
    starts = [change.valid_from for change in changes]
    ends: list[int | None] = [end for _, end in pairwise(starts)]
    return [
        SymbolState(start, end, Symbol.of(change))
        for start, end, change in zip(starts, [*ends, None], changes, strict=False)
    ]
