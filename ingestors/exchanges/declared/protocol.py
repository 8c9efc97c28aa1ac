"""The protocol of every declared feed."""

from __future__ import annotations

import copy
import re
import time
import zlib
from collections.abc import Callable, Sequence
from dataclasses import replace

from ingestors.engine.values import Listing
from ingestors.exchanges.declared.events import builder_of
from ingestors.exchanges.declared.fields import MessageRow
from ingestors.exchanges.declared.forms import DataForm, FeedForms
from ingestors.exchanges.declared.subscriptions import ConnectionRequests
from ingestors.exchanges.declared.templates import FIELD_ERRORS, MismatchError
from ingestors.exchanges.numbers import decode_json
from ingestors.exchanges.trade_parsing import UNREADABLE, excerpt
from ingestors.feeds.engine.values import BadMessage, FeedEvent, LiveLimits, Messages, Subscribed

__all__ = ["DeclaredProtocol"]

_ERRORS = (*UNREADABLE, *FIELD_ERRORS)
_REPLY_WORDS = re.compile(rb"subscribe|unsub", re.IGNORECASE)


class DeclaredProtocol:
    """Implements ``LiveProtocol``. A message is read whole or not at all.

    Args:
        wall_ns: the clock for requests that state their time.

    Attributes:
        positions: see :func:`~ingestors.feeds.engine.connections.commands.positions_of`.
    """

    def __init__(self, forms: FeedForms, wall_ns: Callable[[], int] = time.time_ns) -> None:
        self.forms = forms
        socket = forms.feed.socket
        self._limits = replace(socket.limits, replaces_subscriptions=socket.replaces_subscriptions)
        self._unpack = socket.unpack
        self._requests = ConnectionRequests(forms, wall_ns)
        self._builder = builder_of(forms)
        self.positions = self._builder.positions
        self._readers = [(form, self._requests.markets[form.channel]) for form in forms.data]
        self._silent: set[str] = set()

    @property
    def limits(self) -> LiveLimits:
        return self._limits

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return self.forms.path

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        self._silent.update(str(listing.ticker) for listing in listings)
        return self._requests.subscribe(listings)

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._silent.discard(str(listing.ticker))
            self._builder.on_interrupted(str(listing.ticker))
        return self._requests.unsubscribe(listings)

    def on_timer(self, now_ns: int) -> list[bytes]:
        return self._requests.on_timer(now_ns)

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        if self._unpack is not None:
            try:
                data = self._unpack(data)
            except (*_ERRORS, OSError, EOFError, zlib.error) as error:
                return self._unreadable(data, error)
        for form, markets in self._readers:
            try:
                rows = form.read(data)
            except _ERRORS:
                continue
            if rows is None:
                continue
            try:
                if form.is_plain and rows and (scales := markets.get(rows[0].symbol)) and len(scales) == 1:
                    [scale] = scales
                    events = self._builder.build(scale, rows, received_ns)
                else:
                    events = self._events(form, rows, received_ns)
            except FIELD_ERRORS as error:
                return self._unreadable(data, error)
            return self._with_confirmations(events) if self._silent else events
        return self._on_other_message(data, received_ns)

    def undeclared_fields(self, data: bytes) -> set[str]:
        """Return the paths of a data message's fields that the declaration does not know."""
        try:
            message = decode_json(data if self._unpack is None else self._unpack(data))
        except (*_ERRORS, OSError, EOFError, zlib.error):
            return set()
        found = [form.template.undeclared(message) for form in self.forms.data if form.template.matching(message)]
        return set.intersection(*found) if found else set()

    def _events(self, form: DataForm, rows: list[MessageRow], received_ns: int) -> list[FeedEvent]:
        channel = form.channel
        by_symbol: dict[str, list[MessageRow]] = {}
        for row in reversed(rows) if channel.is_newest_first else rows:
            row.is_snapshot |= form.is_snapshot
            if row.is_wanted:
                by_symbol.setdefault(row.symbol, []).append(row)
        events: list[FeedEvent] = []
        for symbol, named in by_symbol.items():
            for scale, listing in self._requests.markets[channel].get(symbol, {}).items():
                own = named if channel.adjust is None else _adjusted(named, listing, channel.adjust)
                if own:
                    events += self._builder.build(scale, own, received_ns)
        return events

    def _with_confirmations(self, events: Sequence[FeedEvent]) -> Sequence[FeedEvent]:
        """Confirm a subscription by its first data, because a state that precedes the acknowledgement is sent once."""
        confirmations: list[FeedEvent] = []
        for event in events:
            if (ticker := getattr(event, "ticker", "")) in self._silent:
                self._silent.discard(ticker)
                if type(event) is Messages or not self.forms.acknowledgements:
                    confirmations.append(Subscribed(ticker))
        return [*confirmations, *events] if confirmations else events

    def _on_other_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        if data == self.forms.feed.socket.pong:
            return ()
        try:
            message = decode_json(data.decode())
            if not isinstance(message, dict | list):
                return self._unreadable(data, "expected an object or an array")
            events = self._requests.on_reply(message)
            if events is None:
                return self._read_irregular(data, message, received_ns)
        except _ERRORS as error:
            return self._unreadable(data, error)
        for event in events:
            if isinstance(event, Subscribed):
                self._builder.on_subscribed(event.ticker, received_ns)
        return events

    def _read_irregular(self, data: bytes, message: object, received_ns: int) -> Sequence[FeedEvent]:
        """Read what is left of a message that no compiled form accepts, or say how it differs from the declaration."""
        errors = []
        for form, markets in self._readers:
            symbols = form.symbols_in(data)
            if not form.is_named_in(data) or (symbols and markets.keys().isdisjoint(symbols)):
                continue
            gone: list[str] = []
            try:
                events = self._events(form, form.template.read(message, gone), received_ns)
            except MismatchError as error:
                errors.append(str(error))
                continue
            if gone:
                events.append(BadMessage("", f"the field {gone[0]} is missing; {excerpt(data)}", is_kept=True))
            return self._with_confirmations(events)
        # An undeclared reply must not fail the feed, whose new subscription would only cause another.
        if not errors or _REPLY_WORDS.search(data):
            return ()
        return self._unreadable(data, ", or ".join(dict.fromkeys(errors)))

    def _unreadable(self, data: bytes, error: object) -> list[FeedEvent]:
        named = (markets.get(symbol, ()) for form, markets in self._readers for symbol in form.symbols_in(data))
        tickers = dict.fromkeys(scale.ticker for scales in named for scale in scales)
        for ticker in tickers:
            self._builder.on_interrupted(ticker)
        return [BadMessage(ticker, f"unreadable message: {error}; {excerpt(data)}") for ticker in tickers or [""]]


def _adjusted(
    rows: list[MessageRow], listing: Listing, adjust: Callable[[MessageRow, Listing], None]
) -> list[MessageRow]:
    copies = [copy.copy(row) for row in rows]
    for row in copies:
        adjust(row, listing)
    return [row for row in copies if row.is_wanted]
