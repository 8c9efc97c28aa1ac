"""Applies a user's corrections to any adapter, by translating between what it expects and what the exchange has."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.definition import BookSync, ConsecutiveIds, ExchangeDefinition, LiveSide
from ingestors.exchanges.message_layout import MessageLayout
from ingestors.exchanges.trade_parsing import UNREADABLE
from ingestors.feeds.engine.connections.commands import LiveProtocol, positions_of
from ingestors.feeds.engine.values import BadMessage, BookChange, FeedEvent, LiveLimits
from relay.config.corrections import Correction, corrections_of
from relay.model.books.evidence import BookEvidence
from relay.model.kinds.registry import BOOK, kind_word

__all__ = ["check_correction", "corrected_side", "corrected_url", "corrections_of_side", "match_counter"]

_EXACT_JSON = msgspec.json.Decoder(float_hook=msgspec.Raw)
_PLACEHOLDER = 1
"""Stands in for a book's check that has gone, so that the adapter reads the rest."""
_Path = tuple[str, ...]
_OnMatch = Callable[[Correction], None]


def check_correction(correction: Correction, definition: ExchangeDefinition[Any]) -> None:
    """Raise ValueError if a correction concerns no feed of its exchange."""
    segments = {"": definition, **definition.segments}
    offered = [name for name, one in segments.items() if correction.kind in one.live]
    if not any(correction.applies_to(correction.exchange, name, correction.kind) for name in offered):
        names = ", ".join(name or "spot" for name in offered) or "none"
        raise ValueError(
            f"expected a segment of {correction.exchange} with {kind_word(correction.kind)} ({names}), "
            f"got {str(correction)!r}"
        )


def match_counter(index: int) -> str:
    """Return the counter of the requests and messages that the setting's correction at an index has changed."""
    return f"live.corrections.{index}.matches"


def corrections_of_side(
    texts: Sequence[str], exchange: str, segment: str, kind: str, side: LiveSide
) -> list[Correction]:
    """Return a feed's corrections. Quotes that are read off a book also have those of books."""
    kinds = dict.fromkeys([kind, BOOK.name] if isinstance(side.ordering, BookSync) else [kind])
    return [correction for one in kinds for correction in corrections_of(texts, exchange, segment, one)]


def corrected_url(corrections: Sequence[Correction], url: str, on_match: _OnMatch = lambda _: None) -> str:
    """Return the URL of a socket."""
    for one in corrections:
        if one.subject == "address" and one.old in url:
            on_match(one)
            url = url.replace(one.old, one.new, 1)
    return url


def corrected_side(side: LiveSide, corrections: Sequence[Correction], on_match: _OnMatch = lambda _: None) -> LiveSide:
    """Return a live side with its channels and fields corrected. It keeps its lanes only if keys are renamed.

    Args:
        on_match: called with a correction whenever it has changed a request or a message.
    """
    if all(one.subject == "address" for one in corrections):
        return side
    ordering = side.ordering
    if isinstance(ordering, ConsecutiveIds):
        ordering = ordering._replace(dialect="")
    removes_check = isinstance(ordering, BookSync) and any(one.removes_field for one in corrections)
    if isinstance(ordering, BookSync) and removes_check:
        ordering = replace(ordering, evidence=BookEvidence.NONE)

    def make_protocol() -> LiveProtocol:
        if isinstance(ordering, BookSync) and removes_check:
            return _UncheckedBooks(side.make_protocol(), corrections, on_match, is_fetched=ordering.fetch is not None)
        return _CorrectedProtocol(side.make_protocol(), corrections, on_match)

    return side._replace(make_protocol=make_protocol, ordering=ordering, dialect=_layout(side, corrections) or "")


def _layout(side: LiveSide, corrections: Sequence[Correction]) -> MessageLayout | None:
    """Return the layout of a declared side's corrected messages, if there is one."""
    changes = [one for one in corrections if one.subject != "address"]
    if isinstance(side.dialect, str) or any(one.subject != "field" or one.removes_field for one in changes):
        return None
    moves = {_path(one.old): _path(one.new) for one in changes}
    return side.dialect.renamed(moves) if len(moves) == len(changes) else None


class _Renaming:
    """Replaces whole names in a message's values."""

    def __init__(self, names: Mapping[str, str]) -> None:
        self._names = {old.encode(): new.encode() for old, new in names.items()}
        choices = b"|".join(map(re.escape, sorted(self._names, key=len, reverse=True)))
        self._pattern = re.compile(rb'(?<![A-Za-z0-9])(?:%b)(?![A-Za-z0-9]|\w*"\s*:)' % choices)

    def names_in(self, data: bytes) -> set[str]:
        return {name.decode() for name in self._pattern.findall(data)} if self._names else set()

    def __call__(self, data: bytes) -> bytes:
        return self._pattern.sub(lambda found: self._names[found[0]], data) if self._names else data


def _former_names(channels: Collection[Correction]) -> _Renaming:
    return _Renaming({one.old: one.old for one in channels} | {one.new: one.old for one in channels})


class _CorrectedProtocol:
    """Messages in the former shape still pass, since an exchange may change gradually, and raw messages have both."""

    def __init__(self, protocol: LiveProtocol, corrections: Sequence[Correction], on_match: _OnMatch) -> None:
        self._protocol = protocol
        self.positions = positions_of(protocol)
        self._on_match = on_match
        self._channels = {one.old: one for one in corrections if one.subject == "channel"}
        self._requested: set[str] = set()
        self._unheard: dict[str, Correction] = {}
        """By their new names, the renamed channels that were requested and have sent no message yet."""
        self._new_names = _Renaming({old: one.new for old, one in self._channels.items()})
        self._all_names = self._incoming = _former_names(self._channels.values())
        fields = sorted((one for one in corrections if one.subject == "field"), key=lambda one: len(_path(one.old)))
        self._moves = {one: (_path(one.old), _path(one.new)) for one in fields if not one.removes_field}
        self._gone = {one: _path(one.old) for one in fields if one.removes_field}

    @property
    def limits(self) -> LiveLimits:
        return self._protocol.limits

    def endpoint(self, listings: Sequence[Listing]) -> str:
        return self._outgoing(self._protocol.endpoint(listings).encode()).decode()

    def subscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        return list(map(self._outgoing, self._protocol.subscribe(listings)))

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        return list(map(self._outgoing, self._protocol.unsubscribe(listings)))

    def on_timer(self, now_ns: int) -> list[bytes]:
        return list(map(self._outgoing, self._protocol.on_timer(now_ns)))

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        # An empty text removes a value from a derivative ticker.
        return self._protocol.on_message(self._translated(data, placeholder=""), received_ns)

    def _outgoing(self, data: bytes) -> bytes:
        """Rename a request's channels."""
        if names := self._all_names.names_in(data) - self._requested:
            self._requested |= names
            for name in names & self._channels.keys():
                correction = self._channels[name]
                self._on_match(correction)
                self._unheard[correction.new] = correction
            # If the adapter asks only for the new name, the old one is mistyped, and would spoil every message.
            self._incoming = _former_names(
                [one for old, one in self._channels.items() if old in self._requested or one.new not in self._requested]
            )
        return self._new_names(data)

    def _translated(self, data: bytes, placeholder: object = None) -> bytes:
        if self._unheard:
            for name in self._all_names.names_in(data) & self._unheard.keys():
                self._on_match(self._unheard.pop(name))
        data = self._incoming(data)
        gone = {} if placeholder is None else self._gone
        if not self._moves and not gone:
            return data
        try:
            message = _EXACT_JSON.decode(data)
            # All values are read before any is set, so that two fields can be swapped.
            moved = [(one, *found) for one, paths in self._moves.items() for found in _moved_values(message, *paths)]
            for one, parent, path, value in moved:
                self._on_match(one)
                _put(parent, path, _EXACT_JSON.decode(value), creates=True)
            for one, path in gone.items():
                self._on_match(one)
                _put(message, path, placeholder, creates=False)
            return msgspec.json.encode(message)
        except (*UNREADABLE, UnicodeEncodeError):
            return data


class _UncheckedBooks(_CorrectedProtocol):
    """Reads books without their sequence check and checksum."""

    def __init__(
        self, protocol: LiveProtocol, corrections: Sequence[Correction], on_match: _OnMatch, *, is_fetched: bool
    ) -> None:
        super().__init__(protocol, corrections, on_match)
        self._is_fetched = is_fetched
        self._sequences: dict[str, int] = {}

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._sequences.pop(str(listing.ticker), None)
        return super().unsubscribe(listings)

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        # The placeholder is only a second try, because a snapshot may be recognised by lacking the field.
        events = self._protocol.on_message(self._translated(data), received_ns)
        if any(isinstance(event, BadMessage) for event in events):
            events = self._protocol.on_message(self._translated(data, _PLACEHOLDER), received_ns)
        if any(isinstance(event, BadMessage) for event in events):
            self._sequences.clear()
        return [self._unchecked(event) if isinstance(event, BookChange) else event for event in events]

    def _unchecked(self, change: BookChange) -> FeedEvent:
        change.verify = None
        if not self._is_fetched:
            change.sequence = change.previous = None
            return change
        if change.sequence is None or change.sequence <= _PLACEHOLDER:
            return BadMessage(change.ticker, "expected the number by which updates join a REST snapshot, found none")
        change.previous = self._sequences.get(change.ticker, change.sequence - 1)
        self._sequences[change.ticker] = change.sequence
        return change


def _path(text: str) -> _Path:
    """Return a field's keys. A path passes through every item of an array, unless it names an index."""
    return tuple(key for key in text.split(".") if key != "*")


def _members(node: object, key: str) -> list[Any]:
    if isinstance(node, dict):
        return [node[key]] if key in node else []
    if not isinstance(node, list):
        return []
    if key.isdecimal():
        return node[int(key) : int(key) + 1]
    return [member for item in node for member in _members(item, key)]


def _moved_values(node: object, old: _Path, new: _Path) -> Iterator[tuple[object, _Path, bytes]]:
    """Yield the innermost container of both paths, the rest of the old path, and the value at the new one."""
    if isinstance(node, list) and not new[0].isdecimal():
        for item in node:
            yield from _moved_values(item, old, new)
    elif len(old) > 1 and len(new) > 1 and old[0] == new[0]:
        for member in _members(node, new[0]):
            yield from _moved_values(member, old[1:], new[1:])
    else:
        values = [node]
        for key in new:
            values = [member for value in values for member in _members(value, key)]
        if len(values) == 1:
            yield node, old, msgspec.json.encode(values[0])


def _put(node: object, path: _Path, value: object, *, creates: bool) -> None:
    key = path[0]
    if isinstance(node, list) and not key.isdecimal():
        for item in node:
            _put(item, path, value, creates=creates)
    elif len(path) > 1:
        if creates and isinstance(node, dict):
            node.setdefault(key, {})
        for member in _members(node, key):
            _put(member, path[1:], value, creates=creates)
    elif isinstance(node, dict):
        node[key] = value
    elif isinstance(node, list) and int(key) < len(node):
        node[int(key)] = value
