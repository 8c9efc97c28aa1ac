"""All sockets of one exchange, without I/O: the connections, the messages that are due, and injected faults."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Protocol

from ingestors.simulation.address_guard import AddressGuard, PublishedLimits
from ingestors.simulation.books.model import ModelBook
from ingestors.simulation.books.stream import BookSession, BookStream, advance_together
from ingestors.simulation.market_feed import MarketFeed, SocketSession
from ingestors.simulation.records import BookStep
from ingestors.simulation.serving.trade_faults import OutgoingTrades, TradeFaultInjector
from ingestors.simulation.socket_faults import SocketFaultKind, SocketFaultSchedule
from ingestors.simulation.socket_values import ABRUPT, Binary, CloseSession, Moment, SessionLimits, ToSend

__all__ = ["ClientConnection", "SocketHub"]

_KIND = SocketFaultKind
_TRADES_PER_ITERATION_MAX = 4_000
_HEARTBEAT_NS = 20 * 10**6
_GOING_AWAY = 1001


class ClientConnection(Protocol):
    """An open connection as the hub sees it."""

    @property
    def session(self) -> SocketSession:
        """The session that implements the exchange's protocol on this connection."""

    @property
    def unsent_bytes(self) -> int:
        """How many bytes the client has not read yet."""

    def send(self, items: list[ToSend]) -> None:
        """Send the items in order. A ``CloseSession`` must be the last item."""


class SocketHub:
    """Publishes one simulated exchange's markets to its open connections, applying limits and faults.

    Args:
        feeds: its markets, by the name that sessions use.
        published: the exchange's published limits, which are enforced in addition to ``limits``.
    """

    def __init__(
        self,
        name: str,
        feeds: Mapping[str, MarketFeed],
        *,
        limits: SessionLimits,
        faults: SocketFaultSchedule,
        published: PublishedLimits | None = None,
    ) -> None:
        self._guard = None if published is None else AddressGuard(published)
        self.name = name
        self.feeds = feeds
        self.limits = limits
        self.faults = faults
        self.connects = 0
        self._clients: dict[BookSession, ClientConnection] = {}
        self._injectors = {id(feed): TradeFaultInjector(name, feed, faults) for feed in feeds.values()}
        self._handshakes: dict[str, deque[int]] = {}
        self._heartbeat_ns = 0
        self._system_status = "online"
        self._scheduled_closes: list[tuple[int, ClientConnection]] = []

    @property
    def clients(self) -> int:
        """The number of open connections."""
        return len(self._clients)

    @property
    def unsent_bytes(self) -> int:
        """The most bytes that any client has not read yet."""
        return max((client.unsent_bytes for client in self._clients.values()), default=0)

    @property
    def is_subscribed(self) -> bool:
        """Whether any client is subscribed to trades or books."""
        return any(feed.sessions or feed.book.sessions for feed in self.feeds.values())

    def has_trade_before(self, time_ns: int) -> bool:
        """Return whether a subscribed market has a trade to send before a time."""
        return any(feed.source.position_at(time_ns) > feed.position for feed in self.feeds.values() if feed.sessions)

    def admits(self, address: str, *, wall_ns: int) -> bool:
        """Record a handshake, and return whether the IP address is within its limits."""
        seen = self._handshakes.setdefault(address, deque())
        while seen and seen[0] <= wall_ns - self.limits.connects_window_ms * 10**6:
            seen.popleft()
        if len(seen) >= self.limits.connects_max:
            return False
        seen.append(wall_ns)
        return self._guard is None or self._guard.on_handshake(wall_ns) is None

    def answer(self, client: ClientConnection, text: bytes, moment: Moment) -> Sequence[ToSend]:
        """Return the session's answer to a message, or the exchange's refusal."""
        session = client.session
        if self._guard is None or session not in self._clients:
            return session.received(text, moment)
        if (refusal := self._guard.on_message(session, moment.wall_ns, is_ping=text == b"ping")) is not None:
            return [refusal]
        items = session.received(text, moment)
        books = sum(session in feed.book.sessions for feed in self.feeds.values())
        trades = sum(session in feed.sessions for feed in self.feeds.values())
        refusal = self._guard.on_subscriptions(session, streams=trades + books, books=books)
        return items if refusal is None else [refusal]

    def answer_ping(self, client: ClientConnection, moment: Moment) -> Sequence[ToSend]:
        """Return what to send for a ping frame besides the pong, such as a rate limit's refusal."""
        refusal = None
        if self._guard is not None and client.session in self._clients:
            refusal = self._guard.on_message(client.session, moment.wall_ns, is_ping=True)
        return client.session.pinged(moment) if refusal is None else [refusal]

    def add(self, client: ClientConnection, moment: Moment) -> None:
        """Add a new connection and send its opening messages."""
        self.connects += 1
        self._clients[client.session] = client
        if self._guard is not None:
            self._guard.add(client.session, moment.wall_ns)
        items = list(client.session.opened(moment))
        if self._system_status != "online":
            items = list(client.session.notice(self._system_status, moment))
        self.say(client, items)

    def remove(self, client: ClientConnection) -> None:
        """Forget a connection that is gone."""
        if self._guard is not None:
            self._guard.remove(client.session)
        if self._clients.pop(client.session, None) is not None:
            client.session.left()

    def say(self, client: ClientConnection, items: list[ToSend]) -> None:
        """Send items to a client. While a ``MUTE`` fault covers all channels, only a close is sent."""
        if self.faults.holds(_KIND.MUTE, self.name, channel="all"):
            items = [item for item in items if isinstance(item, CloseSession)]
        self._send(client, items)

    def turn(self, moment: Moment) -> int:
        """Send everything that is due, and return the number of new trades and book updates."""
        trades = 0
        recorded = []
        for feed in self.feeds.values():
            if feed.sessions:
                trades += self._publish(feed, moment)
            if not feed.book.sessions:
                continue
            if isinstance(feed.book.market.book, ModelBook):
                trades += self._publish_book(feed.book, feed.book.advance(moment.now_ns), moment)
            else:
                recorded.append(feed.book)
        # A replay's clock can jump. If one market then ran ahead, an ingestor would take the others for quiet.
        for stream, step in advance_together(recorded, moment.now_ns):
            trades += self._publish_book(stream, [step], moment)
        if moment.wall_ns - self._heartbeat_ns >= _HEARTBEAT_NS:
            self._heartbeat_ns = moment.wall_ns
            self._send_heartbeat(moment)
        return trades

    def _publish(self, feed: MarketFeed, moment: Moment) -> int:
        trades = feed.advance(moment.now_ns, count_max=_TRADES_PER_ITERATION_MAX)
        injector = self._injectors[id(feed)]
        if not trades and not injector.is_holding:
            return 0
        batches = injector.inject(trades, wall_ns=moment.wall_ns)
        if self.faults.holds(_KIND.MUTE, self.name, symbol=feed.source.listing.symbol, channel="trades"):
            feed.counts.muted += sum(len(batch.trades) for batch in batches)
            return len(trades)
        for session in list(feed.sessions):
            self._deliver(self._clients[session], feed, batches, moment)
        return len(trades)

    def _publish_book(self, stream: BookStream, steps: Iterable[BookStep], moment: Moment) -> int:
        symbol = stream.market.listing.symbol
        book = stream.market.book
        count = 0
        for step in steps:
            count += 1
            kinds = self.faults.take_for_book(self.name, symbol)
            sent = step
            if isinstance(book, ModelBook) and _KIND.RESET_SEQUENCE in kinds:
                book.reset_sequence(stream.position + 1)
            if isinstance(book, ModelBook) and _KIND.FINER_STEP in kinds:
                book.add_price_decimal_from(stream.position + 1)
            if _KIND.ALTER in kinds and (best := max(stream.state.bids, default=0)):
                sent = step._replace(bids=step.bids | {best: stream.state.bids[best] + 1})
            if self.faults.holds(_KIND.MUTE, self.name, symbol=symbol, channel="books"):
                continue
            spoiling = min(kinds & {_KIND.DROP, _KIND.TRUNCATED, _KIND.BAD_JSON}, default=None)
            for session in list(stream.sessions):
                client = self._clients[session]
                texts = _corrupt_messages(session.booked(stream, sent, moment), spoiling)
                is_slow = client.unsent_bytes > self.limits.unsent_bytes_max
                repeats = 2 if _KIND.DOUBLE in kinds else 1
                self._send(client, [CloseSession(ABRUPT, "slow consumer")] if is_slow else [*texts * repeats])
        return count

    def _send(self, client: ClientConnection, items: list[ToSend]) -> None:
        if items:
            client.send(items)
            if isinstance(items[-1], CloseSession):
                self.remove(client)

    def _deliver(
        self, client: ClientConnection, feed: MarketFeed, batches: list[OutgoingTrades], moment: Moment
    ) -> None:
        items: list[ToSend] = []
        for batch in batches:
            if batch.trades:
                items += _corrupt_messages(client.session.traded(feed, batch.trades, moment), batch.spoiled)
            if batch.ends_with is not None:
                items.append(CloseSession(batch.ends_with))
                break
        if client.unsent_bytes > self.limits.unsent_bytes_max:
            items = [CloseSession(ABRUPT, "slow consumer")]
        self._send(client, items)

    def _send_heartbeat(self, moment: Moment) -> None:
        is_mute = self.faults.holds(_KIND.MUTE, self.name, channel="heartbeats")
        for client in list(self._clients.values()):
            close = None if self._guard is None else self._guard.on_timer(client.session, moment.wall_ns)
            items = client.session.turned(moment) if close is None else [close]
            if is_mute:
                items = [item for item in items if isinstance(item, CloseSession)]
            elif self.faults.holds(_KIND.NO_PING, self.name):
                items = [item for item in items if isinstance(item, bytes)]
            self.say(client, list(items))
        self._apply_connection_faults(moment)

    def _apply_connection_faults(self, moment: Moment) -> None:
        for client in list(self._clients.values()):
            fault = self.faults.take(_KIND.DISCONNECT, self.name)
            if fault is not None:
                self._send(client, [CloseSession(fault.close_code)])
        while (fault := self.faults.take(_KIND.SNAPSHOT, self.name)) is not None:
            self._resend_snapshot(fault.symbol, moment)
        if self._scheduled_closes or self.faults.holds(_KIND.SHUTDOWN, self.name):
            self._apply_shutdown_fault(moment)
        system = "maintenance" if self.faults.holds(_KIND.MAINTENANCE, self.name) else "online"
        if system != self._system_status:
            self._system_status = system
            for client in list(self._clients.values()):
                self.say(client, list(client.session.notice(system, moment)))

    def _resend_snapshot(self, symbol: str, moment: Moment) -> None:
        for feed in self.feeds.values():
            if not fnmatchcase(feed.source.listing.symbol, symbol):
                continue
            newest = feed.newest(self.limits.snapshot_trades) if feed.sessions else []
            if newest:
                for session in list(feed.sessions):
                    self.say(self._clients[session], list(session.snapshot(feed, newest, moment)))

    def _apply_shutdown_fault(self, moment: Moment) -> None:
        fault = self.faults.take(_KIND.SHUTDOWN, self.name)
        if fault is not None:
            for client in list(self._clients.values()):
                self.say(client, list(client.session.notice("shutdown", moment)))
                self._scheduled_closes.append((moment.wall_ns + fault.delay_ms * 10**6, client))
        for end_ns, client in self._scheduled_closes:
            if moment.wall_ns >= end_ns and client.session in self._clients:
                self._send(client, [CloseSession(_GOING_AWAY, "server shutdown")])
        self._scheduled_closes = [
            (end_ns, client) for end_ns, client in self._scheduled_closes if moment.wall_ns < end_ns
        ]


def _corrupt_messages(texts: Sequence[bytes], kind: SocketFaultKind | None) -> list[bytes]:
    if kind is None:
        return list(texts)
    if kind == _KIND.DROP:
        return []
    if kind == _KIND.TRUNCATED:
        return [type(text)(text[: len(text) // 2]) for text in texts]
    return [_garble_message(text) for text in texts]


def _garble_message(text: bytes) -> bytes:
    """Return an unreadable copy of a message: invalid JSON, or binary with an unknown schema."""
    if isinstance(text, Binary):
        return Binary(text[:4] + b"\xff\xff" + text[6:])
    return b"{" + text.replace(b'":', b'"=')
