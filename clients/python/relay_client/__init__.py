"""Client SDK of Market Relay: exact, durable history and live ticks from one address.

::

    from relay_client import Client

    with Client("127.0.0.1") as client:
        bars = client.history("BTC/USDT.BINANCE", last="1h", period="1m")
        print(bars.to_pandas().tail())
        for tick in client.subscribe("BTC/USDT.BINANCE"):
            print(tick.price, tick.amount)
"""

from relay.model.contracts import AmountUnit
from relay.model.graded_time import GradedTime
from relay.model.grades import Grade
from relay.model.kinds.book.value import BookUpdate, Level
from relay.model.kinds.candles.value import PriceCandle
from relay.model.kinds.derivative.value import DerivativeTicker
from relay.model.kinds.funding.value import Funding
from relay.model.kinds.kind import Record
from relay.model.kinds.liquidation.value import Liquidation
from relay.model.kinds.openinterest.value import OpenInterest
from relay.model.kinds.quote.value import Quote
from relay.tables.port import StoredSeries, StoredSource
from relay_client.assets.results import AssetSamples, AssetSummary, AssetWarning
from relay_client.async_client import AsyncClient
from relay_client.checks.api import Disagreement
from relay_client.client import Client
from relay_client.common.settings import ClientSettings
from relay_client.engine.feeds.trigger_feed import MatchedEvent, TriggerEvent, TriggerLoss
from relay_client.events.producer import UserEvents
from relay_client.events.stream import AsyncEventStream, EventStream
from relay_client.events.values import EventType, Priority, UserEvent
from relay_client.live.async_subscription import AsyncSubscription
from relay_client.live.async_tick_player import AsyncTickPlayer
from relay_client.live.subscription import FeedItem, Subscription
from relay_client.live.tick_player import TickPlayer
from relay_client.pattern_builder import (
    CLOSE,
    HIGH,
    LOW,
    OPEN,
    TRADES,
    VOLUME,
    PatternBuilder,
    PatternError,
    n_of,
    when,
)
from relay_client.released import install_aliases
from relay_client.stored.books.results import BookSamples, BookUpdates, QuoteSamples
from relay_client.stored.books.samples import BookBatches
from relay_client.stored.fetching import RecordFetch, TickFetch
from relay_client.stored.inventory import Inventory
from relay_client.stored.outcome import Outcome, Progress, Request, RequestStatus
from relay_client.stored.quotes.clocks import ClockWarning
from relay_client.stored.result import Bar, Histories, History
from relay_client.stored.sized_bars import TradeBars
from relay_client.stored.stored_batches import StoredBatches
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.stored_ticks import StoredTicks
from relay_client.ticker_lists import ByTicker
from relay_client.triggers.alerts import NotifierWarning
from relay_client.triggers.api import AsyncTriggerEvents, AsyncTriggers, TriggerEvents, Triggers
from relay_client.triggers.flows import Trigger
from relay_client.values.book import Book, BookUnavailableError, Cost
from relay_client.values.completeness import Completeness, KnownGap, MissingIds
from relay_client.values.feed_events import (
    BookUnavailable,
    CallbackFailed,
    CaughtUp,
    FeedEvent,
    FeedState,
    Gap,
    HistoryJoined,
    Lagging,
    Loss,
    Overrun,
    Repaired,
    Skipped,
    StateChanged,
)
from relay_client.values.fetch import Fetch
from relay_client.values.recording import HoleTotal, Recording, RecordingHole, RecordingProblem
from relay_client.values.relay_info import RelayInfo
from relay_client.values.statistics import ExchangeStatistics, TickerStatistics, UsdRate
from relay_client.values.symbols import Symbol, SymbolList, SymbolState
from relay_client.values.tick import Origin, Tick
from relay_client.values.verification import DataDiffersWarning, Verification, VerifiedDay

__all__ = [
    "CLOSE",
    "HIGH",
    "LOW",
    "OPEN",
    "TRADES",
    "VOLUME",
    "AmountUnit",
    "AssetSamples",
    "AssetSummary",
    "AssetWarning",
    "AsyncClient",
    "AsyncEventStream",
    "AsyncSubscription",
    "AsyncTickPlayer",
    "AsyncTriggerEvents",
    "AsyncTriggers",
    "Bar",
    "Book",
    "BookBatches",
    "BookSamples",
    "BookUnavailable",
    "BookUnavailableError",
    "BookUpdate",
    "BookUpdates",
    "ByTicker",
    "CallbackFailed",
    "CaughtUp",
    "Client",
    "ClientSettings",
    "ClockWarning",
    "Completeness",
    "Cost",
    "DataDiffersWarning",
    "DerivativeTicker",
    "Disagreement",
    "EventStream",
    "EventType",
    "ExchangeStatistics",
    "FeedEvent",
    "FeedItem",
    "FeedState",
    "Fetch",
    "Funding",
    "Gap",
    "Grade",
    "GradedTime",
    "Histories",
    "History",
    "HistoryJoined",
    "HoleTotal",
    "Inventory",
    "KnownGap",
    "Lagging",
    "Level",
    "Liquidation",
    "Loss",
    "MatchedEvent",
    "MissingIds",
    "NotifierWarning",
    "OpenInterest",
    "Origin",
    "Outcome",
    "Overrun",
    "PatternBuilder",
    "PatternError",
    "PriceCandle",
    "Priority",
    "Progress",
    "Quote",
    "QuoteSamples",
    "Record",
    "RecordFetch",
    "Recording",
    "RecordingHole",
    "RecordingProblem",
    "RelayInfo",
    "Repaired",
    "Request",
    "RequestStatus",
    "Skipped",
    "StateChanged",
    "StoredBatches",
    "StoredRecords",
    "StoredSeries",
    "StoredSource",
    "StoredTicks",
    "Subscription",
    "Symbol",
    "SymbolList",
    "SymbolState",
    "Tick",
    "TickFetch",
    "TickPlayer",
    "TickerStatistics",
    "TradeBars",
    "Trigger",
    "TriggerEvent",
    "TriggerEvents",
    "TriggerLoss",
    "Triggers",
    "UsdRate",
    "UserEvent",
    "UserEvents",
    "Verification",
    "VerifiedDay",
    "n_of",
    "when",
]

install_aliases()
