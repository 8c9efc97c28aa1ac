"""The values of which an exchange's declaration consists. Every message is a template, as ``templates`` describes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, ClassVar

from ingestors.engine.values import Listing
from ingestors.exchanges.declared.fields import MessageRow
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.trade_paging import LiveFiller
from ingestors.feeds.engine.ordering import DistinctEvents, Latest, Merged, Sequencer
from ingestors.feeds.engine.values import LiveLimits
from relay.model.books.levels import PriceLevels
from relay.model.periods import SECOND_NS

__all__ = [
    "DeclaredBooks",
    "DeclaredChannel",
    "DeclaredDerivatives",
    "DeclaredFeed",
    "DeclaredLiquidations",
    "DeclaredQuotes",
    "DeclaredSegment",
    "DeclaredTrades",
    "ErrorReply",
    "PastTradesCall",
    "RestCall",
    "SocketApi",
]


@dataclass(frozen=True, eq=False)
class ErrorReply:
    """The reply to a request that has failed. The expressions are searched in "``ERROR_CODE`` ``ERROR_TEXT``".

    Attributes:
        unknown_market: matches if the market does not exist. Its group, if it has one, is the symbol.
        already_subscribed: matches if the subscription exists, with a group likewise.
        example: the stand-in's code and text for an unknown ``$symbol`` on a ``$channel``.
    """

    message: object
    _: KW_ONLY
    unknown_market: str = ""
    already_subscribed: str = ""
    example: tuple[str, str] = ("", "unknown symbol $symbol")


@dataclass(frozen=True, eq=False, kw_only=True)
class SocketApi:
    """A WebSocket endpoint, and its messages other than data.

    Attributes:
        name: the exchange's name in error messages.
        path: follows the URL of ``url_setting``, and may have the segment's variables.
        request: subscribes or unsubscribes. It may have a ``REQUEST_ID`` and a time.
        actions: the values of ``$action`` for subscribing and for unsubscribing.
        symbols_max: the most rows in the request's list, if it has one.
        replaces_subscriptions: a request replaces all earlier ones, so it names all markets.
        hourly_requests_max: a connection is replaced after so many requests in an hour.
        acknowledgement: refers to its ``$symbol``, else to its ``REQUEST_ID``, else to the oldest open request.
            Without one, a market's first data confirm its subscription.
        notice: announces that the connection will be closed.
        ignored: other messages that name a channel but have no data, which would count as unreadable.
        ping, pong: a keepalive message and its answer, if ping frames are not enough. Bytes are sent as they are.
        server_ping: the exchange's keepalive message and our answer, which can repeat its ``REQUEST_ID``.
        unpack: makes JSON of a frame, such as a compressed one. It must return plain JSON unchanged.
    """

    name: str
    limits: LiveLimits
    request: object
    url_setting: str = "socket_url"
    path: str = ""
    headers: Mapping[str, str] | None = None
    actions: tuple[str, str] = ("subscribe", "unsubscribe")
    symbols_max: int = 100
    replaces_subscriptions: bool = False
    hourly_requests_max: int | None = None
    acknowledgement: object = None
    errors: Sequence[ErrorReply] = ()
    notice: object = None
    ignored: Sequence[object] = ()
    ping: object = None
    pong: object = None
    ping_seconds: int = 20
    server_ping: tuple[object, object] | None = None
    unpack: Callable[[bytes], bytes] | None = None


@dataclass(frozen=True, eq=False)
class DeclaredChannel:
    """One subscription of each market, and its data messages.

    Attributes:
        name: the value of ``$channel``.
        message: the usual message; None for a book channel that sends only whole books.
        snapshot: the first message after subscribing, if it has another form: a whole book or state, or old trades.
        variants: further forms of ``message``.
        request, acknowledgement: if they differ from the socket's.
        symbols_max: the most markets in a request, if that is fewer than for the socket's other channels.
        is_newest_first: the order of a message's rows. In a snapshot of trades, either order is recognised.
        serves: returns whether a market has this channel.
        shared_as: for a subscription that markets share, returns its ``$symbol``. A message goes to the market that it
            names, or to all that share the name. The stand-in writes the name as ``$shared``.
        adjust: changes a row in place, for a value that depends on other fields or on the market.
    """

    name: str
    message: object = None
    _: KW_ONLY
    snapshot: object = None
    variants: Sequence[object] = ()
    request: object = None
    acknowledgement: object = None
    symbols_max: int | None = None
    is_newest_first: bool = False
    serves: Callable[[Listing], bool] = lambda _: True
    shared_as: Callable[[Listing], str] | None = None
    adjust: Callable[[MessageRow, Listing], None] | None = None

    def subscribed_as(self, listing: Listing) -> str:
        """Return the ``$symbol`` of a market's subscription."""
        return listing.socket_symbol if self.shared_as is None else self.shared_as(listing)


@dataclass(frozen=True, eq=False)
class RestCall:
    """A GET request to the exchange's REST host.

    Attributes:
        url: path and query, with the segment's variables and ``$symbol``. For best prices it may instead have
            ``$symbols``, which are joined by commas, or no symbol if the answer has all markets.
        answer: the template of the response.
        weight: what it takes of the host's rate budget.
        rows_max: the most levels on a side of a snapshot (0 for the whole book), or the most ``$symbols`` or trades.
        shared_as: returns the ``$symbol`` for a market, if that names a group of markets.
        url_for_one: a cheaper URL for the best prices of a single market.
    """

    url: str
    answer: object
    _: KW_ONLY
    weight: int = 1
    rows_max: int = 0
    shared_as: Callable[[Listing], str] | None = None
    url_for_one: str = ""


@dataclass(frozen=True, eq=False)
class PastTradesCall(RestCall):
    """Returns the newest trades before a time, with the ids that the stream gives them.

    Its URL names that time as ``$until_s``, ``$until_ms`` or ``$until_iso``. If the exchange needs a start too, that is
    ``$since_s`` or ``$since_ms``, up to a week earlier. An exchange that serves one UTC day at a time takes
    ``$days_ago`` and the time of day ``$until_hms``, which are left out for today and for a day's end.

    Attributes:
        cursor: is added to the query where one instant has more trades than a page holds. It has ``$before_id``, below
            which the trades are wanted, or the ``$offset`` of the first wanted one.
        step_ns: a second if the URL's or the answer's times are whole seconds, or else a millisecond.
        kept_days: how far back it reaches, if the exchange says so.
        advice: tells the user why older trades are absent, or where they can be had.
    """

    _: KW_ONLY
    cursor: str = ""
    step_ns: int = SECOND_NS
    kept_days: int | None = None
    advice: str = ""

    @property
    def is_daily(self) -> bool:
        """Whether it serves one day at a time."""
        return "$days_ago" in self.url


@dataclass(frozen=True, eq=False)
class DeclaredFeed:
    """How an exchange delivers one data kind.

    Attributes:
        channel: its acknowledgement confirms the feed.
        more_channels: are subscribed with it.
        is_chosen: given the exchange's settings, returns whether to use it. The first chosen feed of a kind is live.
        dialect: is ignored, since the accelerator reads the template itself. Released plugins may pass it.
    """

    kind: ClassVar[str]
    socket: SocketApi
    channel: DeclaredChannel
    _: KW_ONLY
    more_channels: Sequence[DeclaredChannel] = ()
    is_chosen: Callable[[Any], bool] = lambda _: True
    dialect: str = ""

    @property
    def channels(self) -> tuple[DeclaredChannel, ...]:
        """All of its channels."""
        return self.channel, *self.more_channels


@dataclass(frozen=True, eq=False, kw_only=True)
class DeclaredTrades(DeclaredFeed):
    """Trades: a time, ``PRICE``, ``AMOUNT``, ``IS_BUY``, and ``TRADE_ID`` or ``TRADE_NUMBER``.

    Attributes:
        recent: with ``TRADE_ID``, the newest trades, which fill a short gap.
        past: with ``recent``, the source of past trades, and of those in a longer gap.
        filler: with ``TRADE_NUMBER``, opens the source of the trades in a gap, given the ``AdapterContext``.
    """

    kind = "tick"
    recent: RestCall | None = None
    past: PastTradesCall | None = None
    filler: Callable[[Any, HostClient], LiveFiller] | None = None


@dataclass(frozen=True, eq=False, kw_only=True)
class DeclaredBooks(DeclaredFeed):
    """Books: a time, and ``BIDS`` and ``ASKS``, or one level as ``PRICE``, ``AMOUNT`` and ``IS_BUY``.

    A lost update is noticed by ``COUNTER``, by ``SEQUENCE`` with ``PREVIOUS`` or ``FIRST``, or by ``CHECKSUM``.

    Attributes:
        depth: the number of levels that the channel maintains, unless a snapshot states its ``DEPTH``; 0 for all.
        may_exceed_depth: the exchange itself removes the levels beyond ``depth``, but not at once. They are kept,
            because it does not send them again.
        snapshot: if the channel sends none. It is joined with the updates by ``SEQUENCE``, or else by time.
        checksum: returns the ``CHECKSUM`` of a book, of which 32 bits are compared.
        checksum_variants: are tried next, where it depends on how a market's numbers are written.
    """

    kind = "book"
    depth: int = 0
    may_exceed_depth: bool = False
    snapshot: RestCall | None = None
    checksum: Callable[[PriceLevels], int] | None = None
    checksum_variants: Sequence[Callable[[PriceLevels], int]] = ()

    @property
    def update_depth(self) -> int:
        """The number of levels to which an update cuts the book; 0 for none."""
        return 0 if self.may_exceed_depth else self.depth


@dataclass(frozen=True, eq=False, kw_only=True)
class DeclaredQuotes(DeclaredFeed):
    """Quotes: ``BIDS`` and ``ASKS``, or ``BID_PRICE`` and the like. Without this feed they are read off the book.

    Attributes:
        ordering: ``Rising`` if ``SEQUENCE`` rises with each change, on every connection alike.
        sends_changes_only: a new subscription does not get the present quote.
    """

    kind = "quote"
    ordering: Callable[[], Sequencer] = Latest
    sends_changes_only: bool = False


@dataclass(frozen=True, eq=False, kw_only=True)
class DeclaredDerivatives(DeclaredFeed):
    """A contract's state: any of ``MARK_PRICE``, ``INDEX_PRICE``, ``OPEN_INTEREST`` and the fields of funding.

    Attributes:
        poll: opens the source of the values that only REST has, as ``SteadyState`` describes.
    """

    kind = "derivative"
    ordering: Callable[[], Sequencer] = Merged
    poll: Callable[[Any, HostClient], Callable[[Listing], Awaitable[Any]]] | None = None


@dataclass(frozen=True, eq=False, kw_only=True)
class DeclaredLiquidations(DeclaredFeed):
    """Liquidations: a time, ``PRICE``, ``AMOUNT``, and ``IS_BUY`` if a short position is closed.

    Attributes:
        is_sample: the exchange publishes only some.
    """

    kind = "liquidation"
    ordering: Callable[[], Sequencer] = DistinctEvents
    is_sample: bool


@dataclass(frozen=True, eq=False)
class DeclaredSegment:
    """The feeds of an exchange's spot markets, or of one type of its contracts.

    Attributes:
        variables: texts for the templates, such as a category.
        best_prices: the quotes by REST, by which a mute channel is noticed. Leave out amounts that are not exact.
        captured: feeds that are only read from captures, such as those of an earlier version of the API.
        captured_urls: an expression that is found in the URL of each captured connection with these markets.
    """

    feeds: Sequence[DeclaredFeed]
    _: KW_ONLY
    variables: Mapping[str, str] = field(default_factory=dict)
    best_prices: RestCall | None = None
    captured: Sequence[DeclaredFeed] = ()
    captured_urls: str = ""

    @property
    def has_quotes_from_books(self) -> bool:
        """Whether it has books, but no channel for quotes."""
        kinds = {feed.kind for feed in self.feeds}
        return DeclaredBooks.kind in kinds and DeclaredQuotes.kind not in kinds
