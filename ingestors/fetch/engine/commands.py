"""What the history engine tells its driver to do."""

from __future__ import annotations

from dataclasses import dataclass

from ingestors.fetch.engine.trades_reader import TradesWanted
from ingestors.fetch.engine.values import BarsWanted
from relay.protocol.v1 import market_pb2

__all__ = ["Command", "EmitBatch", "FetchBars", "FetchClock", "FetchTrades", "FindListing", "Finish", "Wait"]


@dataclass(frozen=True, slots=True)
class FetchClock:
    """Fetch the exchange's time, unless a cached time is at or after ``enough_ns``."""

    enough_ns: int


@dataclass(frozen=True, slots=True)
class FetchBars:
    """Ask for candles, answer with :meth:`HistoryEngine.on_bars`."""

    wanted: BarsWanted


@dataclass(frozen=True, slots=True)
class FetchTrades:
    """Ask for trades, answer with :meth:`HistoryEngine.on_trades`."""

    wanted: TradesWanted


@dataclass(frozen=True, slots=True)
class FindListing:
    """Find when the market's history begins, or any time before ``before_ns`` that has data."""

    before_ns: int
    period_seconds: int = 60


@dataclass(frozen=True, slots=True)
class Wait:
    """Sleep before executing the next command."""

    duration_ns: int


@dataclass(frozen=True, slots=True)
class EmitBatch:
    """Append a record to the log; the last one only after all others are acknowledged."""

    batch: market_pb2.OHLCBatch


@dataclass(frozen=True, slots=True)
class Finish:
    """The attempt is over once all its records are acknowledged."""

    success: bool
    rows: int
    code: str = ""
    message: str = ""


Command = FetchClock | FetchBars | FetchTrades | FindListing | Wait | EmitBatch | Finish
