"""The definition that each exchange's package provides, and the context from which its adapters are built."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, NamedTuple, Protocol, cast

import httpx

from ingestors.clock import Clock
from ingestors.engine.budget import BudgetLimits, HostBudget, Jitter
from ingestors.engine.values import Listing
from ingestors.exchanges.host_gate import HostGate
from ingestors.exchanges.http import Dialect, HostClient
from ingestors.exchanges.message_layout import MessageLayout
from ingestors.exchanges.past.port import PastSource
from ingestors.exchanges.past.trades import PastSide
from ingestors.exchanges.port import ExchangeAdapter
from ingestors.exchanges.settings import ExchangeConfig, ExchangeSettings
from ingestors.exchanges.snapshot_turns import SnapshotTurns
from ingestors.exchanges.trade_paging import LiveFiller, PastTradeSource
from ingestors.feeds.engine.connections.commands import LiveProtocol
from ingestors.feeds.engine.ordering import Merged, Sequencer
from ingestors.feeds.engine.values import BookChange, LiveTrade, SocketEvent
from relay.model.books.evidence import BookEvidence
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
    "LibraryFeeds",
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
class AdapterContext[SettingsT: ExchangeSettings]:
    """The settings and services from which an adapter is built; ``transport`` replaces the network in tests."""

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
    """An exchange's REST adapter, its ``HostGate``, and its HTTP client (None if the adapter has its own)."""

    adapter: ExchangeAdapter
    gate: HostGate
    host: HostClient | None = None


class ConsecutiveIds(NamedTuple):
    """The ordering of trades with consecutive ids: a missing id is a gap, which ``filler`` fetches.

    Attributes:
        dialect, symbol_of: an alternative place to declare these fields of :class:`LiveSide`.
    """

    filler: LiveFiller
    dialect: str = ""
    symbol_of: Callable[[Listing], str] = attrgetter("native_symbol")


class LocalNumbers(NamedTuple):
    """The ordering of trades whose ids are not consecutive: the feed numbers the trades itself.

    Attributes:
        recent: fetches the newest trades, oldest first and without a hole.
        has_composite_ids: as :class:`~ingestors.feeds.engine.local_numbers.LocalNumbering` describes.
        older: fetches the trades that come just before some known ones, if the exchange pages its trades.
    """

    recent: Callable[[Listing], Awaitable[Sequence[LiveTrade]]]
    has_composite_ids: bool = False
    older: Callable[[Listing, Sequence[LiveTrade]], Awaitable[Sequence[LiveTrade]]] | None = None


class ShallowSnapshots(NamedTuple):
    """Cheap snapshots with few levels, which quiet books use while many books are waiting for a snapshot.

    Attributes:
        has_asked: returns whether a recorded URL is a request for a shallow snapshot.
    """

    fetch: Callable[[Listing], Awaitable[BookChange]]
    levels: int
    weight: int
    has_asked: Callable[[str], bool]


@dataclass(frozen=True)
class BookSync:
    """The ordering of a protocol that returns ``BookChange`` events. A quote feed derives its quotes from the book.

    Attributes:
        fetch: gets a snapshot by REST; None if the stream sends a snapshot after each subscription.
        weight: the rate limit weight of a snapshot request.
        evidence: what reveals a lost update; None if the adapter does not say.
        turns: schedules the snapshot requests of all books that use this ordering.
    """

    fetch: Callable[[Listing], Awaitable[BookChange]] | None = None
    weight: int = 0
    shallow: ShallowSnapshots | None = None
    evidence: BookEvidence | None = None
    turns: SnapshotTurns = field(init=False, compare=False)

    def __post_init__(self) -> None:
        least = self.weight if self.shallow is None else self.shallow.weight
        object.__setattr__(self, "turns", SnapshotTurns((self.weight, least)))


@dataclass(frozen=True)
class SteadyState:
    """The ordering for a channel that sends changed fields of a state every few seconds.

    The fields are merged into a whole state, as by ``Merged``. Silence on such a channel is treated as a fault.

    Attributes:
        poll: gets the fields that only REST has. They are published with the channel's next message.
    """

    poll: Callable[[Listing], Awaitable[Any]] | None = None

    def __call__(self) -> Sequencer:
        return Merged()


class BestPrices(NamedTuple):
    """A REST source of best bids and asks, used to distinguish a mute quote or book channel from a quiet market.

    Attributes:
        fetch: returns the quotes of those markets that the exchange has.
        markets_max: the most markets in one request; None for any number.
        pause_ns: the pause between two requests, in addition to the host's rate budget.
        has_amounts: whether REST and the quote channel both report exact amounts, so that they can be compared.
        is_price_only: the channels have exact amounts, but those of ``fetch`` are placeholders.
    """

    fetch: Callable[[Sequence[Listing]], Awaitable[Sequence[Quote]]]
    markets_max: int | None = None
    pause_ns: int = 4 * 10**9
    has_amounts: bool = True
    is_price_only: bool = False


OpenSources = Mapping[str, Callable[[AdapterContext[Any], RestSide], Sequence[PastSource]]]
Ordering = ConsecutiveIds | LocalNumbers | BookSync | Callable[[], Sequencer]


class LibraryFeeds(Protocol):
    """Feeds from a library that keeps its own connections. The methods are those of ``LiveConnections``."""

    @property
    def lanes(self) -> None: ...
    def add(self, listing: Listing, consumer: Callable[[SocketEvent], None]) -> None: ...
    def remove(self, ticker: str) -> None: ...
    def resubscribe(self, ticker: str) -> None: ...
    def alive_ns(self, ticker: str) -> int: ...
    def lag_ns(self, ticker: str) -> int: ...
    def fault(self, ticker: str) -> str: ...
    async def close(self) -> None: ...


class TradeStream(LibraryFeeds, Protocol):
    """Live trades from such a library."""

    async def recent(self, listing: Listing) -> Sequence[LiveTrade]:
        """Return the newest trades, as :class:`LocalNumbers` describes."""


class LiveSide(NamedTuple):
    """How an exchange delivers one data kind live.

    Attributes:
        url_setting: the exchange's setting with the socket URL.
        ordering: how the feed is ordered and repaired: :class:`ConsecutiveIds` or :class:`LocalNumbers` for ticks,
            :class:`BookSync` for books, and for other kinds the class of a sequencer, such as ``Latest``.
        feed: names the exchange's channel on the status page.
        advice: extra advice for the user if the host blocks this location.
        sends_changes_only: a new subscription gets no present state, so a quiet market sends nothing at all.
        dialect: the name of the accelerator's parser for these messages, or their layout; empty for no lanes.
        symbol_of: returns a market's symbol in the socket's messages, for the accelerator's parser.
        is_sequenced: all messages of a connection share one sequence, so one market's cannot be read separately.
    """

    url_setting: str
    make_protocol: Callable[[], LiveProtocol]
    ordering: Ordering
    feed: str = "json trade"
    headers: Mapping[str, str] | None = None
    advice: str = ""
    sends_changes_only: bool = False
    dialect: str | MessageLayout = ""
    symbol_of: Callable[[Listing], str] = attrgetter("native_symbol")
    is_sequenced: bool = False

    @property
    def native_parser(self) -> tuple[str | MessageLayout, Callable[[Listing], str]]:
        """The accelerator's ``dialect`` and ``symbol_of``: the ordering's if it declares them, else this object's."""
        has_alias = isinstance(self.ordering, ConsecutiveIds) and self.ordering.dialect
        owner = cast("ConsecutiveIds", self.ordering) if has_alias else self
        return owner.dialect, owner.symbol_of


@dataclass(frozen=True)
class ExchangeDefinition[SettingsT: ExchangeSettings]:
    """The ``DEFINITION`` of an exchange's package.

    Attributes:
        settings: the model of ``[ingestor.exchange.NAME]``.
        live: opens the live side of each data kind, such as "tick", given the host that ``open_rest`` returned.
        best_prices: opens the REST source of best prices, given the host and the adapter. Without one, a working
            connection is the only evidence that quotes are unchanged.
        past: opens each data kind's sources of past rows, cheapest first. Tick sources are tried before ``past_side``.
        unlisted_past: further archives, for markets that are no longer listed.
        historical_slots: the default number of concurrent history jobs.
        open_past: opens the source of past trades for an exchange with an archive. Without it the tick filler serves
            past trades, if it is a :class:`~ingestors.exchanges.trade_paging.PastTradeSource`.
        busy_symbol: a market that trades all the time, for ``relay doctor --live``.
        open_stream: opens a trade stream, given the adapter, if ``live`` does not serve trades.
        segments: parts of the exchange with other sockets or another host, by lower-case name. A segment with the same
            ``open_rest`` function as the exchange shares the exchange's adapter, market list and rate budget.
        segment_of: names the segment that serves a ticker; empty for this definition itself.
        is_listed: for a segment with its own host, returns whether its markets are listed under these settings.
        declaration: the ``DeclaredSegment`` from which ``declared_definition`` has derived ``live``, if any.
        open_polls: for a segment without a socket, opens its polled derivative tickers, given the adapter.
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
    declaration: Any = None
    open_polls: Callable[[AdapterContext[SettingsT], Any], LibraryFeeds] | None = None

    @property
    def declarations(self) -> dict[str, Any]:
        """The declarations of all segments that have one, by name."""
        definitions = {"": self, **self.segments}
        return {name: one.declaration for name, one in definitions.items() if one.declaration is not None}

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
