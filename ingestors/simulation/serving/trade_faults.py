"""Injects faults into a market's outgoing trades: lost, duplicated, late, without a price, or corrupted."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ingestors.simulation.market_feed import MarketFeed
from ingestors.simulation.records import SimulatedTrade
from ingestors.simulation.socket_faults import SocketFaultKind, SocketFaultSchedule

__all__ = ["OutgoingTrades", "TradeFaultInjector"]

_KIND = SocketFaultKind
_MESSAGE_FAULTS = (_KIND.DROP, _KIND.BAD_JSON, _KIND.TRUNCATED)


@dataclass(frozen=True, slots=True)
class OutgoingTrades:
    """A batch of trades that are sent together.

    Attributes:
        trades: in the order of sending.
        spoiled: the fault applied to the batch's messages after rendering. DROP discards them only then, so that
            message sequence numbers show the loss.
        ends_with: close code of the disconnect that follows, else None.
    """

    trades: Sequence[SimulatedTrade]
    spoiled: SocketFaultKind | None = None
    ends_with: int | None = None


@dataclass(slots=True)
class _DelayedTrade:
    trade: SimulatedTrade
    after: int
    until_ns: int


class TradeFaultInjector:
    """Applies the scheduled faults to one market's trades, and buffers the trades that a fault delays.

    Args:
        feed: the market, whose fault counters are updated.
    """

    def __init__(self, exchange: str, feed: MarketFeed, faults: SocketFaultSchedule) -> None:
        self._exchange = exchange
        self._feed = feed
        self._faults = faults
        self._delayed: list[_DelayedTrade] = []

    @property
    def is_holding(self) -> bool:
        """Whether any delayed trades are still buffered."""
        return bool(self._delayed)

    def inject(self, trades: Sequence[SimulatedTrade], *, wall_ns: int) -> list[OutgoingTrades]:
        """Return the batches to send, made of the new trades and the delayed ones that are now due."""
        if not self._faults.has_trade_faults and not self._delayed:
            return [OutgoingTrades(trades)] if trades else []
        batches: list[OutgoingTrades] = []
        whole: list[SimulatedTrade] = []
        for trade in trades:
            self._inject_into_trade(trade, whole, batches, wall_ns)
        whole += self._release_delayed(0, wall_ns)
        if whole:
            batches.append(OutgoingTrades(whole))
        return batches

    def _inject_into_trade(
        self, trade: SimulatedTrade, whole: list[SimulatedTrade], batches: list[OutgoingTrades], wall_ns: int
    ) -> None:
        counts = self._feed.counts
        faults = self._faults.take_for_trade(self._exchange, self._feed.source.listing.symbol, trade.trade_id)
        kinds = {fault.kind: fault for fault in faults}
        end = kinds.pop(_KIND.DISCONNECT, None)
        if end is not None:
            batches.append(OutgoingTrades(tuple(whole), ends_with=end.close_code))
            whole.clear()
        if _KIND.ZERO_PRICE in kinds:
            counts.spoiled += 1
            trade = replace(trade, price_units=0)
        spoiled = next((kind for kind in _MESSAGE_FAULTS if kind in kinds), None)
        if spoiled is not None:
            counts.dropped += spoiled == _KIND.DROP
            counts.spoiled += spoiled != _KIND.DROP
            batches += [OutgoingTrades(tuple(whole)), OutgoingTrades((trade,), spoiled)]
            whole.clear()
        elif _KIND.REORDER in kinds:
            fault = kinds[_KIND.REORDER]
            counts.reordered += 1
            self._delayed.append(_DelayedTrade(trade, fault.window, wall_ns + fault.delay_ms * 10**6))
            return
        else:
            whole.append(trade)
            if _KIND.DOUBLE in kinds:
                counts.doubled += 1
                whole.append(trade)
        whole += self._release_delayed(1, wall_ns)

    def _release_delayed(self, passed: int, wall_ns: int) -> list[SimulatedTrade]:
        for delayed in self._delayed:
            delayed.after -= passed
        due = [delayed.trade for delayed in self._delayed if delayed.after <= 0 or wall_ns >= delayed.until_ns]
        if due:
            self._delayed = [delayed for delayed in self._delayed if delayed.after > 0 and wall_ns < delayed.until_ns]
        return due
