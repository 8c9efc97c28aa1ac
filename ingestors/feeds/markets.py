"""Builds an exchange's live source from its protocol, sockets and gap filler."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import structlog

from ingestors.captures.streams import RawStream
from ingestors.clock import Clock
from ingestors.engine.budget import Jitter
from ingestors.exchanges.corrections import corrected_side, corrected_url, corrections_of_side, match_counter
from ingestors.exchanges.declared.protocol import DeclaredProtocol
from ingestors.exchanges.definition import (
    AdapterContext,
    BookSync,
    ConsecutiveIds,
    LiveSide,
    LocalNumbers,
    Ordering,
    SteadyState,
)
from ingestors.exchanges.exchange import Exchange
from ingestors.exchanges.registry import definition_of
from ingestors.feeds.connections import EventConsumer, LiveConnections
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.changes.watch import ChannelWatch
from ingestors.feeds.engine.connections.address import AddressBudget
from ingestors.feeds.engine.connections.commands import LiveProtocol, PlanRules
from ingestors.feeds.engine.connections.isolation import FaultIsolatingProtocol
from ingestors.feeds.engine.ordering import Merged
from ingestors.feeds.engine.positions import Positioned
from ingestors.feeds.lanes import ExchangeLanes
from ingestors.feeds.live_market import LiveMarket
from ingestors.feeds.live_socket import SocketBounds
from ingestors.settings import IngestorSettings
from relay.config.corrections import Correction, parse_correction
from relay.config.exchanges import registered_exchanges
from relay.errors import SettingsError
from relay.model.books.evidence import BookEvidence
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import SECOND_NS
from relay.observability import Counters
from relay.protocol.codes import ErrorCode

if TYPE_CHECKING:
    from ingestors.captures.keeper import RawMessageRecorder

__all__ = ["open_live"]

_LOG = structlog.get_logger(__name__)
_BOOK_FRAME_FACTOR = 8
"""A book's message over the limit is still received up to this multiple of it, so that only its own book fails."""


def open_live(
    name: str,
    settings: IngestorSettings,
    exchange: Exchange,
    *,
    clock: Clock,
    counters: Counters,
    jitter: Jitter,
    deliver: EventConsumer | None = None,
    rules: PlanRules | None = None,
    shared: FeedDependencies | None = None,
    kind: str = TICK.name,
    segment: str = "",
    tap: Callable[[LiveProtocol], LiveProtocol] = lambda protocol: protocol,
    raw: RawMessageRecorder | None = None,
) -> LiveMarket:
    """Return an exchange's live side for one data kind; it connects when the first market is added.

    Args:
        name: upper-case name of the exchange.
        exchange: its REST side, whose budget the filler shares.
        jitter: returns a whole number of [0, n).
        deliver: gets the events of markets that are added without a consumer of their own.
        rules: bounds of the connection plan; those of the settings by default.
        shared: lets the accelerator take the messages that arrive in order.
        tap: wraps each connection's protocol, to see its messages.
        raw: stores the traffic as raw messages.

    Raises:
        SettingsError: UNKNOWN_EXCHANGE, the exchange has no live feed here; or its settings do not fit together.
    """
    definition = definition_of(name).of_segment(segment)
    open_side = definition.live.get(kind)
    addresses = exchange.addresses
    exchange = exchange.segments.get(segment, exchange)
    if exchange.host is None or open_side is None:
        raise SettingsError(
            f"expected an exchange with a live feed ({', '.join(registered_exchanges())}), got {name}",
            code=ErrorCode.UNKNOWN_EXCHANGE,
        )
    config = settings.config_of(name)
    context = AdapterContext(config, clock, jitter, counters)
    parts = open_side(context, exchange.host)
    corrections = corrections_of_side(settings.corrections, name, segment, kind, parts)
    on_match = _match_counting(settings.corrections, counters)
    parts = corrected_side(parts, corrections, on_match)
    ids = parts.ordering if isinstance(parts.ordering, ConsecutiveIds) else None
    local = parts.ordering if isinstance(parts.ordering, LocalNumbers) else None
    if kind not in KINDS or (ids is None and local is None) == (kind == TICK.name):
        raise SettingsError(
            f"expected {name} to declare ConsecutiveIds or LocalNumbers for ticks and a sequencer for other "
            f"registered kinds, got {parts.ordering!r:.80} for {kind}"
        )
    lanes = _open_lanes(parts, shared, counters) if shared is not None and settings.native_ticks else None
    is_book = isinstance(parts.ordering, BookSync)
    bounds = SocketBounds(settings.socket_message_bytes_max, settings.socket_backlog_bytes_max)
    make_protocol = parts.make_protocol
    if is_book or local is not None:
        # Books and locally numbered trades have no ids that would reveal which ticker lost a message.
        make_protocol = partial(FaultIsolatingProtocol.around, make_protocol, bytes_max=bounds.message_bytes_max)
    if is_book:
        bounds = replace(bounds, message_bytes_max=_BOOK_FRAME_FACTOR * bounds.message_bytes_max)
    limits = parts.make_protocol().limits
    tickers_max = min(settings.socket_tickers_max, limits.books_max) if is_book else settings.socket_tickers_max
    # Budgets are keyed by the default URL's host, because a simulation serves all hosts at one address.
    host = urlsplit(type(config.own).model_fields[parts.url_setting].default or "").hostname or parts.url_setting
    stream = None
    if raw is not None:
        is_cumulative = isinstance(parts.ordering, BookSync | SteadyState) or parts.ordering is Merged
        url = config.url(parts.url_setting)
        stream = raw.stream(name, segment, kind, url, is_sequenced=parts.is_sequenced, is_cumulative=is_cumulative)
        parts = parts._replace(ordering=_with_response_recording(parts.ordering, stream))
    rules = rules or PlanRules(tickers_max=tickers_max, tracks_freshness=KINDS[kind].has_state)
    has_books = kind == BOOK.name
    rules = replace(rules, has_books=has_books, has_quotes_from_books=is_book and not has_books)
    watch = _open_watch(name, segment, kind, parts)
    connections = LiveConnections(
        name,
        lambda: tap(make_protocol()),
        base_url=config.url(parts.url_setting),
        setting=config.setting(parts.url_setting),
        advice=parts.advice,
        address=addresses.setdefault(host, AddressBudget(limits)),
        proxy_url=settings.proxy_url.get_secret_value(),
        clock=clock,
        counters=counters,
        jitter=jitter,
        deliver=deliver,
        fetch_latest=ids.filler.newest if ids else local.recent if local else None,
        rules=replace(rules, has_local_numbers=local is not None, has_positions=parts.ordering is Positioned),
        bounds=bounds,
        headers=parts.headers,
        lanes=lanes,
        batched=shared.sink.batched if is_book and shared is not None else None,
        raw=stream,
        watch=watch,
        correct_url=partial(corrected_url, corrections, on_match=on_match),
    )
    find = partial(exchange.markets.find, kind=kind)
    settling_ns = exchange.settling.trades_seconds * SECOND_NS
    market = LiveMarket(connections, parts.ordering, find, parts.feed, settling_ns, parts.sends_changes_only)
    market = replace(market, watch=watch, corrections=tuple(one.public_text for one in corrections))
    if definition.best_prices is not None:
        prices = definition.best_prices(context, exchange.host, exchange.adapter)
        market = replace(market, best_prices=prices, clock_lead_ns=exchange.host.clock_lead_ns)
    if isinstance(parts.ordering, BookSync) and parts.ordering.fetch is not None and (gate := exchange.gate):
        return replace(market, weight_per_minute=gate.plan.allotted_weight_per_minute)
    return market


def _open_lanes(side: LiveSide, shared: FeedDependencies, counters: Counters) -> ExchangeLanes | None:
    dialect, symbol_of = side.native_parser
    if not dialect:
        return None
    try:
        return ExchangeLanes(dialect, symbol_of, epoch=shared.stamper.epoch, sink=shared.sink, counters=counters)
    except ImportError:
        return None
    except ValueError as error:
        # A plugin may name the parser of an earlier release. Python reads its messages.
        _LOG.warning("lanes_refused", reason=str(error))
        return None


def _open_watch(name: str, segment: str, kind: str, side: LiveSide) -> ChannelWatch:
    has_whole_books = isinstance(side.ordering, BookSync) and side.ordering.evidence in (BookEvidence.WHOLE, None)
    protocol = side.make_protocol()
    forms = protocol.forms.data if isinstance(protocol, DeclaredProtocol) else []
    declared = {field for form in forms for field in form.template.names}
    return ChannelWatch(name, segment, kind, has_whole_books=has_whole_books, declared=declared)


def _with_response_recording(ordering: Ordering, stream: RawStream) -> Ordering:
    """Return the ordering with its snapshots and polls kept as raw messages. Gap fills can be fetched again."""
    if isinstance(ordering, BookSync) and ordering.fetch is not None:
        shallow = ordering.shallow and ordering.shallow._replace(
            fetch=stream.with_response_recording(ordering.shallow.fetch)
        )
        return BookSync(stream.with_response_recording(ordering.fetch), ordering.weight, shallow, ordering.evidence)
    if isinstance(ordering, SteadyState) and ordering.poll is not None:
        return SteadyState(stream.with_response_recording(ordering.poll))
    return ordering


def _match_counting(texts: Sequence[str], counters: Counters) -> Callable[[Correction], None]:
    names = {parse_correction(text): match_counter(index) for index, text in enumerate(texts)}
    return lambda correction: counters.add(names[correction])
