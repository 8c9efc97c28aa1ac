"""Faults of the sockets, on demand: in the same style as those of REST, by exchange and market."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from enum import StrEnum
from fnmatch import fnmatchcase
from hashlib import blake2b

import msgspec

from ingestors.simulation.socket_values import ABRUPT
from relay.errors import PeerError
from relay.protocol.codes import ErrorCode

__all__ = [
    "OF_TRADES",
    "SocketFault",
    "SocketFaultKind",
    "SocketFaultSchedule",
    "SocketFaultState",
    "parse_socket_fault",
]


class SocketFaultKind(StrEnum):
    """The kinds of fault that can be injected into sockets."""

    DISCONNECT = "disconnect"
    """Closes all open connections with ``close_code`` (1006: no close frame), whatever the symbol.

    With ``every_trades`` or ids, only the market's subscribers are closed, just before a matching trade.
    """
    MUTE = "mute"
    """Nothing is sent on ``channel`` (``*``, ``trades``, ``books`` or ``heartbeats``); connections stay open."""
    DROP = "drop"
    """The message of a trade is lost; REST has the trade."""
    DOUBLE = "double"
    """The trade is sent twice."""
    REORDER = "reorder"
    """The trade is sent after the next ``window`` trades, or at the latest after ``delay_ms``."""
    ZERO_PRICE = "zero_price"
    """The trade is sent with price 0."""
    BAD_JSON = "bad_json"
    """The trade's message is invalid JSON or, if it is binary, has an unknown schema id."""
    TRUNCATED = "truncated"
    """Only the first half of the trade's message is sent."""
    SNAPSHOT = "snapshot"
    """The newest trades are sent again to everybody subscribed, as after subscribing."""
    NO_PING = "no_ping"
    """The server sends no pings."""
    NO_PONG = "no_pong"
    """The client's pings stay unanswered."""
    SLOW_PONG = "slow_pong"
    """The client's pings are answered after ``delay_ms``."""
    REFUSE = "refuse"
    """Handshakes are answered with ``status``, HTML unless ``is_json``."""
    DROP_HANDSHAKE = "drop_handshake"
    """The connection is closed before its handshake is answered, as by a load balancer that restarts."""
    MAINTENANCE = "maintenance"
    """Kraken reports the status ``maintenance`` to open and new connections, and ``online`` once this is cleared."""
    SHUTDOWN = "shutdown"
    """Binance's ``serverShutdown``, then close code 1001 after ``delay_ms``."""
    ALTER = "alter"
    """A book update has a wrong amount at the best bid, which only a checksum can reveal."""
    RESET_SEQUENCE = "reset_sequence"
    """A model book's sequence numbers start again."""
    FINER_STEP = "finer_step"
    """A model book's prices get one more decimal."""


_KIND = SocketFaultKind
OF_TRADES = frozenset(
    {_KIND.DROP, _KIND.DOUBLE, _KIND.REORDER, _KIND.ZERO_PRICE, _KIND.BAD_JSON, _KIND.TRUNCATED, _KIND.DISCONNECT}
)
"""The fault kinds that are evaluated for each trade."""
_BOOK_FAULTS = frozenset({_KIND.ALTER, _KIND.RESET_SEQUENCE, _KIND.FINER_STEP})
_ONE_SHOT_FAULTS = frozenset({_KIND.SNAPSHOT, _KIND.SHUTDOWN, _KIND.RESET_SEQUENCE, _KIND.FINER_STEP})
"""Kinds that happen once when no count is given."""


@dataclass(frozen=True, slots=True)
class SocketFault:
    """A fault to inject into matching sockets.

    Attributes:
        exchange: the stand-in's name (``binance``), or ``*``.
        symbol: pattern of the unified symbol, ``BTC/USDT`` or ``*``.
        count: how many trades, connections or handshakes are affected; None means until cleared.
        percent: chance for each trade, ping or handshake, drawn from the schedule's seed.
        first_id, last_id: only trades of these ids, both included.
        every_trades: only every Nth of the matching trades; 0 for all.
        channel: the channel to mute. With ``books``, a drop, double, bad_json or truncated affects book updates instead
            of trades.
        close_code: the WebSocket close code of a disconnect.
        window: trades that overtake a reordered one.
        delay_ms: the delay of a slow pong, of a reordered trade, or of the close after a shutdown notice.
        status, is_json, retry_after_seconds: the response to a refused handshake; 0 seconds for no Retry-After.
    """

    kind: SocketFaultKind
    exchange: str = "*"
    symbol: str = "*"
    count: int | None = None
    percent: int = 100
    first_id: int | None = None
    last_id: int | None = None
    every_trades: int = 0
    channel: str = "*"
    close_code: int = ABRUPT
    window: int = 1
    delay_ms: int = 1_000
    status: int = 503
    is_json: bool = False
    retry_after_seconds: int = 0

    @property
    def is_triggered_by_book(self) -> bool:
        """Whether the fault is triggered by book updates."""
        return self.kind in _BOOK_FAULTS or (self.channel == "books" and self.kind in OF_TRADES - {_KIND.DISCONNECT})

    @property
    def is_triggered_by_trade(self) -> bool:
        """Whether the fault is triggered by trades rather than immediately."""
        is_bound = self.first_id is not None or self.last_id is not None or self.every_trades > 0
        return (
            not self.is_triggered_by_book
            and self.kind in OF_TRADES
            and (self.kind != SocketFaultKind.DISCONNECT or is_bound)
        )


@dataclass(frozen=True, slots=True)
class SocketFaultState:
    """A fault in the schedule: how often it may still happen (None: no limit) and how often it did."""

    number: int
    fault: SocketFault
    remaining: int | None
    happened: int


@dataclass(slots=True)
class _ScheduledFault:
    number: int
    fault: SocketFault
    remaining: int | None
    asked: int = 0
    happened: int = 0


def parse_socket_fault(value: object) -> SocketFault:
    """Return the fault that a JSON object describes.

    Raises:
        PeerError: INVALID_REQUEST, with what was expected.
    """
    names = {field.name for field in fields(SocketFault)}
    unknown = set(value) - names if isinstance(value, Mapping) else set()
    if unknown:
        raise _invalid_request_error(
            f"expected a fault of {', '.join(sorted(names))}; got {', '.join(sorted(map(str, unknown)))}"
        )
    try:
        fault = msgspec.convert(value, SocketFault)
    except msgspec.ValidationError as error:
        raise _invalid_request_error(f"expected a fault as a JSON object: {error}") from error
    if not 1 <= fault.percent <= 100 or (fault.count is not None and fault.count < 1):
        raise _invalid_request_error(f"expected percent 1..100 and count from 1; got {fault}")
    if min(fault.delay_ms, fault.every_trades, fault.retry_after_seconds) < 0 or fault.window < 1:
        raise _invalid_request_error(
            f"expected delay_ms, every_trades, retry_after_seconds from 0 and window from 1; got {fault}"
        )
    if fault.channel not in ("*", "trades", "books", "heartbeats") or not 400 <= fault.status <= 599:
        raise _invalid_request_error(
            f"expected channel *, trades, books or heartbeats and status 400..599; got {fault}"
        )
    return fault


class SocketFaultSchedule:
    """The faults in force, in the order in which they were added.

    Args:
        faults: in force from the start.
        seed: the random seed for faults that have a ``percent``.
    """

    def __init__(self, faults: Iterable[SocketFault] = (), *, seed: int = 1) -> None:
        self._seed = seed
        self._entries: list[_ScheduledFault] = []
        self._added = 0
        self.has_trade_faults = False
        for fault in faults:
            self.add(fault)

    def add(self, fault: SocketFault) -> int:
        """Activate a fault and return its number."""
        self._added += 1
        remaining = 1 if fault.count is None and fault.kind in _ONE_SHOT_FAULTS else fault.count
        self._entries.append(_ScheduledFault(self._added, fault, remaining))
        self.has_trade_faults |= fault.is_triggered_by_trade
        return self._added

    def clear(self) -> None:
        """Remove all faults."""
        self._entries.clear()
        self.has_trade_faults = False

    def states(self) -> Sequence[SocketFaultState]:
        """Return every fault added since the last clearing."""
        return [SocketFaultState(e.number, e.fault, e.remaining, e.happened) for e in self._entries]

    def take(self, kind: SocketFaultKind, exchange: str) -> SocketFault | None:
        """Return the first due fault of a kind that no trade triggers, and use up one of its occurrences."""
        for entry in self._entries:
            fault = entry.fault
            if (
                fault.kind == kind
                and not fault.is_triggered_by_trade
                and self._try_trigger(entry, exchange, fault.symbol)
            ):
                return fault
        return None

    def holds(self, kind: SocketFaultKind, exchange: str, *, symbol: str = "*", channel: str = "*") -> bool:
        """Return whether a persistent fault is active, without using up an occurrence.

        A fault with the channel ``*`` matches every channel. A fault for one market matches only if ``symbol`` names
        it.
        """
        for entry in self._entries:
            fault = entry.fault
            is_active = entry.remaining != 0 and fault.kind == kind and fault.channel in ("*", channel)
            if is_active and _matches(fault, exchange, symbol):
                return True
        return False

    def take_for_trade(self, exchange: str, symbol: str, trade_id: int) -> list[SocketFault]:
        """Return the faults for one trade, at most one of each kind, and use up one occurrence of each."""
        taken: list[SocketFault] = []
        for entry in self._entries:
            fault = entry.fault
            if not fault.is_triggered_by_trade or any(fault.kind == other.kind for other in taken):
                continue
            if fault.first_id is not None and trade_id < fault.first_id:
                continue
            if fault.last_id is not None and trade_id > fault.last_id:
                continue
            if self._try_trigger(entry, exchange, symbol):
                taken.append(fault)
        return taken

    def take_for_book(self, exchange: str, symbol: str) -> set[SocketFaultKind]:
        """Return the fault kinds for one book update, and use up one occurrence of each."""
        waiting = (entry for entry in self._entries if entry.fault.is_triggered_by_book)
        return {entry.fault.kind for entry in waiting if self._try_trigger(entry, exchange, symbol)}

    def _try_trigger(self, entry: _ScheduledFault, exchange: str, symbol: str) -> bool:
        fault = entry.fault
        if entry.remaining == 0 or not _matches(fault, exchange, symbol):
            return False
        entry.asked += 1
        if fault.every_trades and entry.asked % fault.every_trades:
            return False
        text = f"{self._seed}/{entry.number}/{entry.asked}"
        if int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big") % 100 >= fault.percent:
            return False
        entry.happened += 1
        entry.remaining = None if entry.remaining is None else entry.remaining - 1
        return True


def _matches(fault: SocketFault, exchange: str, symbol: str) -> bool:
    return fault.exchange in ("*", exchange) and (symbol == fault.symbol or fnmatchcase(symbol, fault.symbol))


def _invalid_request_error(text: str) -> PeerError:
    return PeerError(text, code=ErrorCode.INVALID_REQUEST)
