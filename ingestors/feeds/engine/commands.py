"""What a ticker's feed asks its driver to do."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum

from ingestors.feeds.engine.gaps import TradeGap
from ingestors.feeds.engine.values import LiveTrade, LostCause
from relay.model.periods import MILLISECOND_NS

__all__ = ["EmitGap", "EmitTrades", "FeedCommand", "FeedPhase", "FetchMissingTrades", "GapFillRules", "GapPhase"]


class FeedPhase(Enum):
    """The state of a ticker's connection, named as in the wire protocol."""

    UP = "UP"
    CONNECTING = "CONNECTING"
    MUTE = "MUTE"
    DOWN = "DOWN"


class GapPhase(Enum):
    """The state of a gap, named as in the wire protocol."""

    OPEN = "OPEN"
    FILLED = "FILLED"
    UNFILLABLE = "UNFILLABLE"


@dataclass(frozen=True, slots=True)
class GapFillRules:
    """The limits and timeouts for filling a feed's gaps, in nanoseconds.

    Attributes:
        hold_ns: how long a gap in the ids may hold the later trades up.
        buffered_max: trades buffered at most; over it the gap is declared at once.
        fill_trades_max: a larger gap is not filled but reported as UNFILLABLE.
        fill_deadline_ns: a gap is UNFILLABLE when its fetches have failed for this long without bringing a trade.
        retry_ns, retry_max_ns: wait after a failed fetch, doubled each time.
        poll_ns: if no trade comes for this long after a reconnect, the exchange is asked for missed trades.
        check_ns: how long trades may wait after a long interruption, while the exchange is asked whether its ids have
            started again and passed the old ones; 0 for never asking.
        quiet_ns: how far a silent ticker's watermark stays behind its connection's newest frame.
    """

    hold_ns: int = 50 * MILLISECOND_NS
    buffered_max: int = 10_000
    fill_trades_max: int = 500_000
    fill_deadline_ns: int = 600_000 * MILLISECOND_NS
    retry_ns: int = 1_000 * MILLISECOND_NS
    retry_max_ns: int = 30_000 * MILLISECOND_NS
    poll_ns: int = 2_000 * MILLISECOND_NS
    quiet_ns: int = 5_000 * MILLISECOND_NS
    check_ns: int = 0


@dataclass(frozen=True, slots=True)
class EmitTrades:
    """Publish and log trades, in this order; a backfilled one comes after its gap was declared."""

    trades: Sequence[LiveTrade]
    is_backfill: bool = False


@dataclass(frozen=True, slots=True)
class EmitGap:
    """Publish and log a gap.

    Attributes:
        first, last: trade ids, inclusive; None where they are not known. ``last`` below ``first`` says that
            nothing was missing after all.
        from_ns, to_ns: the exchange times before and after the gap; 0 if the end is unknown.
    """

    state: GapPhase
    cause: LostCause
    first: int | None
    last: int | None
    from_ns: int
    to_ns: int


@dataclass(frozen=True, slots=True)
class FetchMissingTrades:
    """Fetch trades by REST and hand them to ``on_filled``, then ``on_fill_done`` or ``on_fill_failed``.

    Attributes:
        first, last: trade numbers, inclusive; ``last`` None for "as far as there are any".
        after_ns: exchange time of the trade before, for exchanges that page by time.
        gap: the gap to fill; None for a poll for the trades since the last one.
        is_overlapping: fetch the trade before ``first`` too. Its time shows whether the ids have started again.
        is_check: fetch only the trade ``first``, to check its time for such a restart.
    """

    first: int
    last: int | None
    after_ns: int
    gap: TradeGap | None = field(default=None, compare=False)
    is_overlapping: bool = field(default=False, compare=False)
    is_check: bool = False


FeedCommand = EmitTrades | EmitGap | FetchMissingTrades
