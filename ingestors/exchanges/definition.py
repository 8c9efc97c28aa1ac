"""What an exchange's folder provides to the registry, and what it is given."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, Generic, NamedTuple, Protocol, cast

import httpx

from ingestors.clock import Clock
from ingestors.engine.budget import BudgetLimits, HostBudget, Jitter
from ingestors.engine.values import Listing
from ingestors.exchanges.host_gate import HostGate
from ingestors.exchanges.http import Dialect, HostClient
from ingestors.exchanges.past.port import PastSource
from ingestors.exchanges.past.trades import PastSide
from ingestors.exchanges.port import ExchangeAdapter
from ingestors.exchanges.settings import ExchangeConfig, SettingsT
from ingestors.exchanges.snapshot_turns import SnapshotTurns
from ingestors.exchanges.trade_paging import LiveFiller, PastTradeSource
from ingestors.feeds.engine.connections.commands import LiveProtocol
from ingestors.feeds.engine.ordering import Merged, Sequencer
from ingestors.feeds.engine.values import BookChange, LiveTrade, SocketEvent
from relay.model.settling import SLOWEST_SETTLING, SettlingTimes
from relay.model.tickers import Ticker
from relay.observability import Counters
from relay.protocol.v1.book_pb2 import Quote

__all__ = [
    "AdapterContext",
    "BestPrices",
    "BookSync",
    "ConsecutiveIds",
    "ExchangeDefinition",
    "LiveSide",
    "LocalNumbers",
    "OpenSources",
    "Ordering",
    "PastSide",
    "RestSide",
    "ShallowSnapshots",
    "SteadyState",
    "TradeStream",
]


@dataclass(frozen=True)
class AdapterContext(Generic[SettingsT]):
    """What an adapter is built from; ``transport`` replaces the network in tests."""

    config: ExchangeConfig[SettingsT]
    clock: Clock
    jitter: Jitter
    counters: Counters
    transport: httpx.AsyncBaseTransport | None = None

    def host(
        self, key: str, dialect: Dialect, limits: BudgetLimits | HostBudget, *, fallback_url: str = ""
    ) -> HostClient:
        """Return an HTTP client for the URL setting ``key``, with a rate budget of its own or the given one."""
        return HostClient(
            base_url=self.config.url(key),
            setting=self.config.setting(key),
            fallback_url=fallback_url,
            proxy_url=self.config.proxy_url,
            name=self.config.name,
            dialect=dialect,
            budget=limits if isinstance(limits, HostBudget) else HostBudget(limits, jitter=self.jitter),
            clock=self.clock,
            counters=self.counters,
            timeout_seconds=self.config.timeout_seconds,
            transport=self.transport,
        )


class RestSide(NamedTuple):
    """An exchange's REST adapter, its gate, and its HTTP client, which is None when the adapter brings its own."""

    adapter: ExchangeAdapter
    gate: HostGate
    host: HostClient | None = None


class ConsecutiveIds(NamedTuple):
    """The ordering of trades whose ids count up by one: a missing id is a gap, which ``filler`` fetches.

    Attributes:
        dialect, symbol_of: aliases of those of :class:`LiveSide`.
    """

    filler: LiveFiller
    dialect: str = ""
    symbol_of: Callable[[Listing], str] = attrgetter("native_symbol")


class LocalNumbers(NamedTuple):
    """The ordering of trades whose ids do not count up: the feed numbers them.

    Attributes:
        recent: fetches the newest trades, oldest first and without a hole.
    """

    recent: Callable[[Listing], Awaitable[Sequence[LiveTrade]]]

    async def newest(self, listing: Listing) -> int | None:
        """Return the newest trade's time in microseconds, which is used to detect a silent channel."""
        trades = await self.recent(listing)
        return trades[-1].number if trades else None


class ShallowSnapshots(NamedTuple):
    """Cheap snapshots of few levels, from which quiet books start while many wait.

    Attributes:
        has_asked: returns whether a recorded URL is that of such a request.
    """

    fetch: Callable[[Listing], Awaitable[BookChange]]
    levels: int
    weight: int
    has_asked: Callable[[str], bool]


@dataclass(frozen=True)
class BookSync:
    """The ordering of a protocol that returns ``BookChange`` events. For the kind "quote", the book gives the quotes.

    Attributes:
        fetch: gets a snapshot by REST. Without it, one comes on the stream after each subscription.
        weight: of that request.
        turns: of all books that use this ordering.
    """

    fetch: Callable[[Listing], Awaitable[BookChange]] | None = None
    weight: int = 0
    shallow: ShallowSnapshots | None = None
    turns: SnapshotTurns = field(init=False, compare=False)

    def __post_init__(self) -> None:
        least = self.weight if self.shallow is None else self.shallow.weight
        object.__setattr__(self, "turns", SnapshotTurns((self.weight, least)))


@dataclass(frozen=True)
class SteadyState:
    """The ordering ``Merged``, for a channel that sends every few seconds: its silence is a fault.

    Attributes:
        poll: gets the fields that only REST has. They go out with the channel's next message.
    """

    poll: Callable[[Listing], Awaitable[Any]] | None = None

    def __call__(self) -> Sequencer:
        return Merged()


class BestPrices(NamedTuple):
    """How REST gives the present best levels, by which a mute channel of quotes or books is told from a quiet market.

    Attributes:
        fetch: returns the quotes of those markets that the exchange has.
        markets_max: of one request; None for any number.
        pause_ns: between two requests, beside what the host's budget imposes.
        has_amounts: REST and the channel of quotes both follow the exact amounts.
    """

    fetch: Callable[[Sequence[Listing]], Awaitable[Sequence[Quote]]]
    markets_max: int | None = None
    pause_ns: int = 4 * 10**9
    has_amounts: bool = True


OpenSources = Mapping[str, Callable[[AdapterContext[Any], RestSide], Sequence[PastSource]]]
Ordering = ConsecutiveIds | LocalNumbers | BookSync | Callable[[], Sequencer]


class TradeStream(Protocol):
    """Live trades from a library that keeps its own sockets. The methods are those of ``LiveConnections``."""

    @property
    def lanes(self) -> None: ...
    def add(self, listing: Listing, consumer: Callable[[SocketEvent], None]) -> None: ...
    def remove(self, ticker: str) -> None: ...
    def resubscribe(self, ticker: str) -> None: ...
    def alive_ns(self, ticker: str) -> int: ...
    def lag_ns(self, ticker: str) -> int: ...
    def fault(self, ticker: str) -> str: ...
    async def close(self) -> None: ...

    async def recent(self, listing: Listing) -> Sequence[LiveTrade]:
        """Return the newest trades, as :class:`LocalNumbers` describes."""


class LiveSide(NamedTuple):
    """How an exchange delivers one data kind live.

    Attributes:
        url_setting: the exchange's setting with the socket URL.
        ordering: how the feed is ordered and repaired: :class:`ConsecutiveIds` or :class:`LocalNumbers` for ticks,
            :class:`BookSync` for books, and for other kinds the class of a sequencer, such as ``Latest``.
        feed: names the exchange's channel on the status page.
        advice: what else helps if the host blocks this location.
        sends_changes_only: a new subscription gets no present state, so a quiet market sends nothing at all.
        dialect: the accelerator's parser for these messages, if it has one.
        symbol_of: how those messages name a market.
        is_sequenced: one sequence counts all messages of a connection, so one market's cannot be read alone.
    """

    url_setting: str
    make_protocol: Callable[[], LiveProtocol]
    ordering: Ordering
    feed: str = "json trade"
    headers: Mapping[str, str] | None = None
    advice: str = ""
    sends_changes_only: bool = False
    dialect: str = ""
    symbol_of: Callable[[Listing], str] = attrgetter("native_symbol")
    is_sequenced: bool = False

    @property
    def native_parser(self) -> tuple[str, Callable[[Listing], str]]:
        """``dialect`` and ``symbol_of``, wherever they are declared."""
        has_alias = isinstance(self.ordering, ConsecutiveIds) and self.ordering.dialect
        owner = cast("ConsecutiveIds", self.ordering) if has_alias else self
        return owner.dialect, owner.symbol_of


@dataclass(frozen=True)
class ExchangeDefinition(Generic[SettingsT]):
    """The ``DEFINITION`` of an exchange's package.

    Attributes:
        settings: the model of ``[ingestor.exchange.NAME]``.
        live: by data kind, such as "tick"; each is given the host that ``open_rest`` returned.
        best_prices: is given that host and the adapter. Without it, their connection alone proves quotes quiet.
        past: by data kind, its sources of past rows, the cheapest first. Those of ticks come before ``past_side``.
        unlisted_past: further archives, for markets that are no longer listed.
        historical_slots: history jobs at once, by default.
        open_past: only for an exchange with an archive. Otherwise the filler of its ticks serves past trades, if it
            is a :class:`~ingestors.exchanges.trade_paging.PastTradeSource`.
        busy_symbol: a market that trades all the time, for ``relay doctor --live``.
        open_stream: serves trades where ``live`` does not; is given the adapter.
        segments: parts of the exchange with other sockets or another host, by lower-case name. One whose ``open_rest``
            is the exchange's own function shares its adapter, market list and budget.
        segment_of: names the segment that serves a ticker; empty for this definition itself.
        is_listed: of a segment with a host of its own: whether its markets are listed with these settings.
    """

    settings: type[SettingsT]
    open_rest: Callable[[AdapterContext[SettingsT]], RestSide]
    live: Mapping[str, Callable[[AdapterContext[SettingsT], HostClient], LiveSide]] = field(default_factory=dict)
    settling: SettlingTimes = SLOWEST_SETTLING
    historical_slots: int = 1
    busy_symbol: str = "BTC/USDT"
    open_past: Callable[[AdapterContext[SettingsT], HostClient], PastSide] | None = None
    segments: Mapping[str, ExchangeDefinition[SettingsT]] = field(default_factory=dict)
    segment_of: Callable[[Ticker], str] = lambda _: ""
    is_listed: Callable[[ExchangeConfig[SettingsT]], bool] = lambda _: True
    open_stream: Callable[[AdapterContext[SettingsT], ExchangeAdapter], TradeStream] | None = None
    past: OpenSources = field(default_factory=dict)
    best_prices: Callable[[AdapterContext[SettingsT], HostClient, Any], BestPrices] | None = None
    unlisted_past: OpenSources = field(default_factory=dict)

    def of_segment(self, segment: str) -> ExchangeDefinition[SettingsT]:
        """Return a segment's definition."""
        return self.segments[segment] if segment else self

    def past_side(self, context: AdapterContext[SettingsT], host: HostClient | None) -> PastSide | None:
        """Return the source of past trades; None if the exchange has none."""
        if host is None or self.open_past is not None:
            return self.open_past(context, host) if host and self.open_past else None
        ordering = self.live["tick"](context, host).ordering if "tick" in self.live else None
        if isinstance(ordering, ConsecutiveIds) and isinstance(ordering.filler, PastTradeSource):
            return PastSide(ordering.filler)
        return None
