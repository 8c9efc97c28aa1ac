"""The events of a subscription or replay."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from relay.model.id_series import series_base
from relay.model.times import format_ns
from relay.protocol.v1 import market_pb2

__all__ = [
    "BookUnavailable",
    "CallbackFailed",
    "CaughtUp",
    "FeedEvent",
    "FeedState",
    "Gap",
    "HistoryJoined",
    "Lagging",
    "Loss",
    "Overrun",
    "Repaired",
    "Skipped",
    "StateChanged",
]


class FeedState(StrEnum):
    """State of a ticker's feed.

    The ingestor reports CONNECTING, UP, HALTED, MUTE and DOWN; the manager reports DOWN while no ingestor serves the
    ticker. A quiet market is UP. HALTED: the exchange lists the market as not trading. MUTE: there are trades, but the
    exchange's channel is silent; the connection has been silent for 3 s; or the last book, quote or derivative ticker
    is not proved to be current. NO_BEATS: no heartbeats arrive. RELAY_AWAY: the gateway does not answer.
    """

    CONNECTING = "CONNECTING"
    UP = "UP"
    HALTED = "HALTED"
    MUTE = "MUTE"
    DOWN = "DOWN"
    NO_BEATS = "NO_BEATS"
    NO_HEARTBEATS = NO_BEATS
    RELAY_AWAY = "RELAY_AWAY"


@dataclass(frozen=True, slots=True)
class Loss:
    """Published messages that this client missed and could not repair.

    Attributes:
        count: how many; 0 if unknown, as for bars after a disconnect or a change of publisher.
        publisher_epoch, from_sequence, to_sequence: the lost messages' stamps; zero if the loss was found by trade ids.
        from_trade_id, to_trade_id: inclusive bounds of all the lost trades; empty when unknown. Trades that did
            arrive may lie between them.
        reason: why they could not be repaired.
    """

    topic: str
    count: int
    publisher_epoch: int
    from_sequence: int
    to_sequence: int
    from_trade_id: str
    to_trade_id: str
    reason: str


@dataclass(frozen=True, slots=True)
class Repaired:
    """Lost messages have arrived after all. The ticks among them are flagged ``repaired``."""

    topic: str
    count: int


@dataclass(frozen=True, slots=True)
class Gap:
    """Trades that the ingestor has missed, or in a replay, a range that is not stored in full.

    A ticker's first recording also begins with one, which is not a loss: see ``is_before_all``.

    Attributes:
        state: OPEN (being fetched), FILLED (delivered as ``backfill``) or UNFILLABLE (lost for good).
        cause: DISCONNECT, SEQUENCE, SILENCE, DROPPED; in a replay NOT_STORED, or BELOW_GRADE for stored time
            whose rows are played, but are below the ``grade`` that was asked for.
        from_trade_id, to_trade_id: inclusive; an empty end is not known yet, an empty start is "from the beginning".
        from_ns, to_ns: exchange times around it.
        period_seconds: of the missing bars in a replay; None for trades.
        kind: of the missing data in a replay, such as ``ohlc``.
    """

    ticker: str
    state: str
    cause: str
    from_trade_id: str
    to_trade_id: str
    from_ns: int
    to_ns: int
    period_seconds: int | None = None
    kind: str = "tick"

    @property
    def is_before_all(self) -> bool:
        """Whether it only marks the time before the ticker was first recorded. That is not an outage."""
        return self.cause == "DISCONNECT" and not self.from_trade_id

    @property
    def is_id_restart(self) -> bool:
        """Whether the exchange's trade ids have started again here, as after a relisting."""
        if not (self.from_trade_id.isdecimal() and self.to_trade_id.isdecimal()):
            return False
        return series_base(int(self.from_trade_id) - 1) < series_base(int(self.to_trade_id) + 1)

    def __str__(self) -> str:
        if self.is_id_restart:
            between = f"between {format_ns(self.from_ns)} and {format_ns(self.to_ns)}"
            return f"{self.ticker}: the exchange's trade ids have started again; trades {between} may be missing"
        if self.is_before_all:
            return f"{self.ticker}: not recorded before {format_ns(self.to_ns)}: nothing was lost"
        return repr(self)

    @classmethod
    def of(cls, message: market_pb2.Gap) -> Gap:
        """Convert a protobuf message."""
        return cls(
            ticker=message.ticker,
            state=market_pb2.Gap.State.Name(message.state),
            cause=market_pb2.Gap.Cause.Name(message.cause),
            from_trade_id=message.from_trade_id,
            to_trade_id=message.to_trade_id,
            from_ns=message.from_time,
            to_ns=message.to_time,
        )


@dataclass(frozen=True, slots=True)
class StateChanged:
    """The feed of a ticker and kind changed its state; ``text`` says why."""

    ticker: str
    state: FeedState
    before: FeedState
    text: str
    kind: str = "tick"


@dataclass(frozen=True, slots=True)
class BookUnavailable:
    """A ticker's book is not known to equal the exchange's, until its next ``Book`` or snapshot.

    Attributes:
        time_ns: exchange time of the last valid update; 0 if there was none.
    """

    ticker: str
    reason: str
    time_ns: int = 0


@dataclass(frozen=True, slots=True)
class Lagging:
    """A ticker's data arrive ``age_ms`` late, above the ingestor's ``lagging_after_ms``. They are late, not lost.

    It is repeated whenever the age has doubled, and followed by :class:`CaughtUp`.
    """

    ticker: str
    age_ms: int


@dataclass(frozen=True, slots=True)
class CaughtUp:
    """A ticker that was :class:`Lagging` is current again."""

    ticker: str


@dataclass(frozen=True, slots=True)
class Skipped:
    """``order="strict"`` timed out waiting for trades and skipped them; they are dropped if they arrive later."""

    topic: str
    count: int
    from_trade_id: str
    to_trade_id: str
    text: str


@dataclass(frozen=True, slots=True)
class Overrun:
    """Items were dropped from the subscription's full buffer, because the program reads too slowly."""

    count: int


@dataclass(frozen=True, slots=True)
class HistoryJoined:
    """History is over and the live ticks or bars follow.

    Attributes:
        count: ticks or bars of history.
        is_complete: whether nothing is missing between the start and the live data.
        text: what is missing and why; otherwise empty.
    """

    topic: str
    count: int
    is_complete: bool
    text: str


@dataclass(frozen=True, slots=True)
class CallbackFailed:
    """A callback raised; the subscription continues."""

    text: str


FeedEvent = (
    Loss
    | Repaired
    | Gap
    | StateChanged
    | Skipped
    | Overrun
    | HistoryJoined
    | CallbackFailed
    | Lagging
    | CaughtUp
    | BookUnavailable
)
"""The events of a subscription."""
