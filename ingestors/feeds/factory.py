"""Builds a process's live service: publisher, log forwarder, spill, and each exchange's sockets."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, cast

from ingestors.clock import Clock
from ingestors.engine.budget import Jitter
from ingestors.exchanges.ccxt.own_markets import OwnMarketsAdapter
from ingestors.exchanges.definition import AdapterContext, LocalNumbers
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.registry import definition_of
from ingestors.feeds.aliases import AliasedConnections
from ingestors.feeds.connections import LiveConnections
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.ordering import Merged
from ingestors.feeds.forwarder import LogForwarder
from ingestors.feeds.live_market import LiveMarket
from ingestors.feeds.markets import open_live
from ingestors.feeds.service import LiveService
from ingestors.feeds.spill import LogEntry, Spill
from ingestors.settings import IngestorSettings
from relay.eventlog import EventLog
from relay.model.kinds.registry import DERIVATIVE
from relay.observability import Counters
from relay.observability.shared_counters import SHARED_MEMORY_OFF
from relay.protocol.stamps import Stamper
from relay.protocol.topics import feed_name
from relay.transport import Context
from relay.transport.sinks import PublisherSink

if TYPE_CHECKING:
    from ingestors.captures.keeper import RawMessageRecorder

__all__ = ["live_slots", "open_live_service"]


def live_slots(settings: IngestorSettings, exchange: str) -> int:
    """Return how many tickers of an exchange this process takes; none where there is no live feed."""
    definition = definition_of(exchange)
    return (
        settings.realtime_slots_of(exchange) if definition.live or definition.segments or definition.open_stream else 0
    )


def open_live_service(
    settings: IngestorSettings,
    exchanges: Mapping[str, Exchange],
    *,
    context: Context,
    log: EventLog,
    source_id: str,
    epoch: int,
    clock: Clock,
    jitter: Jitter,
    counters: Counters,
    raw: RawMessageRecorder | None = None,
) -> LiveService:
    """Build the live service. It connects to an exchange only once a feed starts.

    Args:
        exchanges: the exchanges' REST clients, by name.
        source_id: name of this ingestor in heartbeats.
        epoch: the publisher's epoch, random for each start.
        jitter: randomness of back-off.
        raw: stores the traffic as raw messages.

    Raises:
        SettingsError: the spill folder is in use or cannot be made, or a relay's address does not fit.
    """

    def on_acknowledged(entry: LogEntry) -> None:
        live.acknowledged(entry)

    spill = Spill(settings.spill_path, bytes_max=settings.spill_bytes_max)
    try:
        shared = FeedDependencies(
            sink=PublisherSink(
                context,
                settings.relay_endpoints,
                queue_max=settings.fast_path_queue_max,
                counters=counters,
                epoch=epoch,
                shared_memory=None if settings.shared_memory == SHARED_MEMORY_OFF else settings.shared_memory,
            ),
            stamper=Stamper(epoch),
            forwarder=LogForwarder(
                log,
                spill,
                acknowledged=on_acknowledged,
                counters=counters,
                monotonic_ns=clock.monotonic_ns,
                is_bundled=settings.tick_records == "bundled",
            ),
            topic_prefix=settings.topic_prefix,
            wall_ns=clock.wall_ns,
            monotonic_ns=clock.monotonic_ns,
            counters=counters,
            lagging_after_ns=settings.lagging_after_ms * 1_000_000,
            is_batched=settings.tick_records != "single",
        )
        opening = partial(
            open_live, settings=settings, clock=clock, counters=counters, jitter=jitter, shared=shared, raw=raw
        )
        markets = {
            feed_name(f"{name}:{segment}" if segment else name, kind): _with_aliases(
                partial(opening, name, exchange=exchange, segment=segment, kind=kind), exchange
            )
            for name, exchange in exchanges.items()
            if live_slots(settings, name)
            for segment in ("", *definition_of(name).segments)
            for kind in definition_of(name).of_segment(segment).live
        }
        for name, exchange in exchanges.items():
            if live_slots(settings, name):
                markets |= _library_markets(exchange, AdapterContext(settings.config_of(name), clock, jitter, counters))
    except BaseException:
        spill.close()
        raise
    live = LiveService(
        shared=shared,
        log=log,
        markets=markets,
        source_id=source_id,
        ended_epoch=spill.claim(epoch),
        rules=GapFillRules(hold_ns=settings.gap_wait_ms * 1_000_000, fill_trades_max=settings.fill_trades_max),
        clock=clock,
        has_lanes=settings.native_ticks and find_spec("relay_accel") is not None,
    )
    return live


def _library_markets(exchange: Exchange, context: AdapterContext[Any]) -> dict[str, LiveMarket]:
    """Return the feeds whose connections ccxt keeps."""
    name = context.config.name
    definition = definition_of(name)
    markets = {}
    if definition.open_stream is not None:
        stream = definition.open_stream(context, exchange.adapter)
        ordering = LocalNumbers(stream.recent, has_composite_ids=True)
        markets[name] = LiveMarket(stream, ordering, exchange.markets.find, "ccxt trade")
    for segment, part in exchange.segments.items():
        if part.is_listed and (open_polls := definition.segments[segment].open_polls) is not None:
            find = partial(part.markets.find, kind=DERIVATIVE.name)
            market = LiveMarket(open_polls(context, part.adapter), Merged, find, "ccxt poll")
            markets[feed_name(f"{name}:{segment}", DERIVATIVE.name)] = market
    return markets


def _with_aliases(open_market: Callable[[], LiveMarket], exchange: Exchange) -> LiveMarket:
    market = open_market()
    if not isinstance(exchange.adapter, OwnMarketsAdapter):
        return market
    first = cast("LiveConnections", market.connections)
    aliased = AliasedConnections(first, lambda: cast("LiveConnections", open_market().connections))
    return replace(market, connections=aliased)
